//! Disaster recovery plans: the VMs to restore from a repository or to take over from a replication,
//! their start order and networks.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::restore::NetworkMapping;
use crate::kind::{
    AgentWork, Allows, Area, Body, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::units::{Seconds, Time};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrPlan;

impl Kind for DrPlan {
    const KIND: &'static str = "dr-plan";
    const PLURAL: &'static str = "dr-plans";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::DrPlan,
        display_name: "DR plan",
        allows: Allows::ALL,
        verbs: VERBS,
        rbac: Rbac::of(Area::Workloads),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[
            FieldRule::mutable("keep_identity").server_default(),
            FieldRule::immutable("replication").read_only(),
        ],
        references: &[
            Reference::new("repository", KindId::Repository, OnDelete::ByAdmission),
            Reference::new("replication", KindId::Replication, OnDelete::Keep),
            Reference::new("vms.name", KindId::Vm, OnDelete::Keep),
            Reference::new("pool", KindId::Pool, OnDelete::Restrict),
            Reference::new("networks.to", KindId::Network, OnDelete::Restrict),
        ],
        agent: AgentWork::None,
    };
    type Spec = DrPlanSpec;
    type Status = DrPlanStatus;

    fn summarize(_meta: &Meta, spec: &DrPlanSpec, status: &mut DrPlanStatus) {
        let runs = || status.last_test.iter().chain(&status.last_failover);
        let last = runs().max_by_key(|run| run.started);
        let failure = last.and_then(|run| run.error.clone());
        let is_failover = last.is_some_and(|run| run.mode == DrMode::Failover);

        let readiness = status.readiness.as_ref().filter(|readiness| readiness.scanned.is_some());
        let problem = readiness.and_then(DrReadiness::problem);

        (status.state, status.reason) = match (&status.run, failure) {
            (Some(run), _) if run.mode == DrMode::Test => (DrPlanState::Testing, None),
            (Some(_), _) => (DrPlanState::FailingOver, None),
            (None, Some(failure)) => (DrPlanState::Failed, Some(failure)),
            _ if readiness.is_some_and(|readiness| readiness.is_source) => {
                (DrPlanState::Ready, Some("its VMs run at this site".to_owned()))
            }
            _ if is_failover && spec.replication.is_none() => (DrPlanState::FailedOver, None),
            _ if readiness.is_none() => (DrPlanState::Pending, None),
            _ if problem.is_some() => (DrPlanState::AtRisk, problem),
            _ => (DrPlanState::Ready, None),
        };
    }
}

