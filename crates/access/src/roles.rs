//! The built-in roles: which permissions each has when it is granted at each scope.

use novacron_model::kind::{Area, Rbac};

use crate::Reach;

/// Whether a built-in role that is granted at `reach` allows `verb` on a kind.
pub(crate) fn allows(role: &str, reach: Reach, kind: &str, verb: &str, rbac: &Rbac) -> bool {
    role_allows(role, kind, verb, rbac) && scope_allows(reach, kind, verb, rbac)
}

fn role_allows(role: &str, kind: &str, verb: &str, rbac: &Rbac) -> bool {
    if rbac.admin_only.contains(&verb) {
        return role == "admin";
    }

    // Every role can read whatever its scope contains.
    if verb == "read" {
        return true;
    }

    match (role, rbac.area) {
        ("admin", _)
        | ("operator" | "member", Area::Workloads)
        | ("operator", Area::Infrastructure) => true,
        ("operator", Area::Tenancy) => (kind, verb) == ("project", "update"),
        _ => false,
    }
}

/// The upper bound for every role at a scope, custom roles included.
fn scope_allows(reach: Reach, kind: &str, verb: &str, rbac: &Rbac) -> bool {
    if rbac.system_only.contains(&verb) {
        return reach == Reach::System;
    }

    let creates_or_deletes = matches!(verb, "create" | "delete");
    match (reach, rbac.area, kind) {
        (Reach::System, ..) | (_, Area::Workloads, _) | (_, Area::Tenancy, "grant") => true,
        // These are shared by all tenants.
        (_, Area::Infrastructure, _) => false,
        (Reach::Organization, _, "organization") | (Reach::Project, _, "project") => {
            !creates_or_deletes
        }
        (_, _, "role") | (Reach::Project, ..) => verb == "read",
        (Reach::Organization, ..) => true,
    }
}
