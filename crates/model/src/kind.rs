//! The registry of resource kinds. See `docs/development/adding-a-resource.md`.

mod codec;
mod descriptor;
mod field;
mod reference;
mod verb;

use std::borrow::Cow;

use utoipa::ToSchema;

pub use codec::Codec;
pub use descriptor::{
    AgentWork, Allows, Area, Descriptor, ProjectDeletion, Rbac, Redaction, TenantKind, Visibility,
    WriteCheck,
};
pub use field::{FieldRule, Mutability, ValueSource};
pub use reference::{OnDelete, Reference};
pub use verb::{Body, Schemas, Verb, VerbResponse, collect};

use crate::meta::{Kind, Scope};

/// Identifies a resource kind. The order is that of the API documentation and is not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KindId {
    Organization,
    Project,
    Vm,
    Volume,
    Image,
    Network,
    Port,
    SecurityGroup,
    FloatingIp,
    AddressPool,
    Uplink,
    Snapshot,
    Group,
    LoadBalancer,
    Task,
    Alert,
    AlertRule,
    AlertRoute,
    Silence,
    Dashboard,
    Node,
    Bmc,
    Member,
    JoinToken,
    Validation,
    Pool,
    TieringPolicy,
    Model,
    Profile,
    DeviceClass,
    Hypervisor,
    DiscoveredVm,
    Token,
    User,
    Provider,
    Role,
    Grant,
    Quota,
    Repository,
    Backup,
    BackupKey,
    BackupJob,
    BackupPolicy,
    BootTest,
    DrPlan,
    Site,
    Replication,
    BulkImport,
    Template,
    ScalingGroup,
}

impl KindId {
    /// Every kind, in the order of declaration. The build fails if one is missing.
    pub const ALL: &[Self] = &[
        Self::Organization,
        Self::Project,
        Self::Vm,
        Self::Volume,
        Self::Image,
        Self::Network,
        Self::Port,
        Self::SecurityGroup,
        Self::FloatingIp,
        Self::AddressPool,
        Self::Uplink,
        Self::Snapshot,
        Self::Group,
        Self::LoadBalancer,
        Self::Task,
        Self::Alert,
        Self::AlertRule,
        Self::AlertRoute,
        Self::Silence,
        Self::Dashboard,
        Self::Node,
        Self::Bmc,
        Self::Member,
        Self::JoinToken,
        Self::Validation,
        Self::Pool,
        Self::TieringPolicy,
        Self::Model,
        Self::Profile,
        Self::DeviceClass,
        Self::Hypervisor,
        Self::DiscoveredVm,
        Self::Token,
        Self::User,
        Self::Provider,
        Self::Role,
        Self::Grant,
        Self::Quota,
        Self::Repository,
        Self::Backup,
        Self::BackupKey,
        Self::BackupJob,
        Self::BackupPolicy,
        Self::BootTest,
        Self::DrPlan,
        Self::Site,
        Self::Replication,
        Self::BulkImport,
        Self::Template,
        Self::ScalingGroup,
    ];

    pub const fn info(self) -> &'static KindInfo {
        match self {
            Self::Organization => &const { KindInfo::of::<crate::Organization>() },
            Self::Project => &const { KindInfo::of::<crate::Project>() },
            Self::Vm => &const { KindInfo::of::<crate::Vm>() },
            Self::Volume => &const { KindInfo::of::<crate::Volume>() },
            Self::Image => &const { KindInfo::of::<crate::Image>() },
            Self::Network => &const { KindInfo::of::<crate::Network>() },
            Self::Port => &const { KindInfo::of::<crate::Port>() },
            Self::SecurityGroup => &const { KindInfo::of::<crate::SecurityGroup>() },
            Self::FloatingIp => &const { KindInfo::of::<crate::FloatingIp>() },
            Self::AddressPool => &const { KindInfo::of::<crate::AddressPool>() },
            Self::Uplink => &const { KindInfo::of::<crate::Uplink>() },
            Self::Snapshot => &const { KindInfo::of::<crate::Snapshot>() },
            Self::Group => &const { KindInfo::of::<crate::Group>() },
            Self::Template => &const { KindInfo::of::<crate::Template>() },
            Self::ScalingGroup => &const { KindInfo::of::<crate::ScalingGroup>() },
            Self::LoadBalancer => &const { KindInfo::of::<crate::LoadBalancer>() },
            Self::Task => &const { KindInfo::of::<crate::Task>() },
            Self::Alert => &const { KindInfo::of::<crate::Alert>() },
            Self::AlertRule => &const { KindInfo::of::<crate::AlertRule>() },
            Self::AlertRoute => &const { KindInfo::of::<crate::AlertRoute>() },
            Self::Silence => &const { KindInfo::of::<crate::Silence>() },
            Self::Dashboard => &const { KindInfo::of::<crate::Dashboard>() },
            Self::Node => &const { KindInfo::of::<crate::Node>() },
            Self::Bmc => &const { KindInfo::of::<crate::Bmc>() },
            Self::Member => &const { KindInfo::of::<crate::Member>() },
            Self::JoinToken => &const { KindInfo::of::<crate::JoinToken>() },
            Self::Validation => &const { KindInfo::of::<crate::Validation>() },
            Self::Model => &const { KindInfo::of::<crate::Model>() },
            Self::Pool => &const { KindInfo::of::<crate::Pool>() },
            Self::TieringPolicy => &const { KindInfo::of::<crate::TieringPolicy>() },
            Self::Profile => &const { KindInfo::of::<crate::Profile>() },
            Self::DeviceClass => &const { KindInfo::of::<crate::DeviceClass>() },
            Self::Hypervisor => &const { KindInfo::of::<crate::Hypervisor>() },
            Self::DiscoveredVm => &const { KindInfo::of::<crate::DiscoveredVm>() },
            Self::Token => &const { KindInfo::of::<crate::Token>() },
            Self::User => &const { KindInfo::of::<crate::User>() },
            Self::Provider => &const { KindInfo::of::<crate::Provider>() },
            Self::Role => &const { KindInfo::of::<crate::Role>() },
            Self::Grant => &const { KindInfo::of::<crate::Grant>() },
            Self::Quota => &const { KindInfo::of::<crate::Quota>() },
            Self::Repository => &const { KindInfo::of::<crate::Repository>() },
            Self::Backup => &const { KindInfo::of::<crate::Backup>() },
            Self::BackupKey => &const { KindInfo::of::<crate::BackupKey>() },
            Self::BackupJob => &const { KindInfo::of::<crate::BackupJob>() },
            Self::BackupPolicy => &const { KindInfo::of::<crate::BackupPolicy>() },
            Self::BootTest => &const { KindInfo::of::<crate::BootTest>() },
            Self::DrPlan => &const { KindInfo::of::<crate::DrPlan>() },
            Self::Site => &const { KindInfo::of::<crate::Site>() },
            Self::Replication => &const { KindInfo::of::<crate::Replication>() },
            Self::BulkImport => &const { KindInfo::of::<crate::BulkImport>() },
        }
    }

    pub fn all() -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied()
    }

    /// The kind's [`Kind::KIND`].
    pub const fn name(self) -> &'static str {
        self.info().name
    }

    pub const fn descriptor(self) -> &'static Descriptor {
        &self.info().descriptor
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::all().find(|kind| kind.name() == name)
    }

    /// Replaces the standard field names in a draft or patch of this kind with the released ones.
    pub fn use_released_names(self, body: &mut serde_json::Value) -> crate::Result<()> {
        let Some(spec) = body.get_mut("spec") else { return Ok(()) };
        crate::standard_names::use_released(&(self.info().spec_schema)(), "spec", spec)
    }

    /// The kind of a store key; `None` for a record that belongs to no resource.
    pub fn of_key(key: &str) -> Option<Self> {
        Self::from_name(key.split_once('/')?.0)
    }
}

