//! The archive tier: volumes whose data is only in a backup repository.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::volume::VolumeStatus;
use crate::backup::restore::VolumeRestore;
use crate::error::Error;
use crate::kind::{Body, Verb, VerbResponse};
use crate::name::Name;
use crate::units::{Bytes, Time};

/// The status section with the [`VolumeArchive`].
pub const ARCHIVE: &str = "archive";
/// The status section with the [`ArchiveProgress`].
pub const PROGRESS: &str = "archive_progress";
/// The status section with the [`ArchiveVerification`].
pub const VERIFICATION: &str = "archive_verification";
/// The name of the only disk of an archive in the repository.
pub const DISK: &str = "archive";

pub(super) const ARCHIVE_VERB: Verb = Verb::new(
    "archive",
    "Moves the data of an unused volume to a backup repository.",
    Some(Body::required::<ArchiveRequest>()),
    VerbResponse::Task,
);
pub(super) const RECALL_VERB: Verb = Verb::new(
    "recall",
    "Moves an archived volume back to its pool.",
    Some(Body::optional::<RecallRequest>()),
    VerbResponse::Task,
);

/// Body of `recall` of a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecallRequest {
    /// Write zeros in place of damaged data, and list them in `status.lost`. A damaged archive
    /// stays in its repository.
    #[serde(default)]
    pub skip_damaged: bool,
}

/// Body of `archive` of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchiveRequest {
    /// The backup repository that receives the volume's data.
    pub repository: Name,
    /// The backup key that encrypts the data.
    #[serde(default = "crate::backup::key::default_name")]
    pub key: Name,
}

impl ArchiveRequest {
    /// A request with the project's default key.
    pub fn to(repository: Name) -> Self {
        Self { repository, key: crate::backup::key::default_name() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeArchive {
    /// Identifies the data in the repository, and the task that stored it.
    pub id: Uuid,
    /// The backup repository that stores the archive.
    pub repository: Name,
    /// The name of the backup key that encrypts the archive.
    pub key: Name,
    /// Where the volume's data is, and where it is being moved.
    pub phase: ArchivePhase,
    /// The stopped VM that the volume was attached to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_uid: Option<Uuid>,
    /// The generation of the volume that is uploaded.
    pub generation: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ArchivePhase {
    /// The pool has the data, and no guest may open it.
    Uploading,
    /// The repository has the data; the copy in the pool is deleted.
    Archived,
    /// The data is being restored to the pool.
    Recalling,
    /// The pool has the data; the copy in the repository is deleted.
    Discarding,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchiveProgress {
    /// The `id` of the archive that this report is about.
    pub id: Uuid,
    /// The last step that the volume's node has completed, or `failed`.
    pub step: ArchiveStep,
    /// Added to the repository, after deduplication and compression.
    #[serde(default)]
    pub stored: Bytes,
    /// Why the upload failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchiveVerification {
    /// The [`VolumeArchive::id`] of the archive that was read.
    pub id: Uuid,
    /// When the archive was verified.
    pub verified_at: Time,
    /// Whether the archive can be recalled completely.
    pub intact: bool,
}

/// The last step that the volume's node has completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ArchiveStep {
    Failed,
    /// The repository has the data, and it was read back.
    Stored,
    /// The copy in the pool is deleted.
    Released,
    /// The copy in the repository is deleted.
    Discarded,
}

impl VolumeStatus {
    /// The archive, while it keeps guests from opening the volume.
    pub fn blocking_archive(&self) -> Option<&VolumeArchive> {
        let archive = self.archive.as_ref()?;
        matches!(archive.phase, ArchivePhase::Uploading | ArchivePhase::Archived).then_some(archive)
    }

    /// The node's report on the current archive.
    pub fn archive_report(&self) -> Option<&ArchiveProgress> {
        let id = self.archive.as_ref()?.id;
        self.archive_progress.as_ref().filter(|progress| progress.id == id)
    }

    pub(super) fn archive_reason(&self) -> Option<String> {
        let VolumeArchive { repository, phase, .. } = self.archive.as_ref()?;
        match phase {
            ArchivePhase::Uploading => Some(format!("being archived to \"{repository}\"")),
            ArchivePhase::Archived if self.has_damaged_archive() => {
                Some(format!("its archive in repository \"{repository}\" is damaged or missing"))
            }
            ArchivePhase::Archived => Some(format!("stored in repository \"{repository}\"")),
            ArchivePhase::Recalling | ArchivePhase::Discarding => None,
        }
    }

    /// The archive, while it is the only complete copy of the data.
    pub fn needed_archive(&self) -> Option<&VolumeArchive> {
        let archive = self.archive.as_ref()?;
        matches!(archive.phase, ArchivePhase::Archived | ArchivePhase::Recalling).then_some(archive)
    }

    pub fn has_damaged_archive(&self) -> bool {
        let pair = self.needed_archive().zip(self.archive_verification);
        pair.is_some_and(|(archive, found)| found.id == archive.id && !found.intact)
    }

    pub fn is_archived(&self) -> bool {
        self.archive.as_ref().is_some_and(|archive| archive.phase == ArchivePhase::Archived)
    }

    /// Whether the volume is archived and its pool holds nothing of it, so any node can recall it.
    pub fn is_only_in_archive(&self) -> bool {
        let step = self.archive_report().map(|progress| progress.step);
        self.is_archived() && step == Some(ArchiveStep::Released)
    }

    /// Names the backup or the archive that a restore of this volume reads, for messages.
    pub fn describe_source(&self, restore: &VolumeRestore) -> String {
        if self.archive.as_ref().is_some_and(|archive| archive.id == restore.id) {
            format!("its archive in repository \"{}\"", restore.repository)
        } else {
            format!("backup \"{}\"", restore.backup)
        }
    }
}
