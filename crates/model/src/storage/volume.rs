//! Volumes: disks whose lifecycle is independent of the VM that uses them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::backup::restore::{LostData, RestoreProgress, VolumeRestore};
use crate::error::Error;
use crate::kind::{
    AgentWork, Allows, Area, Body, Descriptor, FieldRule, KindId, Mutability, OnDelete,
    ProjectDeletion, Rbac, Redaction, Reference, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::storage::archive::{
    ARCHIVE_VERB, ArchiveProgress, ArchiveVerification, RECALL_VERB, VolumeArchive,
};
use crate::storage::catalogue::ImageName;
use crate::storage::encryption::{self, VolumeEncryption};
use crate::storage::replication::{
    self, Replica, ReplicaPlacement, ReplicaReport, ReplicaSet, ReplicaVerification,
};
use crate::storage::volume_move::{MoveReport, MoveRequest, VolumeMove};
use crate::storage::volume_search::SearchResult;
use crate::units::{Bytes, Time};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Volume;

const MOVE: Verb = Verb::new(
    "move",
    "Moves the volume to another pool, also while its VM runs.",
    Some(Body::required::<MoveRequest>()),
    VerbResponse::Task,
);

/// With this label, a user confirms the data of a volume that has had subclusters.
pub const DATA_CHECKED_LABEL: &str = "novacron/data-checked";

/// For an attempt to change an immutable field.
const CHANGE_HINT: &str = "create another volume";

impl Kind for Volume {
    const KIND: &'static str = "volume";
    const PLURAL: &'static str = "volumes";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Volume,
        display_name: "volume",
        allows: Allows::ALL,
        verbs: &[
            Verb::RENAME,
            MOVE,
            ARCHIVE_VERB,
            RECALL_VERB,
            replication::MOVE_VERB,
            replication::PROMOTE_VERB,
            replication::VERIFY_VERB,
            encryption::ROTATE_VERB,
        ],
        rbac: Rbac {
            extra: &["export"],
            system_only: &["move-replica"],
            ..Rbac::of(Area::Workloads)
        },
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[
            FieldRule::new("pool", Mutability::ByVerbs(&["move"]))
                .server_default()
                .hint("move the volume (CLI: `novacron volume move {name} --pool POOL`)"),
            FieldRule::new("format", Mutability::ByVerbs(&["move"]))
                .server_default()
                .hint(CHANGE_HINT),
            FieldRule::new("cluster_size", Mutability::ByVerbs(&["move"])).server_default().hint(
                "move the volume, and choose the cluster size then \
                 (CLI: `novacron volume move {name} --pool POOL --cluster-size 256KiB`)",
            ),
            FieldRule::immutable("image").hint(CHANGE_HINT),
            FieldRule::immutable("source").hint(CHANGE_HINT),
            FieldRule::immutable("image_disk").hint(CHANGE_HINT),
            FieldRule::immutable("encrypted").server_default().hint(
                "clone the volume with or without encryption \
                 (CLI: `novacron volume clone {name} NEW --encrypted=true`, or with false)",
            ),
            FieldRule::mutable("size").server_default(),
        ],
        references: &[
            Reference::new("pool", KindId::Pool, OnDelete::ByAdmission),
            Reference::new("image", KindId::Image, OnDelete::ByAdmission),
            Reference::new("source.volume", KindId::Volume, OnDelete::Keep),
        ],
        agent: AgentWork::VolumeActor,
    };
    type Spec = VolumeSpec;
    type Status = VolumeStatus;

    fn summarize(meta: &Meta, spec: &VolumeSpec, status: &mut VolumeStatus) {
        let file_size_warning = status.data.as_ref().and_then(VolumeData::file_size_warning);
        let lost_write_warning =
            status.data.as_ref().and_then(|data| data.lost_write_warning(meta));
        let warnings = [lost_write_warning, file_size_warning, spec.snapshot_warning()];
        status.warnings = warnings.into_iter().flatten().collect();

        status.replicas = status.summarize_replicas();
        status.verification = status.replica_set.as_ref().and_then(|set| set.verification);

        (status.state, status.reason) = match &status.data {
            _ if meta.deleting.is_some() => (VolumeState::Deleting, None),
            _ if status.search_error().is_some() => {
                (VolumeState::Failed, status.search_error().map(Error::with_hint))
            }
            _ if status.is_archived() => (VolumeState::Archived, status.archive_reason()),
            None => (VolumeState::Creating, None),
            Some(VolumeData { error: Some(error), .. }) => {
                (VolumeState::Failed, Some(error.message.clone()))
            }
            Some(data) if data.is_short_of(spec.size) => {
                let error = data.grow_error.as_ref();
                (VolumeState::Growing, error.map(|error| error.message.clone()))
            }
            Some(data) => {
                let error = data.limit_error.as_ref();
                let reason =
                    error.map(|error| error.message.clone()).or_else(|| status.archive_reason());
                let moving = status
                    .moving
                    .as_ref()
                    .map(|moving| format!("moving to pool \"{}\"", moving.to));
                let reason = reason.or_else(|| status.restore_reason()).or(moving);
                (VolumeState::Ready, reason.or_else(|| status.degradation()))
            }
        };
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeSpec {
    /// Guest-visible size. If absent on creation from an image, it defaults to the image's size and
    /// is zero until that is known.
    #[serde(default)]
    pub size: Bytes,
    /// The pool that stores the volume. Defaults to `default`; only the verb `move` changes it.
    #[serde(default = "default_pool")]
    pub pool: Name,
    /// The volume's disk format. Defaults to `qcow2`, but volumes in LVM and RBD pools are always
    /// `raw`, and those in replicated and SAN pools always `qcow2`.
    #[serde(default)]
    pub format: DiskFormat,
    /// The source image. A qcow2 volume is an overlay backed by the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageName>,
    /// The disk to use from an image of a whole VM. Defaults to the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_disk: Option<Name>,
    /// The volume to copy. The copy is independent once it is ready. It has the source's pool and
    /// format, and its size unless a larger one is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<VolumeSource>,
    /// I/O limits; unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<IoLimits>,
    /// Whether the data is encrypted with LUKS, which requires `qcow2`. Defaults to true for a copy
    /// of an encrypted volume, and if the pool or the project has `encrypt_volumes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    /// The qcow2 cluster size, a power of two from 64 KiB to 2 MiB. Larger clusters shorten the pause
    /// of a snapshot, and slow the first writes after it. Defaults to that of the source, or to one
    /// that suits the size. An existing volume without it has 64 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_size: Option<Bytes>,
}

/// I/O limits for reads and writes combined.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IoLimits {
    /// The most read and write operations per second; unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 10, maximum = 1_000_000)]
    pub iops: Option<u32>,
    /// The most bytes read and written per second; unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeSource {
    /// The name of the volume to copy.
    pub volume: Name,
    /// A snapshot of the volume's VM, without the VM prefix. If absent, the current content is
    /// copied, and no guest may be writing to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Name>,
}

pub(crate) fn default_pool() -> Name {
    match Name::new(crate::storage::pool::DEFAULT) {
        Ok(name) => name,
        Err(_) => unreachable!("the default pool name is a valid name"),
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiskFormat {
    #[default]
    Qcow2,
    Raw,
}

impl DiskFormat {
    /// As `qemu-img -f` and QEMU's block layer write it; also the file's extension.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Qcow2 => "qcow2",
            Self::Raw => "raw",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: VolumeState,
    /// Explains the state, such as an error, or a move, restore or archive in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Derived: problems that the volume will cause as it fills, and doubts about its data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// What the pool reports of the volume. Writer: the agent of `data.node`.
    #[serde(default)]
    pub data: Option<VolumeData>,
    /// The VM that uses the volume; at most one. Writer: admission of that VM; the VM's planner
    /// removes an attachment that is `leaving`.
    #[serde(default)]
    pub attachment: Option<Attachment>,
    /// Its copy in a backup repository. Writer: admission, then the volume controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<VolumeArchive>,
    /// The progress of the latest archive. Writer: the agent of `location.node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_progress: Option<ArchiveProgress>,
    /// The latest verification of an archive. Writer: the backup job controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_verification: Option<ArchiveVerification>,
    /// When a tiering policy with an archive first saw it detached. Writer: the leader's tiering
    /// service; an attachment removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detached_since: Option<Time>,
    /// The source of a copy in progress, which must not change meanwhile. Writer: admission, once;
    /// the volume controller removes it when the copy is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copying: Option<Copying>,
    /// The backup that the volume is being restored from. Writer: admission; the volume controller
    /// removes it when the volume is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restoring: Option<VolumeRestore>,
    /// The progress of a restore. Writer: the agent of `location.node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoreProgress>,
    /// What the latest restore or recall with `skip_damaged` could not read. Writer: the agent of
    /// `location.node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostData>,
    /// Set when the cluster's state is restored or recovered, until the volume is found. Writer:
    /// that operation; the volume controller removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search_requested_at: Option<Time>,
    /// The result of the search for the volume. Writer: the agent of `location.node`; the volume
    /// controller removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search_result: Option<SearchResult>,
    /// The move to another pool that is in progress. Writer: admission; the volume controller
    /// removes it when the move ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<VolumeMove>,
    /// The progress of that move. Writer: the agent of `location.node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<MoveReport>,
    /// Derived: the copies of a volume in a replicated pool, with the primary first.
    #[serde(default)]
    pub replicas: Vec<Replica>,
    /// Derived: the last comparison of those copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<ReplicaVerification>,
    /// The nodes that must have a copy. Writer: the volume controller, and the scheduler at first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_placement: Option<ReplicaPlacement>,
    /// The current copies. Writer: the agent of `location.node`, and the controllers that change
    /// the location or the placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_set: Option<ReplicaSet>,
    /// One section per copy. Writer: the agent of its node; the volume controller removes it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replica_reports: Vec<ReplicaReport>,
    /// The key of an encrypted volume. Writer: the agent of `location.node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<VolumeEncryption>,
    /// The task of the latest request to rotate that key. Writer: admission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_rotation: Option<Uuid>,
    /// Which node holds it. Writer: the volume controller, once.
    #[serde(default)]
    pub location: Option<Location>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumeState {
    #[default]
    Creating,
    Ready,
    /// Usable, but still smaller than `spec.size`; `reason` says what blocks the resize.
    Growing,
    /// Its data is only in a backup repository. Using it recalls it.
    Archived,
    Failed,
    Deleting,
}

/// The file behind a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeData {
    /// When the volume became ready; `null` if it has not.
    pub ready: Option<Time>,
    /// Bytes used in the pool.
    #[serde(default)]
    pub used: Bytes,
    /// Current guest-visible size; absent if written by a version that could not resize volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// The largest file that the pool's file system allows, if the full volume would exceed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_file_size: Option<Bytes>,
    /// Whether the disk has had subclusters, with which QEMU may have lost writes. Absent if it was
    /// not checked: for clusters of 64 KiB, which never have any, and before cluster version 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub had_subclusters: Option<bool>,
    /// Why the last resize failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grow_error: Option<Error>,
    /// Why the I/O limits could not be applied to the running guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_error: Option<Error>,
    /// Why the volume has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// The generation that `error` or `ready` refers to.
    #[serde(default)]
    pub observed_generation: u64,
}

impl VolumeData {
    /// The warning for a volume that may have lost writes, until a user has confirmed its data.
    pub fn lost_write_warning(&self, meta: &Meta) -> Option<String> {
        if self.had_subclusters != Some(true) || meta.labels.contains_key(DATA_CHECKED_LABEL) {
            return None;
        }
        Some(format!(
            "it was created with subclusters, so an affected QEMU may have lost writes of zeros \
             after a snapshot; check its data, then give it the label {DATA_CHECKED_LABEL}=true"
        ))
    }

    fn file_size_warning(&self) -> Option<String> {
        Some(format!(
            "the pool's file system limits a file to {}, so the guest is paused when it has written \
             that much; move the volume to a pool on XFS or on block storage",
            self.max_file_size?
        ))
    }

    /// Whether the disk is known to be smaller than `size`.
    pub fn is_short_of(&self, size: Bytes) -> bool {
        self.grow_error.is_some() || self.size.is_some_and(|now| now < size)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Attachment {
    /// The name of the VM that uses the volume.
    pub vm: Name,
    /// The VM's UID.
    pub vm_uid: Uuid,
    /// The volume is being detached; it is free once the guest has released it or has stopped.
    #[serde(default)]
    pub leaving: bool,
}

/// The source of a copy in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Copying {
    /// The UID of the source volume.
    pub volume_uid: Uuid,
    /// The UID of the snapshot that is copied; absent if the current content is copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_uid: Option<Uuid>,
}

/// The node that holds a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Location {
    /// The node's name.
    pub node: Name,
}
