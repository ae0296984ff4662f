//! The conflict table. `docs/reference/conflicts.md` is generated from it.

use super::Activity::{
    self, Archive, Attachment, Backup, BackupRestore, BackupView, Divergence, FailingRestore,
    Guest, Handover, HypervisorOutage, Import, KeyRotation, MemoryTransfer, Migration, Replication,
    SavedState, Search, SnapshotCreation, SnapshotDeletion, SnapshotRestore, Standby,
    StandbyWrites, TemplateCopy, VmDeletion, VolumeCopy, VolumeDeletion, VolumeMove,
};
use super::Operation;

/// What happens to an operation that is requested during an activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Start,
    /// It is accepted, and its node may hold it back until the activity has ended.
    Wait,
    Refuse,
}

/// Something else controls the VM. Both nodes of a migration must use one machine definition.
const VM_BUSY: &[Activity] = &[Import, VmDeletion, HypervisorOutage, Migration];
/// A volume's content is being replaced, or is about to be in another place.
const WRITING: &[Activity] = &[VolumeMove, BackupRestore, FailingRestore];
/// A volume's pool does not have its content, or may not have it.
const NOT_IN_POOL: &[Activity] = &[Search, Archive, BackupView];
/// A copy needs its source to stay as it is.
const COPYING: &[Activity] = &[TemplateCopy, VolumeCopy];
/// The VM's node has yet to change the snapshots in the volumes.
const SNAPSHOT_WORK: &[Activity] = &[SnapshotCreation, SnapshotDeletion, SnapshotRestore];
/// The VM's disks must stay the same as those at another site.
const MIRRORED: &[Activity] = &[Standby, Handover];

impl Operation {
    /// Whether the operation starts, waits or is refused during an activity.
    pub fn during(self, activity: Activity) -> Decision {
        let rule = self.rule();
        if rule.refused_during.iter().any(|group| group.contains(&activity)) {
            Decision::Refuse
        } else if rule.waits_for.iter().any(|group| group.contains(&activity)) {
            Decision::Wait
        } else {
            Decision::Start
        }
    }

    /// The activities for which the operation gets this decision.
    pub fn activities(self, decision: Decision) -> impl Iterator<Item = Activity> {
        Activity::ALL.iter().copied().filter(move |activity| self.during(*activity) == decision)
    }

