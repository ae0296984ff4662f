//! The rules that each resource kind declares for the API, RBAC, projects and the node agent.

use serde_json::Value;

use super::{FieldRule, KindId, Reference, Verb};

/// The rules of one kind. It has no `Default`, so every kind decides every field. The rules that
/// read the store are in the kind's `Hooks`, in the `control` crate.
#[derive(Debug, Clone, Copy)]
pub struct Descriptor {
    pub id: KindId,
    /// The kind as written in sentences: `VM`, `join token`.
    pub display_name: &'static str,
    /// Each allowed operation gets a route, a GraphQL field and a permission.
    pub allows: Allows,
    /// Each verb gets a route, a GraphQL field and a permission.
    pub verbs: &'static [Verb],
    pub rbac: Rbac,
    pub visibility: Visibility,
    pub redaction: Redaction,
    pub write_check: WriteCheck,
    pub project_deletion: ProjectDeletion,
    /// The fields of the spec that are immutable or that the server fills in. The first rule that
    /// an update breaks is reported.
    pub fields: &'static [FieldRule],
    /// Every field of the spec that names another object.
    pub references: &'static [Reference],
    pub agent: AgentWork,
}

/// The operations that a kind allows in addition to reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allows {
    pub create: bool,
    pub update: bool,
    pub delete: bool,
}

impl Allows {
    pub const ALL: Self = Self { create: true, update: true, delete: true };
}

/// How roles apply to a kind.
#[derive(Debug, Clone, Copy)]
pub struct Rbac {
    pub area: Area,
    /// Permissions in addition to `read`, the allowed operations and the verbs.
    pub extra: &'static [&'static str],
    /// Permissions that only a system-wide grant gives, because they reach beyond one tenant.
    pub system_only: &'static [&'static str],
    /// Permissions that no built-in role except `admin` has.
    pub admin_only: &'static [&'static str],
}

impl Rbac {
    /// The rules of the area, without exceptions.
    pub const fn of(area: Area) -> Self {
        Self { area, extra: &[], system_only: &[], admin_only: &[] }
    }
}

/// A group of kinds that the built-in roles treat alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Area {
    /// Resources inside projects.
    Workloads,
    /// Organizations, projects, users and their access.
    Tenancy,
    /// Nodes, pools and other resources that all tenants share.
    Infrastructure,
}

/// Which callers can see objects of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    /// Callers with `read` in the object's project, or system-wide for a cluster-scoped kind.
    ByPermission,
    /// As `ByPermission`, but a cluster-scoped `spec.target` requires system-wide `read`.
    ByTarget,
    /// As `ByPermission`, but if `spec.scope` is `cluster`, every operation requires its permission
    /// system-wide.
    ByAlertScope,
    /// Every authenticated caller. Choose a [`Redaction`] to go with it.
    Everyone,
    /// Decided per object, for tenant-owned kinds outside projects.
    PerObject(TenantKind),
}

/// The tenant-owned kinds outside projects. The API has authorization rules for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TenantKind {
    Organization,
    Project,
    User,
    Grant,
    Token,
}

/// The fields that the API hides from less privileged readers. Secrets are always masked.
#[derive(Debug, Clone, Copy)]
pub enum Redaction {
    None,
    /// Without system-wide `read`: the owner, labels and annotations are hidden, and the function
    /// edits the rest of the object's JSON.
    Shared(fn(&mut Value)),
    /// Without `read` on the user: everything except their identity.
    UserDetails,
    /// Without `update`: cloud-init data, which often holds secrets.
    CloudInit,
}

/// The authorization that a write needs in addition to the permission of its operation.
#[derive(Debug, Clone, Copy)]
pub enum WriteCheck {
    None,
    /// Every write requires all permissions of a system administrator.
    SystemAdmin,
    /// Creation requires this permission system-wide if `applies` is true for the spec. Updates are
    /// not checked, so the fields that `applies` reads must be immutable.
    OnCreate {
        permission: &'static str,
        applies: fn(&Value) -> bool,
    },
}

/// The effect of an object on the deletion of its project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProjectDeletion {
    /// The kind is cluster-scoped.
    NotInProject,
    /// The project cannot be deleted while the object exists.
    Blocks,
    /// The object's records are deleted with the project, without running the kind's admission or
    /// planner. Only for records that the server writes and that need no cleanup.
    Cascades,
}

/// The work that the node agent does for an object that is assigned to its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentWork {
    /// No actor handles the kind.
    None,
    VmActor,
    VolumeActor,
    ImageActor,
    /// For repositories, backups and backup jobs.
    BackupActor,
    ImportActor,
    /// The actor of the snapshot's VM does the work.
    VmSnapshot,
}
