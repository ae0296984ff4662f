//! The control plane's rules for each resource kind, and the registry that finds them by
//! [`KindId`]. See `docs/development/adding-a-resource.md`.

mod autoscaling;
mod backup;
mod backup_automation;
mod cluster;
mod compute;
mod hypervisor;
mod identity;
mod monitoring;
mod network;
mod site;
pub(crate) mod storage;
mod task;
mod tenancy;

use novacron_model::kind::KindId;
use novacron_model::tenancy::quota::{Amounts, QuotaResource};
use novacron_model::{self as model, Name, Object, Result, Task, Time};
use novacron_store::{Key, Snapshot};
use serde_json::value::RawValue;

use crate::admission::{ProjectRef, Resource};
use crate::cluster::worker::WorkerRules;
use crate::compute::scheduler::NodeCache;
use crate::plan::Plan;
use crate::task::Verdict;

/// Calls the visitor with the type of a kind. The API builds its routes with this.
pub fn visit<V: Visitor>(kind: KindId) -> V::Output {
    match kind {
        KindId::Organization => V::visit::<model::Organization>(),
        KindId::Project => V::visit::<model::Project>(),
        KindId::Vm => V::visit::<model::Vm>(),
        KindId::Volume => V::visit::<model::Volume>(),
        KindId::Image => V::visit::<model::Image>(),
        KindId::Network => V::visit::<model::Network>(),
        KindId::Port => V::visit::<model::Port>(),
        KindId::SecurityGroup => V::visit::<model::SecurityGroup>(),
        KindId::FloatingIp => V::visit::<model::FloatingIp>(),
        KindId::AddressPool => V::visit::<model::AddressPool>(),
        KindId::Uplink => V::visit::<model::Uplink>(),
        KindId::Snapshot => V::visit::<model::Snapshot>(),
        KindId::Group => V::visit::<model::Group>(),
        KindId::Template => V::visit::<model::Template>(),
        KindId::ScalingGroup => V::visit::<model::ScalingGroup>(),
        KindId::LoadBalancer => V::visit::<model::LoadBalancer>(),
        KindId::Task => V::visit::<model::Task>(),
        KindId::Alert => V::visit::<model::Alert>(),
        KindId::AlertRule => V::visit::<model::AlertRule>(),
        KindId::AlertRoute => V::visit::<model::AlertRoute>(),
        KindId::Silence => V::visit::<model::Silence>(),
        KindId::Dashboard => V::visit::<model::Dashboard>(),
        KindId::Node => V::visit::<model::Node>(),
        KindId::Bmc => V::visit::<model::Bmc>(),
        KindId::Member => V::visit::<model::Member>(),
        KindId::JoinToken => V::visit::<model::JoinToken>(),
        KindId::Validation => V::visit::<model::Validation>(),
        KindId::Model => V::visit::<model::Model>(),
        KindId::Pool => V::visit::<model::Pool>(),
        KindId::TieringPolicy => V::visit::<model::TieringPolicy>(),
        KindId::Profile => V::visit::<model::Profile>(),
        KindId::DeviceClass => V::visit::<model::DeviceClass>(),
        KindId::Hypervisor => V::visit::<model::Hypervisor>(),
        KindId::DiscoveredVm => V::visit::<model::DiscoveredVm>(),
        KindId::Token => V::visit::<model::Token>(),
        KindId::User => V::visit::<model::User>(),
        KindId::Provider => V::visit::<model::Provider>(),
        KindId::Role => V::visit::<model::Role>(),
        KindId::Grant => V::visit::<model::Grant>(),
        KindId::Quota => V::visit::<model::Quota>(),
        KindId::Repository => V::visit::<model::Repository>(),
        KindId::Backup => V::visit::<model::Backup>(),
        KindId::BackupKey => V::visit::<model::BackupKey>(),
        KindId::BackupJob => V::visit::<model::BackupJob>(),
        KindId::BackupPolicy => V::visit::<model::BackupPolicy>(),
        KindId::BootTest => V::visit::<model::BootTest>(),
        KindId::DrPlan => V::visit::<model::DrPlan>(),
        KindId::Site => V::visit::<model::Site>(),
        KindId::Replication => V::visit::<model::Replication>(),
        KindId::BulkImport => V::visit::<model::BulkImport>(),
    }
}