    /// Returns the operation's row of the conflict table: the activities during which it is
    /// refused, and those during which it is accepted but may have to wait. An activity in neither
    /// list does not hold the operation up.
    ///
    /// Each list consists of groups of activities. The less obvious names are:
    ///
    /// - `VM_BUSY`: an import, deletion or migration of the VM, or an outage of its hypervisor.
    /// - `WRITING`: a volume is being moved, or restored from a backup.
    /// - `COPYING`: a clone or template is being made.
    /// - `SNAPSHOT_WORK`: a snapshot is being created, deleted or restored.
    /// - `MIRRORED`: the VM is a standby, or is being handed over to its standby.
    /// - `NOT_IN_POOL`: the pool may lack a volume's data, for one of the next three reasons.
    /// - `Search`: the nodes look for the data after a restore of the cluster's state.
    /// - `Archive`: the data is in a backup repository or on its way there; `Recall` returns it.
    /// - `BackupView`: the volume is a read-only view of a backup.
    /// - `Guest`: the VM is not stopped.
    /// - `SavedState`: the VM is suspended, so its disks must stay as and where they are.
    #[expect(clippy::too_many_lines, reason = "one table, with a row for each operation")]
    fn rule(self) -> Rule {
        match self {
            Self::Start => refused_during(&[VM_BUSY, MIRRORED, &[Divergence]]).waits_for(&[
                WRITING,
                &[Search, Archive, VolumeCopy, SnapshotCreation, SnapshotRestore, KeyRotation],
            ]),
            Self::ChangePower => refused_during(&[VM_BUSY]),
            Self::CreateTemplate => refused_during(&[VM_BUSY, MIRRORED]),
            Self::Suspend => refused_during(&[
                VM_BUSY,
                WRITING,
                NOT_IN_POOL,
                COPYING,
                SNAPSHOT_WORK,
                MIRRORED,
                &[Backup, MemoryTransfer],
            ]),
            Self::AddDisk => refused_during(&[VM_BUSY, MIRRORED, &[SavedState]]),
            // Some edits are allowed during an import; `lock::check_update` refuses the others.
            Self::UpdateVm => {
                refused_during(&[&[VmDeletion, HypervisorOutage, Migration, Handover]])
            }
            Self::Rename => refused_during(&[
                VM_BUSY,
                SNAPSHOT_WORK,
                &[Backup, TemplateCopy, SavedState, Handover],
            ]),
            Self::MoveToProject => refused_during(&[
                VM_BUSY,
                WRITING,
                NOT_IN_POOL,
                COPYING,
                SNAPSHOT_WORK,
                &[Guest, SavedState, Backup, VolumeDeletion, KeyRotation, Replication],
            ]),
            Self::DeleteVm => refused_during(&[COPYING, &[HypervisorOutage, Migration, Handover]]),

            Self::MigrateLive => {
                refused_during(&[VM_BUSY, WRITING, NOT_IN_POOL, &[Backup, SavedState]])
            }
            Self::MigrateOffline => refused_during(&[
                VM_BUSY,
                WRITING,
                NOT_IN_POOL,
                SNAPSHOT_WORK,
                &[Backup, SavedState],
            ]),
            // This row applies in addition to the two above if the VM has local or SAN volumes.
            // They must stay on their node while it copies them for a clone or template.
            Self::MigrateDisks => refused_during(&[COPYING]),

            // A migration, which is part of `VM_BUSY`, deletes the files that the clone reads.
            Self::CloneVm => {
                refused_during(&[VM_BUSY, WRITING, NOT_IN_POOL, &[MemoryTransfer, Handover]])
                    .waits_for(&[&[Backup, StandbyWrites]])
            }
            // This row also applies to each disk when a stopped VM is cloned. `SnapshotRestore`
            // refuses it, because the restore could run between the copies of two disks.
            Self::CloneVolume => refused_during(&[
                WRITING,
                NOT_IN_POOL,
                VM_BUSY,
                &[VolumeDeletion, Guest, SnapshotRestore, StandbyWrites, Handover],
            ])
            .waits_for(&[COPYING, &[Backup, KeyRotation]]),
            Self::CloneSnapshot => {
                refused_during(&[WRITING, NOT_IN_POOL, &[VmDeletion, Migration, VolumeDeletion]])
            }

            Self::Snapshot => {
                refused_during(&[VM_BUSY, WRITING, NOT_IN_POOL, &[MemoryTransfer, Handover]])
                    .waits_for(&[COPYING, SNAPSHOT_WORK, &[Backup, KeyRotation, StandbyWrites]])
            }
            // The node runs a restore before a pending backup or snapshot, which would then save
            // the restored data instead of the data that the user asked to save.
            Self::RestoreSnapshot => refused_during(&[
                VM_BUSY,
                WRITING,
                COPYING,
                MIRRORED,
                &[Backup, SnapshotCreation, SavedState],
            ])
            .waits_for(&[&[Search, Archive, KeyRotation]]),

            // `BackupView` is no conflict, because a backup skips a disk that is a view of another
            // backup.
            Self::BackUp => refused_during(&[
                VM_BUSY,
                WRITING,
                MIRRORED,
                &[Backup, Search, Archive, MemoryTransfer],
            ])
            .waits_for(&[COPYING, SNAPSHOT_WORK, &[KeyRotation]]),
            // `FailingRestore` is no conflict, so that another backup can replace a restore that
            // keeps failing.
            Self::RestoreBackup => refused_during(&[
                VM_BUSY,
                NOT_IN_POOL,
                COPYING,
                MIRRORED,
                &[Guest, SavedState],
                &[Backup, SnapshotCreation, SnapshotRestore, VolumeMove, BackupRestore],
            ]),

            // `VolumeCopy` refuses an attach, because the VM may be running and would write to the
            // volume while the copy reads it.
            Self::Attach | Self::DeleteVolume => {
                refused_during(&[&[VolumeDeletion, VolumeMove, VolumeCopy, Attachment]])
            }
            // A new VM has no guest yet, so its first start can wait for the copy.
            Self::AttachToNewVm => refused_during(&[&[VolumeDeletion, VolumeMove, Attachment]])
                .waits_for(&[WRITING, &[Search, Archive, VolumeCopy]]),
            Self::Detach => {
                refused_during(&[VM_BUSY, WRITING, MIRRORED, &[SnapshotCreation, SavedState]])
                    .waits_for(&[&[Backup]])
            }

            Self::SetLimits => refused_during(&[&[Import, Migration, VolumeDeletion]]),
            Self::Resize => refused_during(&[
                WRITING,
                NOT_IN_POOL,
                MIRRORED,
                &[Import, Migration, VolumeDeletion, VolumeCopy, SavedState],
            ])
            .waits_for(&[&[Backup, TemplateCopy]]),
            Self::RenameVolume => {
                refused_during(&[WRITING, NOT_IN_POOL, &[VolumeDeletion, VolumeCopy, SavedState]])
            }

            Self::Move => refused_during(&[
                VM_BUSY,
                WRITING,
                NOT_IN_POOL,
                SNAPSHOT_WORK,
                &[VolumeDeletion, VolumeCopy, SavedState],
            ])
            .waits_for(&[&[Backup, TemplateCopy]]),
            Self::Archive => refused_during(&[
                VM_BUSY,
                WRITING,
                NOT_IN_POOL,
                SNAPSHOT_WORK,
                &[Guest, Backup, VolumeDeletion, VolumeCopy, SavedState, Replication],
            ]),
            Self::Recall => refused_during(&[&[VolumeDeletion, Search]]),

            // A rotation waits for a migration or a move, whose target would lack the new key.
            Self::RotateKey => refused_during(&[&[
                VolumeDeletion,
                BackupRestore,
                FailingRestore,
                Archive,
                BackupView,
                KeyRotation,
            ]])
            .waits_for(&[&[Migration, VolumeMove, Search, Backup, VolumeCopy]]),
            Self::MoveReplica => refused_during(&[&[Import, Migration, Search]]),

            // Saved memory is not replicated, so a suspended guest would lose it. A backup or a copy
            // would hold the last changes back while the guests are down.
            Self::HandOver => refused_during(&[
                VM_BUSY,
                WRITING,
                COPYING,
                SNAPSHOT_WORK,
                &[Backup, Search, Archive, MemoryTransfer, SavedState],
            ]),
            // Whatever reads a former source's disks must end before they are overwritten.
            Self::UpdateStandby => refused_during(&[
                VM_BUSY,
                WRITING,
                COPYING,
                SNAPSHOT_WORK,
                &[Search, Archive, Guest, Backup],
            ]),
        }
    }
}

type Groups = &'static [&'static [Activity]];

/// One row of the table. The operation starts during any activity that it does not list.
struct Rule {
    refused_during: Groups,
    waits_for: Groups,
}

fn refused_during(groups: Groups) -> Rule {
    Rule { refused_during: groups, waits_for: &[] }
}

impl Rule {
    fn waits_for(self, groups: Groups) -> Self {
        Self { waits_for: groups, ..self }
    }
}
