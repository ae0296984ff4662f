//! Replications: a set of VMs that runs at one site, and has standby copies at another.
//!
//! Both sites have an object for it, and the same ID in its [`ReplicationOwnership`].
//!
//! ```text
//!  planned failover:    source ─(e)─▶ standby (e + 1)        standby ─▶ source (e + 1)
//!  unplanned failover:  standby ─▶ source (e + 2)            source ─on contact─▶ diverged
//!  discard:             diverged ─▶ standby
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::calendar::{Period, Retention, Zone};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::units::{Bytes, Seconds, Time};

/// The most VMs of a replication.
pub const VMS_MAX: usize = 256;
/// The highest epoch that another site may report. It leaves room for the failovers of this one.
pub const EPOCH_MAX: u64 = 1 << 48;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replication;

impl Kind for Replication {
    const KIND: &'static str = "replication";
    const PLURAL: &'static str = "replications";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Replication,
        display_name: "replication",
        allows: Allows::ALL,
        verbs: &[
            Verb::new(
                "discard",
                "Discards the writes that a former source has not sent, and makes it the standby.",
                None,
                VerbResponse::Object,
            ),
            Verb::new(
                "acknowledge",
                "Confirms at this site that the VMs which have left are no longer to be replicated.",
                None,
                VerbResponse::Object,
            ),
        ],
        rbac: Rbac::of(Area::Workloads),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[FieldRule::immutable("site").hint("create another replication")],
        // A pairing can always be revoked. The ownership has the site's UID.
        references: &[
            Reference::new("site", KindId::Site, OnDelete::Keep),
            Reference::new("vms", KindId::Vm, OnDelete::Keep),
        ],
        agent: AgentWork::None,
    };
    type Spec = ReplicationSpec;
    type Status = ReplicationStatus;

    fn summarize(meta: &Meta, _spec: &ReplicationSpec, status: &mut ReplicationStatus) {
        let health = status.health.as_ref();
        status.reason = health.and_then(|health| health.reason.clone());
        status.state = match health {
            _ if meta.deleting.is_some() => ReplicationState::Deleting,
            Some(health) => health.state,
            None => ReplicationState::Pending,
        };
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationSpec {
    /// The other site.
    pub site: Name,
    /// The labels of the VMs to replicate. If it is empty, it selects none.
    pub selector: BTreeMap<String, String>,
    /// Further VMs to replicate, by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub vms: Vec<Name>,
    /// The names of the disks whose data is not replicated, such as swap. A standby has blank ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub exclude_disks: Vec<Name>,
    /// The recovery point objective: the greatest age of a standby's data, from 5 seconds to a day.
    /// Defaults to a minute.
    #[serde(default = "default_rpo")]
    pub rpo: Seconds,
    /// The most bytes per second that all its VMs send, after compression. Unlimited by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
    /// For how many hours this site keeps a recovery point of each standby, as a snapshot. It is set
    /// at the standby, and the source cannot change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 168)]
    pub keep_hourly: Option<u16>,
    /// Like `keep_hourly`, for days in UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 90)]
    pub keep_daily: Option<u16>,
}

impl ReplicationSpec {
    pub const EXCLUDED_DISKS_MAX: usize = 64;
    pub const KEEP_HOURLY_MAX: u16 = 168;
    pub const KEEP_DAILY_MAX: u16 = 90;

    pub fn selects(&self, vm: &Meta) -> bool {
        let has_labels = self.selector.iter().all(|(key, value)| vm.labels.get(key) == Some(value));
        (has_labels && !self.selector.is_empty())
            || self.vms.iter().any(|name| name.as_str() == vm.name)
    }

    /// The time between two kept points; `None` if this site keeps none.
    pub fn point_interval(&self) -> Option<Seconds> {
        match (self.keep_hourly, self.keep_daily) {
            (Some(1..), _) => Some(Seconds(3600)),
            (_, Some(1..)) => Some(Seconds(24 * 3600)),
            _ => None,
        }
    }

    pub fn point_retention(&self) -> Retention {
        let count = |periods: Option<u16>| usize::from(periods.unwrap_or_default());
        let rules =
            vec![(Period::Hour, count(self.keep_hourly)), (Period::Day, count(self.keep_daily))];
        Retention::by_period(rules, Zone::UTC)
    }
}

fn default_rpo() -> Seconds {
    Seconds(60)
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: ReplicationState,
    /// Explains the state, if needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Which site runs the VMs. Writers: admission, the replication's planner, and the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ownership: Option<ReplicationOwnership>,
    /// What the last exchange with the other site has shown. Writer: the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<ReplicationPeer>,
    /// The state of each VM. Writer: the replication's planner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<ReplicationHealth>,
}

/// The state of a replication or of one of its VMs, from the best to the worst.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum ReplicationState {
    /// The standby's data is within the RPO.
    Current,
    #[default]
    Pending,
    /// The standby has no recovery point yet.
    Syncing,
    /// The RPO is missed.
    Behind,
    Failed,
    /// The VMs are changing sites.
    FailingOver,
    /// The other site has taken the VMs over, and this one has writes that it never sent.
    Diverged,
    Deleting,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicationRole {
    /// The VMs run here.
    Source,
    Standby,
    /// A former source. Its VMs are stopped, and their disks are left as they are.
    Diverged,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationOwnership {
    /// Identifies the replication at both sites.
    pub id: Uuid,
    /// The UID of the site.
    pub site_uid: Uuid,
    /// Rises with each failover. Of two sources, the one with the higher epoch keeps the VMs.
    pub epoch: u64,
    /// This site's role.
    pub role: ReplicationRole,
    /// The replication was created here. That decides between two sources with the same epoch.
    pub origin: bool,
    /// The planned failover that the other site has requested, until it has taken over or given up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Handover>,
}

impl ReplicationOwnership {
    /// The handover for which this source is stopping its VMs.
    pub fn active_handover(&self) -> Option<&Handover> {
        let is_source = self.role == ReplicationRole::Source;
        self.handover.as_ref().filter(|handover| is_source && handover.error.is_none())
    }

    /// Whether this site has given the VMs up, and has not yet seen the other one take them.
    pub fn has_handed_over(&self) -> bool {
        self.role == ReplicationRole::Standby && self.handover.is_some()
    }
}

/// The source's part of a planned failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Handover {
    /// The failover's task at the standby.
    pub task: Uuid,
    /// Guests that do not shut down in time are powered off.
    pub force: bool,
    /// Why the source keeps the VMs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationPeer {
    /// The other site's role; absent if it does not have the replication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<ReplicationRole>,
    /// Why it does not have the replication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Its answer to this site's planned failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Handover>,
    /// Why the standby cannot create or update a VM, by the VM's name at the source.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub vm_errors: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationHealth {
    /// The worst state of the replication itself and of its VMs.
    pub state: ReplicationState,
    /// Explains that state, if needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The VMs, by name.
    pub vms: Vec<ReplicatedVmHealth>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicatedVmHealth {
    /// The VM's name.
    pub name: String,
    /// Identifies the VM at both sites; absent if it could not join the replication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<Uuid>,
    /// The state of its replication.
    pub state: ReplicationState,
    /// Explains the state, if needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// While it is behind: the time of the standby's data, if that is known. Otherwise the metric
    /// `novacron_replication_lag_seconds` has its age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub captured_at: Option<Time>,
    /// When the VM left the replication. It is listed as `failed` until that is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_at: Option<Time>,
    /// What a failover would do with it; absent until the standby has checked that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyCheck>,
}

/// The result of a dry run of a VM's failover, at the standby.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StandbyCheck {
    /// Why the VM would not start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_error: Option<String>,
    /// How it would differ from the VM at the source.
    #[serde(default)]
    pub differences: Vec<String>,
}

impl ReplicatedVmHealth {
    /// Why its standby would not start.
    pub fn start_error(&self) -> Option<&str> {
        self.standby.as_ref()?.start_error.as_deref()
    }
}
