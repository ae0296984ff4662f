//! The progress of a bulk import and of each of its VMs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::job::{BootResult, ImportJob, ImportReport};
use crate::compute::vm::VmSpec;
use crate::name::Name;
use crate::text::count;
use crate::units::{Bytes, Time};

/// The list of status sections with one [`ImportedVm`] each.
pub const VMS: &str = "vms";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BulkImportStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: ImportState,
    /// Which VMs have failed, and why the first one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The VMs that `start` has found, in their order. Writers: admission of the verbs, and the
    /// import controller.
    #[serde(default)]
    pub vms: Vec<ImportedVm>,
    /// What has been copied of each VM. Writer: the agent of the VM's `job.node`.
    #[serde(default)]
    pub reports: Vec<ImportReport>,
}

impl BulkImportStatus {
    /// Derives the state of each VM, and from those the plan's state and reason.
    pub(super) fn summarize(&mut self, is_deleting: bool) {
        use ImportState as State;

        self.vms.sort_by_key(|vm| vm.order);
        for vm in &mut self.vms {
            vm.state = vm.derive_state();
        }

        let by_precedence = [
            State::RollingBack,
            State::CuttingOver,
            State::Testing,
            State::Copying,
            State::Failed,
            State::Pending,
            State::Ready,
            State::Completed,
            State::RolledBack,
        ];
        let is_present = |state: &State| self.vms.iter().any(|vm| vm.state == *state);
        let state = by_precedence.into_iter().find(is_present).unwrap_or_default();
        self.state = if is_deleting { State::Deleting } else { state };

        let mut failed = self.vms.iter().filter_map(|vm| Some((&vm.name, vm.error.as_ref()?)));
        self.reason = failed.next().map(|(name, error)| match failed.count() {
            0 => format!("VM \"{name}\": {error}"),
            others => format!("VM \"{name}\": {error}; {} failed too", count(others, "other VM")),
        });
    }

    pub fn vm(&self, name: &str) -> Option<&ImportedVm> {
        self.vms.iter().find(|vm| vm.name.as_str() == name)
    }

    /// The report on this VM's present copy.
    pub fn report(&self, vm: &ImportedVm) -> Option<&ImportReport> {
        self.reports.iter().find(|report| Some(report.vm_uid) == vm.vm_uid)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportState {
    /// The plan has not been started.
    #[default]
    Created,
    /// The first copy has not begun.
    Pending,
    Copying,
    /// The cutover can begin.
    Ready,
    Testing,
    CuttingOver,
    Completed,
    RollingBack,
    RolledBack,
    /// The last step failed. It can be requested again.
    Failed,
    Deleting,
}

/// One VM of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportedVm {
    /// The name that the copy was given.
    pub name: Name,
    /// The source's name on the hypervisor.
    pub source_name: String,
    /// The source's ID on the hypervisor.
    pub source_id: String,
    /// Distinguishes the source from a later VM that reuses its ID.
    pub source_uuid: String,
    /// Its place in the order of cutovers; lower numbers come first.
    pub order: u32,
    /// The disks are copied only at the cutover.
    pub cold: bool,
    /// The disks are copied once from the export of a snapshot, and their changes at the cutover.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub export_snapshot: bool,
    /// `virt-v2v` converts the copy before it starts.
    pub convert: bool,
    /// The VM's state, derived from the other fields.
    #[serde(default)]
    pub state: ImportState,
    /// What is being done for the VM.
    pub step: ImportStep,
    /// When that step began.
    pub step_started_at: Time,
    /// Why the last step failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What the current step waits for, if that may need attention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
    /// The UID of the copy, once it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm_uid: Option<Uuid>,
    /// The spec of the copy, until it is created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draft: Option<Box<VmSpec>>,
    /// The source's disks.
    pub disks: Vec<ImportedDisk>,
    /// The space that the source took on its datastores at `start`.
    pub used: Bytes,
    /// A digest of the source's settings at `start`, by which later changes are noticed.
    pub settings_digest: String,
    /// The requests that have not ended; at most one of each action.
    #[serde(default)]
    pub requests: Vec<BulkImportRequest>,
    /// The last request of each action that has ended.
    #[serde(default)]
    pub finished: Vec<BulkImportRequest>,
    /// The work that a node has been given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<ImportJob>,
    /// The number of jobs that have been given out.
    #[serde(default)]
    pub job_count: u64,
    /// When the last pass over the source's disks ended without an error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synced_at: Option<Time>,
    /// The estimated time from the source's power-off to the copy's start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_downtime_ms: Option<u64>,
    /// When the cutover found the source powered off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_stopped_at: Option<Time>,
    /// The measured time from the source's power-off to the copy's start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downtime_ms: Option<u64>,
    /// A guest may have written to the copy's disks, so the plan never writes to them again.
    #[serde(default)]
    pub may_have_run: bool,
    /// The copy was asked to start, and a guest may have written to it before the start failed.
    #[serde(default)]
    pub start_failed: bool,
    /// The cluster's state was restored, so the plan cannot know what has happened to the copy.
    #[serde(default)]
    pub state_restored: bool,
    /// The result of the last test.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_test: Option<BootResult>,
}

impl ImportedVm {
    pub fn request(&self, action: BulkImportAction) -> Option<&BulkImportRequest> {
        self.requests.iter().find(|request| request.action == action)
    }