/// The constants of a [`Kind`], as a value.
#[derive(Debug)]
pub struct KindInfo {
    pub name: &'static str,
    pub plural: &'static str,
    pub scope: Scope,
    pub descriptor: Descriptor,
    /// The name of the spec's schema.
    pub spec_schema: fn() -> Cow<'static, str>,
    /// The two codecs exist so that this crate compiles their code; see [`Codec`].
    pub spec_codec: Codec,
    pub status_codec: Codec,
}

impl KindInfo {
    /// Evaluated at compile time, so a failed assertion fails the build.
    const fn of<K: Kind>() -> Self {
        let descriptor = K::DESCRIPTOR;
        let position = descriptor.id as usize;
        assert!(
            position < KindId::ALL.len() && KindId::ALL[position] as usize == position,
            "KindId::ALL must list every kind in the order of declaration"
        );
        assert!(
            matches!(K::SCOPE, Scope::Cluster)
                == matches!(descriptor.project_deletion, ProjectDeletion::NotInProject),
            "use ProjectDeletion::NotInProject if and only if the kind is cluster-scoped"
        );
        assert!(
            matches!(K::SCOPE, Scope::Cluster)
                || matches!(
                    descriptor.visibility,
                    Visibility::ByPermission | Visibility::ByTarget | Visibility::ByAlertScope
                ),
            "a project-scoped kind is visible only with a permission in its project"
        );

        Self {
            name: K::KIND,
            plural: K::PLURAL,
            scope: K::SCOPE,
            descriptor,
            spec_schema: <K::Spec as ToSchema>::name,
            spec_codec: Codec::for_type::<K::Spec>(),
            status_codec: Codec::for_type::<K::Status>(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_kind_is_registered_under_its_own_id_and_names() {
        for kind in KindId::all() {
            assert_eq!(kind.descriptor().id, kind);
            assert_eq!(KindId::of_key(&format!("{}/-/name#section", kind.name())), Some(kind));
        }
        let plurals: BTreeSet<_> = KindId::all().map(|kind| kind.info().plural).collect();
        assert_eq!(plurals.len(), KindId::ALL.len());
        assert_eq!(KindId::of_key("version/active"), None);
    }

    #[test]
    fn console_kind_table_matches_the_registry() {
        let package = std::env::var("CARGO_MANIFEST_DIR").unwrap();
        let source = std::fs::read_to_string(package + "/../../console/src/api/kinds.ts").unwrap();
        let entries = |declaration: &str, open: &str, close: char| -> Vec<String> {
            let (_, rest) = source.split_once(declaration).unwrap();
            let (list, _) = rest.split_once(open).unwrap().1.split_once(close).unwrap();
            let entries = list.split(',').map(|entry| entry.replace(['\'', ' ', '\n'], ""));
            entries.filter(|entry| !entry.is_empty()).collect()
        };
        let plurals = entries("const PLURALS", "{", '}');
        let cluster_wide = entries("const CLUSTER_WIDE", "[", ']');
        assert!(plurals.contains(&"vm:vms".to_owned()));
        for entry in plurals {
            let (name, plural) = entry.split_once(':').unwrap();
            let info = KindId::from_name(name).expect(name).info();
            assert_eq!(plural, info.plural);
            let is_cluster_wide = cluster_wide.iter().any(|listed| listed == name);
            assert_eq!(is_cluster_wide, info.scope == Scope::Cluster, "{name}");
        }
    }
}
