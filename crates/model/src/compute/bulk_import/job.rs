//! The work that the import controller gives to a node, and the node's reports.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::error::Error;
use crate::name::Name;
use crate::units::{Bytes, Time};

/// The list of status sections with one [`ImportReport`] each.
pub const REPORTS: &str = "reports";

/// The key of the record with the screenshot of a copy's last test, as a PNG in base64. It belongs
/// to no resource, so that a plan stays small.
pub fn screenshot_key(plan: Uuid, vm: &str) -> String {
    format!("{}{vm}", screenshot_prefix(plan))
}

pub fn screenshot_prefix(plan: Uuid) -> String {
    format!("import-screenshot/{plan}/")
}

/// The name of the snapshot under which a source's disks are read.
pub fn snapshot_name(copy: Uuid) -> String {
    format!("novacron-import-{copy}")
}

/// The work of a VM's current step. It can be repeated after an interruption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportJob {
    /// Distinguishes it from the VM's earlier jobs.
    pub number: u64,
    /// The node that does it.
    pub node: Name,
}

/// What a node has done to a source and its copy. A node stores each fact that a later job needs
/// before it acts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportReport {
    /// The name of the copy.
    pub name: Name,
    /// The UID of the copy.
    pub vm_uid: Uuid,
    /// The disks to which something may have been written.
    #[serde(default)]
    pub disks: Vec<DiskCheckpoint>,
    /// The source may have a snapshot of this import.
    #[serde(default)]
    pub has_snapshot: bool,
    /// The source was running when a cutover asked it to shut down, and has not been started since.
    #[serde(default)]
    pub stopped_source: bool,
    /// `virt-v2v` has been started on the copy since the last pass.
    #[serde(default)]
    pub is_converting: bool,
    /// The source's settings differ from those at `start`, which the copy has.
    #[serde(default)]
    pub settings_changed: bool,
    /// The last pass over the disks that was completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_pass: Option<CopyPass>,
    /// The read rate of the last pass that copied a whole disk, in bytes per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_rate: Option<Bytes>,
    /// This import turned changed-block tracking on, and no disk has grown since. Only then does
    /// it skip the ranges that the tracking reports as unallocated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tracking_trusted: bool,
    /// The bytes that the cutover is expected to read, if they cannot be read while the source
    /// runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cutover_bytes: Option<Bytes>,
    /// Disks are read through an export lease, which is slower than reading their files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_export: bool,
    /// The datastore refused to read the running source's disks under a snapshot, so no periodic
    /// passes run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disks_locked: bool,
    /// The result of the last job that ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<JobResult>,
}

impl ImportReport {
    pub fn new(name: Name, vm_uid: Uuid) -> Self {
        Self {
            name,
            vm_uid,
            disks: Vec::new(),
            has_snapshot: false,
            stopped_source: false,
            is_converting: false,
            settings_changed: false,
            last_pass: None,
            read_rate: None,
            tracking_trusted: false,
            cutover_bytes: None,
            uses_export: false,
            disks_locked: false,
            result: None,
        }
    }

    pub fn result_of(&self, job: &ImportJob) -> Option<&JobResult> {
        self.result.as_ref().filter(|result| result.number == job.number)
    }
}

/// The first `copied` bytes of a volume equal the source's, except for the blocks that have changed
/// since `change_id`. The rest of the volume may hold anything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskCheckpoint {
    /// The disk's name in the copy.
    pub name: Name,
    /// The hypervisor's name for a point in the disk's history; absent if nothing can be kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change_id: Option<String>,
    /// The length of the part that has been copied.
    pub copied: Bytes,
}

/// One pass over the disks of a source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyPass {
    /// Only changed blocks were copied.
    pub incremental: bool,
    /// The bytes that were read from the source, without those of a comparison.
    pub transferred: Bytes,
    /// How long the copying took.
    pub duration_ms: u64,
    /// The bytes that a full comparison found to differ, and corrected; absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub corrected: Option<Bytes>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ImportJobResult)]
pub struct JobResult {
    /// The job's number.
    pub number: u64,
    /// When the job ended.
    pub finished_at: Time,
    /// Why the job failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// The source's disks that are larger than their volumes. Nothing was copied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub grown: Vec<GrownDisk>,
    /// What a test has seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot: Option<BootResult>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GrownDisk {
    /// The disk's name in the copy.
    pub name: Name,
    /// The size of the source's disk.
    pub size: Bytes,
}

/// The result of booting a copy for a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ImportTestResult)]
pub struct BootResult {
    /// When the test ended.
    pub tested_at: Time,
    /// What showed that the guest came up; absent if it did not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<UpSignal>,
    /// From the start of the guest to the signal or the timeout.
    pub boot_ms: u64,
    /// Whether a screenshot was stored.
    pub has_screenshot: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = ImportTestSignal)]
pub enum UpSignal {
    GuestAgent,
    LoginPrompt,
    /// The guest has written to its disks, as an operating system does once it has mounted them.
    DiskWrites,
}