    fn derive_state(&self) -> ImportState {
        use {ImportState as State, ImportStep as Step};
        match self.step {
            Step::Copy => State::Copying,
            Step::Test | Step::EndTest => State::Testing,
            Step::Prepare | Step::ShutDown | Step::FinalCopy | Step::Convert | Step::Start => {
                State::CuttingOver
            }
            Step::StopCopy | Step::StartSource => State::RollingBack,
            Step::RolledBack => State::RolledBack,
            _ if self.error.is_some() => State::Failed,
            Step::Completed => State::Completed,
            Step::Idle | Step::CleanUp if self.synced_at.is_some() => State::Ready,
            Step::Create | Step::Idle | Step::CleanUp | Step::Unlock | Step::Abandoned => {
                State::Pending
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportStep {
    /// The copy is created, with empty disks.
    Create,
    Idle,
    /// The disks are copied while the source runs.
    Copy,
    /// The snapshot of an interrupted pass is removed from the source.
    CleanUp,
    Test,
    EndTest,
    /// The last pass before the source is shut down.
    Prepare,
    ShutDown,
    FinalCopy,
    Convert,
    Start,
    Completed,
    StopCopy,
    StartSource,
    RolledBack,
    /// After a state restore, the copy is unlocked and left to its users.
    Unlock,
    /// The copy could not be created, was deleted before its cutover, or has been unlocked.
    Abandoned,
}

/// A disk of a source, and its counterpart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportedDisk {
    /// The disk's name in the copy.
    pub name: Name,
    /// The hypervisor's key of the disk within its VM.
    pub key: String,
    /// The disk's size when it was last seen.
    pub size: Bytes,
}

/// A verb's request for one VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BulkImportRequest {
    /// The verb.
    pub action: BulkImportAction,
    /// The ID of the task that tracks the request.
    pub task: Uuid,
    /// When a scheduled cutover begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_at: Option<Time>,
    /// The cutover fails if it has not shut the source down by this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_at: Option<Time>,
    /// The cutover leaves the copy stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_stopped: bool,
    /// The rollback powers the copy off at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Why the request failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl BulkImportRequest {
    pub fn new(action: BulkImportAction, task: Uuid) -> Self {
        Self {
            action,
            task,
            start_at: None,
            deadline_at: None,
            keep_stopped: false,
            force: false,
            error: None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BulkImportAction {
    Start,
    Test,
    Cutover,
    Rollback,
}

/// The work in progress on a plan's VMs. Never stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BulkImportProgress {
    /// One for each VM on which a node is working.
    pub vms: Vec<ImportProgress>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportProgress {
    /// The name of the copy.
    pub name: Name,
    /// What the node is doing, such as `copying the disks`.
    pub activity: String,
    /// The bytes that the activity has processed.
    pub done: Bytes,
    /// The bytes that the activity must process; zero if unknown.
    pub total: Bytes,
}
