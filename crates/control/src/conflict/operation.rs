//! The rows of the conflict table.

super::described_enum! {
    /// What a request asks of a VM or volume. Some requests consist of several operations: the
    /// clone of a running VM also takes a snapshot, for example.
    Operation {
        Start => "Start or restart a VM",
        ChangePower => "Stop, reset, pause or resume a VM",
        Suspend => "Suspend a VM to disk",
        UpdateVm => "Change a VM",
        Rename => "Rename a VM or a snapshot",
        MoveToProject => "Move a VM to another project",
        DeleteVm => "Delete a VM",
        MigrateLive => "Migrate a running VM",
        MigrateOffline => "Migrate a stopped VM",
        MigrateDisks => "Migrate local or SAN volumes with their VM",
        CloneVm => "Clone a VM",
        CreateTemplate => "Create a template from a VM",
        AddDisk => "Add a disk to a VM, or attach a backup to it",
        Snapshot => "Take a snapshot",
        RestoreSnapshot => "Restore a snapshot",
        CloneSnapshot => "Clone a volume from a snapshot",
        BackUp => "Back up a VM",
        RestoreBackup => "Restore a backup in place",
        Attach => "Attach a volume",
        AttachToNewVm => "Create a VM with an existing volume",
        Detach => "Detach a volume",
        SetLimits => "Change a volume's I/O limits",
        Resize => "Resize a volume",
        RenameVolume => "Rename a volume",
        DeleteVolume => "Delete a volume",
        CloneVolume => "Clone a volume",
        Move => "Move a volume to another pool",
        Archive => "Archive a volume",
        Recall => "Recall a volume",
        RotateKey => "Rotate a volume's key",
        MoveReplica => "Move a volume's replica",
        HandOver => "Hand a VM over to another site",
        UpdateStandby => "Make a VM a standby, or add or grow a standby's disk",
    }
}
