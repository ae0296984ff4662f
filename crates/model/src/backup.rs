//! Backups of VMs, and the repositories, keys and jobs that go with them.

pub mod boot_test;
pub mod dr_plan;
pub mod files;
pub mod job;
pub mod key;
pub mod order;
pub mod policy;
pub mod repository;
pub mod restore;
pub mod retention;
pub mod s3_url;
pub mod schedule;
pub mod space;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use self::restore::{BackupAttachRequest, BackupRestoreRequest};
use crate::compute::vm::VmSpec;
use crate::error::Error;
use crate::kind::{
    AgentWork, Allows, Area, Body, Descriptor, FieldRule, KindId, Mutability, OnDelete,
    ProjectDeletion, Rbac, Redaction, Reference, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::storage::snapshot::Consistency;
use crate::storage::volume::{DiskFormat, IoLimits, Location};
use crate::units::{Bytes, Time};

/// The section that holds a backup's [`VmDefinition`]. The API never returns it, because cloud-init
/// data often holds secrets.
pub const DEFINITION: &str = "definition";
/// The status section with the [`BackupPin`].
pub const PIN: &str = "pin";
/// The status section with [`BackupStatus::missing_at`].
pub const MISSING_AT: &str = "missing_at";
/// The status section with the [`BackupVerification`].
pub const VERIFICATION: &str = "verification";
/// The status section with [`BackupStatus::unreadable_id`].
pub const UNREADABLE_ID: &str = "unreadable_id";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backup;

impl Kind for Backup {
    const KIND: &'static str = "backup";
    const PLURAL: &'static str = "backups";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Backup,
        display_name: "backup",
        allows: Allows::ALL,
        verbs: VERBS,
        rbac: Rbac::of(Area::Workloads),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        // A client that does not know `pinned` would remove the pin by leaving it out.
        fields: &[
            FieldRule::new("pinned", Mutability::ByVerbs(&["pin", "unpin"]))
                .hint("use the verbs `pin` and `unpin`"),
            FieldRule::immutable(""),
        ],
        references: &[
            Reference::new("vm", KindId::Vm, OnDelete::Keep),
            Reference::new("repository", KindId::Repository, OnDelete::ByAdmission),
            Reference::new("key", KindId::BackupKey, OnDelete::ByAdmission),
        ],
        agent: AgentWork::BackupActor,
    };
    type Spec = BackupSpec;
    type Status = BackupStatus;

    fn summarize(meta: &Meta, spec: &BackupSpec, status: &mut BackupStatus) {
        let message = |error: &Error| error.message.clone();
        let is_damaged = status.verification.is_some_and(|verification| !verification.intact);

        (status.state, status.reason) = match (&status.data, &status.error) {
            _ if meta.deleting.is_some() => {
                (BackupState::Deleting, status.delete_error.as_ref().map(message))
            }
            (Some(_), _) if status.missing_at.is_some() => {
                let reason = format!("repository \"{}\" does not list it", spec.repository);
                (BackupState::Missing, Some(reason))
            }
            (Some(_), _) if is_damaged => {
                let reason = "some of its data is damaged or missing";
                (BackupState::Damaged, Some(reason.to_owned()))
            }
            (Some(_), _) => {
                let error = status.pin.as_ref().and_then(|pin| pin.error.as_ref());
                (BackupState::Ready, error.map(|error| format!("its pin is not stored: {error}")))
            }
            (None, Some(error)) if status.unreadable_id.is_some() => {
                (BackupState::Damaged, Some(message(error)))
            }
            (None, Some(error)) => (BackupState::Failed, Some(message(error))),
            (None, None) => (BackupState::Creating, None),
        };
    }
}