const VERBS: &[Verb] = &[
    Verb::new(
        "test",
        "Boots isolated copies of the VMs in the plan's order, then deletes them.",
        Some(Body::optional::<DrRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "end-test",
        "Has the copies deleted that the last test has kept.",
        None,
        VerbResponse::Object,
    ),
    Verb::new(
        "failover",
        "Restores or takes over the VMs, and starts them in the plan's order.",
        Some(Body::optional::<DrRequest>()),
        VerbResponse::Task,
    ),
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrPlanSpec {
    /// The repository that receives the other cluster's backups; `novacron-none` in the plan of a
    /// replication.
    #[serde(with = "crate::name::or_placeholder")]
    #[schema(value_type = Name, required)]
    pub repository: Option<Name>,
    /// The replication that the plan belongs to. Its VMs start in their `restart_order`, and the
    /// plan's `networks` and `pool` take precedence over those of the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<Name>,
    /// The VMs to restore, and their start order. Empty in the plan of a replication.
    #[schema(max_items = 256)]
    pub vms: Vec<DrVm>,
    /// Maps the networks of the other cluster to networks here. Others keep their names.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub networks: Vec<NetworkMapping>,
    /// The pool of all volumes. Defaults to each disk's original pool, or else `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Boot each VM from the repository while its disks are filled in.
    #[serde(default)]
    pub instant: bool,
    /// A failover keeps each VM's MAC addresses and SMBIOS UUID, unless another VM here has them. New
    /// plans default to `true`; a plan without the field gives its VMs new ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_identity: Option<bool>,
    /// How long each guest may take to boot. Defaults to 5 minutes.
    #[serde(default = "super::boot_test::default_timeout")]
    pub boot_timeout: Seconds,
    /// The plan is at risk when a VM's newest backup is older than this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rpo_target: Option<Seconds>,
    /// The time between scans of the repository for new backups. Defaults to 15 minutes.
    #[serde(default = "default_scan_interval")]
    pub scan_interval: Seconds,
}

impl DrPlanSpec {
    pub fn for_replication(replication: Name) -> Self {
        Self {
            repository: None,
            replication: Some(replication),
            vms: Vec::new(),
            networks: Vec::new(),
            pool: None,
            instant: false,
            keep_identity: Some(true),
            boot_timeout: super::boot_test::default_timeout(),
            rpo_target: None,
            scan_interval: default_scan_interval(),
        }
    }
}

fn default_scan_interval() -> Seconds {
    Seconds(900)
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrVm {
    /// The VM's name in its backups.
    pub name: Name,
    /// The start order: a VM starts when all VMs with a lower number are up or have failed.
    /// Defaults to 0.
    #[serde(default)]
    pub order: u32,
}

/// Body of `test` and `failover`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrRequest {
    /// Use the newest backups, or kept points of a replication, from this time or before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Time>,
    /// For the failover of a replication: the source shuts its guests down and sends their last
    /// writes, so that none is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub planned: bool,
    /// With `planned`: power off the guests that do not shut down in time, instead of giving up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// For a test: leave the copies running for this long, up to a week, so that one can log in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Seconds>,
}

/// Writer of all sections: the DR plan controller. Admission creates `run`, and ends a kept test.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrPlanStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: DrPlanState,
    /// Why the plan is at risk, or why its last test or failover failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The backups that a failover would use, according to the last scan of the repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readiness: Option<DrReadiness>,
    /// The test or failover in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<DrRun>,
    /// The last test that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_test: Option<DrRun>,
    /// The last failover that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failover: Option<DrRun>,
    /// The last run in which every VM was restored and came up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rto: Option<MeasuredRto>,
}

impl DrPlanStatus {
    /// The last test, while its copies exist.
    pub fn kept_test(&self) -> Option<&DrRun> {
        self.last_test.as_ref().filter(|test| test.kept_until.is_some())
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrPlanState {
    /// The repository has not been scanned yet.
    #[default]
    Pending,
    Ready,
    /// A VM has no recovery point, the RPO target is missed, or the repository cannot be read.
    AtRisk,
    Testing,
    FailingOver,
    FailedOver,
    /// The last test or failover failed.
    Failed,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrReadiness {
    /// The generation of the spec at the start of the last scan.
    pub generation: u64,
    /// When the last finished scan started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scanned: Option<Time>,
    /// The task of the scan in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scan_task: Option<Uuid>,
    /// Why the last scan failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scan_error: Option<String>,
    /// The newest undamaged backup of each VM of the plan.
    pub vms: Vec<RecoveryPoint>,
    /// The oldest of the VMs' newest backups; its age is the current RPO. Absent while a VM has no
    /// backup, or its newest one is dated in the future.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_point: Option<Time>,
    /// Whether `recovery_point` is older than the plan's `rpo_target`.
    pub rpo_missed: bool,
    /// The VMs of the plan's replication run here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_source: bool,
    /// Why the plan's replication is not current, or why a standby would not start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_error: Option<String>,
}

impl DrReadiness {
    /// Why a failover would be incomplete or lose too much data.
    pub fn problem(&self) -> Option<String> {
        if self.replication_error.is_some() {
            return self.replication_error.clone();
        }
        if let Some(error) = &self.scan_error {
            return Some(format!("the last scan failed: {error}"));
        }
        let oldest = self.vms.iter().min_by_key(|point| point.taken)?;
        match oldest.taken {
            None => Some(format!("VM \"{}\" has no backup in the repository", oldest.vm)),
            Some(_) if self.recovery_point.is_none() => {
                let vm = &self.vms.iter().max_by_key(|point| point.taken)?.vm;
                Some(format!("the newest backup of VM \"{vm}\" is dated in the future"))
            }
            Some(_) if self.rpo_missed => {
                Some(format!("the newest backup of VM \"{}\" misses the RPO target", oldest.vm))
            }
            Some(_) => None,
        }
    }
}

/// A VM's newest undamaged backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryPoint {
    /// The VM's name in the plan.
    pub vm: Name,
    /// The backup's name; absent if the VM has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Name>,
    /// When the backup was taken; absent if the VM has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken: Option<Time>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrMode {
    Test,
    Failover,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrRun {
    /// Whether the run is a test or a failover.
    pub mode: DrMode,
    /// The ID of the task that tracks the run.
    pub task: Uuid,
    /// When the run started.
    pub started: Time,
    /// The run uses the newest backups or kept points from this time or before. If absent, it uses
    /// the newest data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Time>,
    /// The source of a replication hands its VMs over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub planned: bool,
    /// It powers off the guests that do not shut down in time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// How long a test leaves its copies running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<Seconds>,
    /// When the copies of a finished test are deleted; absent once they are gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_until: Option<Time>,
    /// The isolated networks of a replication's test, each with the network that it stands for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<NetworkMapping>,
    /// Why the copies of a replication's test have no NICs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_error: Option<String>,
    /// When the last VM came up or failed. A test deletes its VMs afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished: Option<Time>,
    /// In start order.
    pub vms: Vec<DrRunVm>,
    /// Why the run failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrRunVm {
    /// The VM's name in the plan.
    pub name: Name,
    /// The VM's start order in the plan; lower numbers start first.
    pub order: u32,
    /// The VM's progress in this run.
    pub state: DrVmState,
    /// The name of the backup that the VM is restored from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Name>,
    /// The snapshot of the standby that the VM starts from, without the VM's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Name>,
    /// The instant of the backup, or of the replicated data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken: Option<Time>,
    /// The name of the restored VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_as: Option<Name>,
    /// The UID of the restored VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uuid>,
    /// The name of the boot test that watches the guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_test: Option<Name>,
    /// The ID of the boot test's task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Uuid>,
    /// From the start of the run until the guest was up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_after_ms: Option<u64>,
    /// The state is `failed` although the guest runs, because it has given no sign that it is up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
    /// Why the VM could not be restored or did not come up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrVmState {
    Waiting,
    Starting,
    Up,
    Failed,
    /// The VM is left as it is: an earlier failover restored it, or it was stopped at its source.
    Kept,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeasuredRto {
    /// Whether the recovery time was measured in a test or a failover.
    pub mode: DrMode,
    /// When the recovery time was measured.
    pub measured: Time,
    /// From the request until the last guest was up.
    pub duration_ms: u64,
}

/// Why a controller restores a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePurpose {
    /// A temporary VM that must not affect anything else.
    Test,
    Failover,
}
