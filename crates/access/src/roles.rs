//! The built-in roles: which permissions each has when it is granted at each scope.

use novacron_model::identity::permission::{Area, Permitted};

use crate::Reach;

/// Whether a built-in role that is granted at `reach` allows `verb` on a kind.
pub(crate) fn allows(role: &str, reach: Reach, kind: &Permitted, verb: &str) -> bool {
    role_allows(role, kind, verb) && scope_allows(reach, kind, verb)
}

fn role_allows(role: &str, kind: &Permitted, verb: &str) -> bool {
    // Every role can read whatever its scope contains.
    if verb == "read" {
        return true;
    }
    match (role, kind.area) {
        ("admin", _) | ("operator" | "member", Area::Workloads) => true,
        // Operators run the cluster, but cannot admit nodes or obtain its secrets.
        ("operator", Area::Infrastructure) => {
            kind.kind != "join-token" && !matches!(verb, "backup" | "rotate-key")
        }
        ("operator", Area::Tenancy) => (kind.kind, verb) == ("project", "update"),
        _ => false,
    }
}

/// The upper bound for every role at a scope, custom roles included.
fn scope_allows(reach: Reach, kind: &Permitted, verb: &str) -> bool {
    let creates_or_deletes = matches!(verb, "create" | "delete");
    match (reach, kind.area, kind.kind) {
        (Reach::System, ..) => true,
        // These are shared by all tenants.
        (_, Area::Infrastructure, _) | (_, _, "token" | "provider") => false,
        // These verbs reach beyond a project: to other nodes, host bridges and the nodes' network.
        (_, Area::Workloads, _) => !matches!(verb, "migrate" | "bridge" | "fetch"),
        (_, _, "grant") => true,
        (Reach::Organization, _, "organization") | (Reach::Project, _, "project") => {
            !creates_or_deletes
        }
        (_, _, "role") | (Reach::Project, ..) => verb == "read",
        (Reach::Organization, ..) => true,
    }
}
