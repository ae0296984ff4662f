//! The search for a volume's data after the cluster's state was restored or recovered.
//!
//! Such a state may be older than the storage: since it was saved, the volume may have been moved,
//! archived, recalled or completed. No work on the volume continues until its node has looked.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::archive::VolumeArchive;
use super::volume::{DiskFormat, VolumeStatus};
use crate::backup::restore::VolumeRestore;
use crate::error::Error;
use crate::name::Name;
use crate::units::Bytes;

/// The status section that requests a search. It holds the time of the request.
pub const REQUESTED_AT: &str = "search_requested_at";
/// The status section with the [`SearchResult`].
pub const RESULT: &str = "search_result";

/// Where a node has found a volume. Without `found` and `error`, the volume has no data yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchResult {
    /// The pool and format in which the volume was found; absent if it was not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<FoundVolume>,
    /// Why it was not found. The node keeps looking.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FoundVolume {
    /// The pool that the volume was found in.
    pub pool: Name,
    /// The format that the volume has there.
    pub format: DiskFormat,
    /// The volume's size in bytes, if it has grown since the state was saved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// It does not depend on an image.
    pub independent: bool,
    /// The restore that has not completed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<VolumeRestore>,
    /// The archive that holds its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<VolumeArchive>,
    /// The pool has no record that shows it to be complete.
    #[serde(default)]
    pub unconfirmed: bool,
}

impl VolumeStatus {
    /// Why the search has not found the volume.
    pub fn search_error(&self) -> Option<&Error> {
        self.search_requested_at.and(self.search_result.as_ref()?.error.as_ref())
    }

    /// Whether a search was requested, and has neither been applied nor failed.
    pub fn is_being_searched(&self) -> bool {
        self.search_requested_at.is_some() && self.search_error().is_none()
    }
}
