//! Scaling groups: sets of VMs that are created from a template and sized by a policy.
//!
//! ```text
//!  pending ─▶ starting ─▶ serving ◀─▶ unhealthy
//!              │    ▲        │            │
//!              ▼    │        ▼            │
//!               warm      draining ◀──────┘ ─▶ deleting
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::policy::{ScalingDecision, ScalingPolicy, seconds};
use super::template::TemplateRef;
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::units::{Bytes, Seconds, Time};

/// The label of every member. Its value is the group's name.
pub const LABEL: &str = "scaling-group";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScalingGroup;

impl Kind for ScalingGroup {
    const KIND: &'static str = "scaling-group";
    const PLURAL: &'static str = "scaling-groups";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::ScalingGroup,
        display_name: "scaling group",
        allows: Allows::ALL,
        verbs: &[Verb::new(
            "retry",
            "Forgets failed members, so that a halted group or rollout continues.",
            None,
            VerbResponse::Object,
        )],
        rbac: Rbac::of(Area::Workloads),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[
            FieldRule::immutable("spread").hint("change the placement group \"{name}-spread\"")
        ],
        references: &[
            Reference::new("template", KindId::Template, OnDelete::ByAdmission),
            Reference::new("load_balancer", KindId::LoadBalancer, OnDelete::Restrict),
        ],
        agent: AgentWork::None,
    };
    type Spec = ScalingGroupSpec;
    type Status = ScalingGroupStatus;

    fn summarize(meta: &Meta, spec: &ScalingGroupSpec, status: &mut ScalingGroupStatus) {
        let policy = &spec.policy;
        let fleet = &status.fleet;
        let decided = status.autoscaler.as_ref().map(|autoscaler| autoscaler.desired);
        status.desired = decided.map_or(policy.initial_size(), |size| policy.bounded(size));
        status.serving = fleet.count(MemberPhase::Serving);
        status.warm = fleet.count(MemberPhase::Warm);

        let failure = fleet.failure.as_ref();
        let halted = failure.filter(|failure| failure.halted);
        let waiting = failure.filter(|_| status.serving < status.desired);
        let has_outdated =
            |wanted: &TemplateRef| fleet.members.iter().any(|member| member.template != *wanted);
        let is_steady = status.serving == status.desired
            && status.warm == spec.warm
            && fleet.members.len() == (status.serving + status.warm) as usize;

        status.state = if meta.deleting.is_some() {
            ScalingGroupState::Deleting
        } else if halted.is_some() {
            ScalingGroupState::Halted
        } else if fleet.blocked.is_some() {
            ScalingGroupState::Blocked
        } else if fleet.wanted.as_ref().is_some_and(has_outdated) {
            ScalingGroupState::Updating
        } else if is_steady {
            ScalingGroupState::Steady
        } else {
            ScalingGroupState::Scaling
        };

        status.reason = halted
            .map(MemberFailure::describe)
            .or_else(|| fleet.blocked.clone())
            .or_else(|| waiting.map(MemberFailure::describe))
            .or_else(|| status.autoscaler.as_ref()?.warning.clone());
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScalingGroupSpec {
    /// The template that members are created from. Changing it or its version starts a rollout.
    pub template: Name,
    /// The template version to use. Defaults to the latest, so that each change of the template is
    /// rolled out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1)]
    pub template_version: Option<u64>,
    /// The rules that determine the number of members.
    pub policy: ScalingPolicy,
    /// The number of booted, paused members to keep in reserve. They do not count towards `max`.
    #[serde(default)]
    #[schema(maximum = 500)]
    pub warm: u32,
    /// The load balancer that sends traffic to the members. Serving members get the labels that its
    /// backend selects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_balancer: Option<Name>,
    /// The backend of `load_balancer` that members join. Defaults to its first backend.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backend: Option<Name>,
    /// The failure domains over which members are spread. Defaults to `node`, and cannot be
    /// changed.
    #[serde(default)]
    pub spread: MemberSpread,
    /// When a member counts as healthy, and when it is replaced.
    #[serde(default)]
    pub health: MemberHealth,
    /// How members are replaced when the template or its version changes.
    #[serde(default)]
    pub rollout: TemplateRollout,
}

/// The failure domains over which members are spread, by a preferred anti-affinity rule in the
/// placement group `NAME-spread`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MemberSpread {
    #[default]
    Node,
    Zone,
    /// Only the placement groups of the template apply.
    None,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct MemberHealth {
    /// The health check that a member must pass to serve. Defaults to `auto`.
    pub check: MemberCheck,
    /// Minimum time from the start of a guest until it serves or is paused.
    pub warm_up: Seconds,
    /// A new member that is not healthy after this time has failed.
    pub startup_timeout: Seconds,
    /// A member that is unhealthy for this long is replaced.
    pub timeout: Seconds,
}

impl Default for MemberHealth {
    fn default() -> Self {
        Self {
            check: MemberCheck::Auto,
            warm_up: Seconds(0),
            startup_timeout: Seconds(600),
            timeout: Seconds(60),
        }
    }
}

/// The health check for running members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MemberCheck {
    /// The load balancer's health check. A member that is not behind one is ready when its guest
    /// agent responds, or else after a minute.
    #[default]
    Auto,
    /// The guest agent responds.
    Agent,
    /// Nothing more.
    Running,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TemplateRollout {
    /// How many members are replaced at once. The group may exceed `max` by this number.
    #[serde(default = "default_batch")]
    #[schema(minimum = 1, maximum = 500)]
    pub batch: u32,
    /// How long a new member must be healthy before an old one is removed.
    #[serde(default = "seconds::<30>")]
    pub pause: Seconds,
    /// A version that has never served the whole group is given up after this many failed members.
    #[serde(default = "default_max_failures")]
    #[schema(minimum = 1, maximum = 500)]
    pub max_failures: u32,
}

impl Default for TemplateRollout {
    fn default() -> Self {
        Self { batch: default_batch(), pause: Seconds(30), max_failures: default_max_failures() }
    }
}

fn default_batch() -> u32 {
    1
}

fn default_max_failures() -> u32 {
    3
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScalingGroupStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: ScalingGroupState,
    /// Why the group is halted, blocked or short of members, or a warning of the autoscaler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Derived: the number of members that should serve.
    #[serde(default)]
    pub desired: u32,
    /// Derived: the number of healthy members in service.
    #[serde(default)]
    pub serving: u32,
    /// Derived: the number of paused members in reserve.
    #[serde(default)]
    pub warm: u32,
    /// The members and their rollout. Writer: the group's planner; admission of `retry` removes the
    /// failure.
    #[serde(default)]
    pub fleet: ScalingFleet,
    /// The latest evaluation of the policy. Writer: the autoscaler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscaler: Option<AutoscalerStatus>,
    /// The latest decisions, oldest first. Writer: the autoscaler.
    #[serde(default)]
    pub decisions: Vec<ScalingDecision>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ScalingGroupState {
    Steady,
    #[default]
    Scaling,
    /// Members of another template version remain.
    Updating,
    /// A member cannot be created or placed; this is retried.
    Blocked,
    /// The template's members failed, and no more are created from it.
    Halted,
    Deleting,
}

/// The members of a group and the progress of its rollout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ScalingFleet {
    /// Oldest first.
    pub members: Vec<ScalingMember>,
    /// The number in the name of the latest member.
    pub sequence: u64,
    /// The template version that the spec selects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted: Option<TemplateRef>,
    /// The last version that served the whole group. It provides members while `wanted` fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stable: Option<TemplateRef>,
    /// The recent failures of new members, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<MemberFailure>,
    /// Why the group cannot reach its size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
    /// The measured time from the placement of a member until it is healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub startup: Option<Seconds>,
    /// The labels by which the load balancer selects the members in service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub selector: BTreeMap<String, String>,
}

impl ScalingFleet {
    pub fn count(&self, phase: MemberPhase) -> u32 {
        let members = self.members.iter().filter(|member| member.phase == phase);
        u32::try_from(members.count()).unwrap_or(u32::MAX)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScalingMember {
    /// The name of the member's VM.
    pub name: Name,
    /// The UID of the member's VM.
    pub uid: Uuid,
    /// The template version that the member was created from.
    pub template: TemplateRef,
    /// The member's lifecycle phase.
    pub phase: MemberPhase,
    /// When the phase began.
    pub since: Time,
    /// The member belongs to the warm pool.
    #[serde(default)]
    pub reserve: bool,
    /// When the member first passed its health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<Time>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MemberPhase {
    /// Waiting for a node.
    Pending,
    Starting,
    /// Booted and paused.
    Warm,
    Serving,
    Unhealthy,
    /// Finishing its requests and shutting down.
    Draining,
    Deleting,
}

/// Recent failures of new members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberFailure {
    /// The template version whose members failed.
    pub template: TemplateRef,
    /// The number of members of this version that have failed.
    pub count: u32,
    /// What happened to the last one.
    pub reason: String,
    /// No member is created from this version before this time.
    pub retry_at: Time,
    /// No member is created from this version until the verb `retry` is used.
    pub halted: bool,
}

impl MemberFailure {
    pub fn describe(&self) -> String {
        let Self { template, count, reason, .. } = self;
        let members = if *count == 1 { "member" } else { "members" };
        let outlook = if self.halted { "no more are created" } else { "retrying with back-off" };
        format!("{count} {members} of {template} failed ({reason}); {outlook}")
    }
}

/// The outcome of the autoscaler's latest decision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct AutoscalerStatus {
    /// The number of members that the autoscaler has decided on.
    pub desired: u32,
    /// The CPUs of each member, once vertical scaling has changed them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u32>,
    /// The memory of each member, once vertical scaling has changed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Bytes>,
    /// When the autoscaler last increased the number of members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scaled_out: Option<Time>,
    /// When the autoscaler last decreased the number of members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scaled_in: Option<Time>,
    /// When vertical scaling last changed the members' CPUs or memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resized: Option<Time>,
    /// A metric is missing, so the group does not shrink.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