const VERBS: &[Verb] = &[
    Verb::new(
        "restore",
        "Restores the VM or one of its disks, as a copy or in place.",
        Some(Body::optional::<BackupRestoreRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "attach",
        "Attaches one of the disks to a VM as a new read-only volume.",
        Some(Body::optional::<BackupAttachRequest>()),
        VerbResponse::Task,
    ),
    Verb::new("pin", "Protects the backup and its copies from deletion.", None, VerbResponse::Task),
    Verb::new("unpin", "Removes the pin from the backup and its copies.", None, VerbResponse::Task),
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSpec {
    /// The VM to back up. The backup outlives it.
    pub vm: Name,
    /// The repository that stores the backup.
    pub repository: Name,
    /// The backup key that encrypts it. The key `default` is generated on first use.
    #[serde(default = "key::default_name")]
    pub key: Name,
    /// Upload limit in bytes per second; unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
    /// Read all data even if change tracking is available.
    #[serde(default)]
    pub rescan: bool,
    /// Space per disk for the old data that the guest overwrites during the backup. The default
    /// and maximum is a share of half the free space in the node's `backup_scratch_dir`, or else in
    /// its data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scratch_limit: Option<Bytes>,
    /// The names of the VM's disks that are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub exclude_disks: Vec<Name>,
    /// Neither a user nor a policy can delete it. The pin is stored in the repository.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
}

impl BackupSpec {
    /// A backup of all disks, without limits.
    pub fn new(vm: Name, repository: Name, key: Name) -> Self {
        Self {
            vm,
            repository,
            key,
            bandwidth: None,
            rescan: false,
            scratch_limit: None,
            exclude_disks: Vec::new(),
            pinned: false,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: BackupState,
    /// Why the backup is failed, damaged or missing, or why its deletion or its pin failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Absent for a backup that a scan found. Writer: admission, once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<BackupSource>,
    /// The node that is creating or deleting it. Writer: the backup controller; admission creates
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<Location>,
    /// What the backup holds. Writer: the agent of `location.node`, or the scan that found the
    /// backup; once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<BackupData>,
    /// Why the backup failed. Writer: the agent of `location.node`, or the backup controller when
    /// it takes the work away from that node; once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// Why the last attempt to delete it failed. Writer: the agent of `location.node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delete_error: Option<Error>,
    /// The latest verification, or damage that other work has met. Writer: the controllers of backup
    /// jobs and volumes, and a node that meets damage while it reads the backup's files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<BackupVerification>,
    /// The latest boot test that passed or failed. Writer: the boot test controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_test: Option<boot_test::BootTestResult>,
    /// The pin as the repository has it. Writer: the agent of `location.node`, or a scan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pin: Option<BackupPin>,
    /// When a scan first failed to find it. Writer: the backup job controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_at: Option<Time>,
    /// The id of a backup whose manifest is damaged, so that nothing else is known of it. Writer:
    /// the scan that found it; once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreadable_id: Option<Uuid>,
}

impl BackupStatus {
    /// Whether the backup has neither succeeded nor failed yet.
    pub fn is_unfinished(&self) -> bool {
        self.data.is_none() && self.error.is_none()
    }

    /// The id of its object in the repository, if it is known to have one.
    pub fn stored_id(&self) -> Option<Uuid> {
        self.data.as_ref().map(|data| data.id).or(self.unreadable_id)
    }

    /// The end of its lock, unless that has passed.
    pub fn active_lock(&self, now: Time) -> Option<Time> {
        self.data.as_ref()?.locked_until.filter(|until| *until > now)
    }

    /// Whether the repository holds a pin of it.
    pub fn is_pin_stored(&self) -> bool {
        self.pin.as_ref().is_some_and(|pin| pin.stored)
    }
}

/// The state of a backup's pin in its repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupPin {
    /// Whether the repository holds the pin.
    pub stored: bool,
    /// Why the last attempt to add or remove the pin failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    #[default]
    Creating,
    Ready,
    /// Verification found that it cannot be restored completely.
    Damaged,
    Failed,
    Deleting,
    /// A scan did not find it in its repository.
    Missing,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSource {
    /// The UID of the VM that is backed up.
    pub vm_uid: Uuid,
    /// The repository held no backup of this VM when this one was requested.
    pub first: bool,
    /// Becomes [`BackupData::predecessors`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub predecessors: Vec<Uuid>,
}

/// A complete backup. It can be restored without any other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupData {
    /// Identifies the backup in the repository, on every cluster.
    pub id: Uuid,
    /// The UID of the VM that was backed up.
    pub vm_uid: Uuid,
    /// The instant that all disks show.
    pub taken: Time,
    /// Whether the guest's file systems were consistent, or the backup is only crash-consistent.
    pub consistency: Consistency,
    /// Why the backup is only crash-consistent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash_reason: Option<String>,
    /// The disks that the backup contains.
    pub disks: Vec<BackupDisk>,
    /// Read from the disks.
    pub read: Bytes,
    /// The data on the disks that is not zeros. Absent before cluster version 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_bytes: Option<Bytes>,
    /// Added to the repository, after deduplication and compression.
    pub stored: Bytes,
    /// How long the backup took, in milliseconds.
    pub duration_ms: u64,
    /// The ids of earlier backups of the VM: the last 8, and the 8 with the latest times. They
    /// order backups whose times come from a wrong clock.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub predecessors: Vec<Uuid>,
    /// It is the archive of a volume that the project does not have, or a copy of an archive.
    /// `spec.vm` and `vm_uid` are then those of the volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_archive: bool,
    /// In an immutable repository, it cannot be deleted before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locked_until: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupDisk {
    /// The disk's name in the VM.
    pub name: Name,
    /// The UID of the volume that was backed up.
    pub volume_uid: Uuid,
    /// The disk's guest-visible size, in bytes.
    pub size: Bytes,
    /// The format that the volume had.
    pub format: DiskFormat,
    /// The cluster size that the volume had, if its spec named one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_size: Option<Bytes>,
    /// The pool that the volume was in.
    pub pool: Name,
    /// The I/O limits that the volume had, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<IoLimits>,
    /// The volume was encrypted, and so is one that is restored from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// Why all data was read. Absent if only the changed blocks were read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rescan_reason: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupVerification {
    /// When the backup was verified.
    pub time: Time,
    /// Whether the backup can be restored completely.
    pub intact: bool,
}

/// A VM's configuration at the time of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmDefinition {
    /// Without the cloud-init password. It has an image only if the VM boots that image's kernel.
    pub spec: VmSpec,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}
