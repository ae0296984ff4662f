//! What an operation requires of its caller.

use axum::http::Method;
use novacron_access::Permission;
use novacron_model::Scope;
use novacron_model::kind::Visibility;

use crate::operation::registry;
use crate::route_table::Row;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requirement {
    /// Authentication only. Visibility and changes are then checked per object.
    Authenticated,
    /// A permission in the named project, or system-wide if no project is named.
    InProject(Permission),
    System(Permission),
}

impl Requirement {
    /// The same permission, required only in a project.
    pub(crate) fn in_project(self) -> Self {
        match self {
            Self::System(permission) => Self::InProject(permission),
            Self::Authenticated | Self::InProject(_) => self,
        }
    }
}

/// A requirement as an operation declares it. Permissions are written `KIND:VERB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// No credential is needed.
    Public,
    Authenticated,
    InProject(&'static str),
    System(&'static str),
    /// What [`of_kind`] returns.
    OfKind(Option<Requirement>),
}

impl Access {
    /// `None` if the permission does not exist.
    pub(crate) fn requirement(self) -> Option<Requirement> {
        let find = |text: &str| {
            let (kind, verb) = text.split_once(':')?;
            Permission::find(kind, verb)
        };
        match self {
            Self::Public | Self::Authenticated => Some(Requirement::Authenticated),
            Self::InProject(permission) => find(permission).map(Requirement::InProject),
            Self::System(permission) => find(permission).map(Requirement::System),
            Self::OfKind(requirement) => requirement,
        }
    }
}

/// Catch-all routes, which return 404 to every caller.
pub(crate) const CATCH_ALL_ROUTES: [&str; 2] = ["/v1", "/v1/{*rest}"];

/// `None` denies the route to all restricted callers.
pub fn of_route(method: &Method, route: &str) -> Option<Requirement> {
    match registry::by_route(method, route) {
        Some(operation) => operation.requirement,
        None => CATCH_ALL_ROUTES.contains(&route).then_some(Requirement::Authenticated),
    }
}

/// The requirement of a root field of a query, mutation or subscription.
pub fn of_field(field: &str) -> Option<Requirement> {
    registry::by_field(field)?.requirement
}

/// The requirement of a verb on a kind from the route table.
pub(crate) fn of_kind(row: &Row, verb: &str) -> Option<Requirement> {
    let permission = Permission::find(row.kind, verb)?;
    Some(match (row.scope, row.id.descriptor().visibility) {
        (Scope::Project, _) => Requirement::InProject(permission),
        (Scope::Cluster, Visibility::PerObject(_)) => Requirement::Authenticated,
        (Scope::Cluster, Visibility::Everyone) if verb == "read" => Requirement::Authenticated,
        (
            Scope::Cluster,
            Visibility::Everyone
            | Visibility::ByPermission
            | Visibility::ByTarget
            | Visibility::ByAlertScope,
        ) => Requirement::System(permission),
    })
}
