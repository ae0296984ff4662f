//! The RBAC permissions that exist: verbs on resource kinds.

/// A resource kind and its verbs.
pub struct Permitted {
    pub kind: &'static str,
    pub area: Area,
    pub verbs: &'static [&'static str],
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

const CRUD: &[&str] = &["read", "create", "update", "delete"];

/// All permissions. Their order is not stored anywhere, so entries can be inserted freely.
pub const ALL: [Permitted; 23] = [
    permitted("vm", Area::Workloads, VM),
    permitted("volume", Area::Workloads, &["read", "create", "update", "delete", "export"]),
    // `fetch`: make a node download it from a URL.
    permitted("image", Area::Workloads, &["read", "create", "update", "delete", "fetch"]),
    // `bridge`: attach it to a host bridge.
    permitted("network", Area::Workloads, &["read", "create", "update", "delete", "bridge"]),
    permitted("snapshot", Area::Workloads, CRUD),
    permitted("group", Area::Workloads, CRUD),
    permitted("task", Area::Workloads, &["read", "delete", "cancel"]),
    permitted("event", Area::Workloads, &["read"]),
    permitted("history", Area::Tenancy, &["read"]),
    permitted("organization", Area::Tenancy, CRUD),
    permitted("project", Area::Tenancy, CRUD),
    permitted("user", Area::Tenancy, USER),
    permitted("role", Area::Tenancy, CRUD),
    permitted("grant", Area::Tenancy, &["read", "create", "delete"]),
    permitted("token", Area::Tenancy, CRUD),
    permitted("provider", Area::Tenancy, CRUD),
    permitted("node", Area::Infrastructure, NODE),
    permitted("member", Area::Infrastructure, &["read", "update", "delete", "promote", "demote"]),
    permitted("join-token", Area::Infrastructure, &["read", "create", "delete"]),
    permitted("pool", Area::Infrastructure, CRUD),
    permitted("quota", Area::Infrastructure, CRUD),
    permitted("cluster", Area::Infrastructure, &["read", "balance", "activate"]),
    permitted("system", Area::Infrastructure, &["backup", "rotate-key", "metrics"]),
];

const VM: &[&str] = &[
    "read", "create", "update", "delete", "start", "stop", "restart", "reset", "pause", "resume",
    "revert", "restore", "clone", "migrate", "attach", "detach", "exec", "files", "console",
    "export",
];
const USER: &[&str] = &["read", "create", "update", "delete", "reset-password", "unlock"];
const NODE: &[&str] =
    &["read", "update", "stop-guests", "start-guests", "drain", "restore", "fence"];

/// The built-in roles, from most to least privileged.
pub const ROLES: [&str; 4] = ["admin", "operator", "member", "viewer"];

/// The number of permissions.
pub const COUNT: usize = {
    let (mut count, mut index) = (0, 0);
    while index < ALL.len() {
        count += ALL[index].verbs.len();
        index += 1;
    }
    count
};

const fn permitted(kind: &'static str, area: Area, verbs: &'static [&'static str]) -> Permitted {
    Permitted { kind, area, verbs }
}

/// Every permission as (kind, verb), always in the same order.
pub fn each() -> impl Iterator<Item = (&'static str, &'static str)> {
    ALL.iter().flat_map(|each| each.verbs.iter().map(|verb| (each.kind, *verb)))
}

/// Whether a text such as `vm:start`, `vm:*` or `*:read` matches a permission.
pub fn means(text: &str, kind: &str, verb: &str) -> bool {
    let is = |part: &str, word: &str| part == "*" || part == word;
    text.split_once(':').is_some_and(|(of, what)| is(of, kind) && is(what, verb))
}