/// A function that is generic over the kind.
pub trait Visitor {
    type Output;

    fn visit<K: Controlled>() -> Self::Output;
}

/// A kind that the control plane manages.
pub trait Controlled: Resource {
    const HOOKS: Hooks;
}

/// The rules of one kind that read the store. It has no `Default`, so every kind decides every
/// field. A `&str` argument is the key of an object.
pub struct Hooks {
    pub(crate) since: Since,
    /// Reconciles an existing object.
    pub(crate) planner: Option<Planner>,
    /// The objects to reconcile after this one changed or was deleted, in addition to those with a
    /// [`crate::index::WAITS_ON`] row for it.
    pub(crate) related: Option<fn(&Snapshot, &str) -> Vec<Key>>,
    pub(crate) quota: QuotaUsage,
    /// `None`: no task targets the kind.
    pub(crate) tasks: Option<TaskHooks>,
    /// `None`: workers can neither read nor write the kind.
    pub(crate) worker: Option<WorkerRules>,
}

pub(crate) type Planner = fn(&Snapshot, &str, Time, &mut NodeCache) -> Result<Plan>;

/// The cluster version from which objects of a kind may be created.
pub(crate) enum Since {
    /// Only for the kinds of the first cluster version.
    FirstVersion,
    /// The version, and the subject of the error: `an identity provider`.
    Version(u32, &'static str),
}

/// The amounts that one object counts against quotas.
pub(crate) enum QuotaUsage {
    None,
    One(QuotaResource),
    /// Computed from the object's owner and spec; `None` exempts the object.
    Computed(fn(&str, &RawValue) -> Option<Amounts>),
}

/// The rules for tasks that target a kind.
pub(crate) struct TaskHooks {
    /// Whether the task has reached its goal.
    pub goal: fn(&Snapshot, &ProjectRef, &Object<Task>, Time) -> Result<Verdict>,
    /// The node that tracks the progress of work on a project-scoped target.
    pub progress_node: fn(&Snapshot, &str) -> Option<Name>,
}

pub(crate) fn hooks(kind: KindId) -> &'static Hooks {
    struct GetHooks;
    impl Visitor for GetHooks {
        type Output = &'static Hooks;

        fn visit<K: Controlled>() -> &'static Hooks {
            const { &K::HOOKS }
        }
    }
    visit::<GetHooks>(kind)
}

/// The hooks for a store key; `None` for a record that belongs to no resource.
pub(crate) fn hooks_of_key(key: &str) -> Option<&'static Hooks> {
    KindId::of_key(key).map(hooks)
}

/// The node that tracks the progress of work on an object.
pub fn progress_node(state: &Snapshot, object_key: &str) -> Option<Name> {
    (hooks_of_key(object_key)?.tasks.as_ref()?.progress_node)(state, object_key)
}

#[cfg(test)]
mod tests {
    use novacron_store::version::{FIRST, KNOWN};

    use super::*;

    #[test]
    fn every_id_dispatches_to_its_own_type() {
        struct GetId;
        impl Visitor for GetId {
            type Output = KindId;

            fn visit<K: Controlled>() -> KindId {
                K::DESCRIPTOR.id
            }
        }
        for kind in KindId::all() {
            assert_eq!(visit::<GetId>(kind), kind);
        }
    }

    #[test]
    fn kinds_added_after_the_first_version_are_gated() {
        let first_version = "organization project vm volume image network snapshot group task node \
                             member join-token pool token user role grant quota";
        for kind in KindId::all() {
            match hooks(kind).since {
                Since::FirstVersion => assert!(
                    first_version.split(' ').any(|name| name == kind.name()),
                    "{kind:?} needs Since::Version"
                ),
                Since::Version(version, _) => assert!((FIRST + 1..=KNOWN).contains(&version)),
            }
        }
    }
}
