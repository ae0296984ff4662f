//! What can be permitted: verbs on kinds. The build of `novacron-access` reads this file, too, so it uses no other.

/// A kind and what may be done with it.
pub struct Permitted {
    pub kind: &'static str,
    /// What policies call it together with its likes.
    pub area: &'static str,
    pub verbs: &'static [&'static str],
}

/// What lies in projects.
const WORK: &str = "work";
/// Who is there, and where.
const TENANCY: &str = "tenancy";
/// What all tenants stand on.
const MACHINES: &str = "machines";

const KEPT: &[&str] = &["read", "create", "update", "delete"];

/// Everything that there is to be permitted. New kinds and verbs come in at any place: nothing that is stored
/// counts them.
pub const ALL: [Permitted; 23] = [
    permitted("vm", WORK, VM),
    permitted("volume", WORK, &["read", "create", "update", "delete", "export"]),
    // `fetch`: have a node get it from a URL.
    permitted("image", WORK, &["read", "create", "update", "delete", "fetch"]),
    // `bridge`: on a bridge of the nodes.
    permitted("network", WORK, &["read", "create", "update", "delete", "bridge"]),
    permitted("snapshot", WORK, KEPT),
    permitted("group", WORK, KEPT),
    permitted("task", WORK, &["read", "delete", "cancel"]),
    permitted("event", WORK, &["read"]),
    permitted("history", TENANCY, &["read"]),
    permitted("organization", TENANCY, KEPT),
    permitted("project", TENANCY, KEPT),
    permitted("user", TENANCY, USER),
    permitted("role", TENANCY, KEPT),
    permitted("grant", TENANCY, &["read", "create", "delete"]),
    permitted("token", TENANCY, KEPT),
    permitted("provider", TENANCY, KEPT),
    permitted("node", MACHINES, NODE),
    permitted("member", MACHINES, &["read", "update", "delete", "promote", "demote"]),
    permitted("join-token", MACHINES, &["read", "create", "delete"]),
    permitted("pool", MACHINES, KEPT),
    permitted("quota", MACHINES, KEPT),
    permitted("cluster", MACHINES, &["read", "balance", "activate"]),
    permitted("system", MACHINES, &["backup", "rotate-key", "metrics"]),
];

const VM: &[&str] = &[
    "read", "create", "update", "delete", "start", "stop", "restart", "reset", "pause", "resume",
    "revert", "restore", "clone", "migrate", "attach", "detach", "exec", "files", "console",
    "export",
];
const USER: &[&str] = &["read", "create", "update", "delete", "reset-password", "unlock"];
const NODE: &[&str] =
    &["read", "update", "stop-guests", "start-guests", "drain", "restore", "fence"];

/// Roles that are always there, and are what `policy.cedar` says.
pub const ROLES: [&str; 4] = ["admin", "operator", "member", "viewer"];

/// How far a grant can reach: the whole system, an organization, a project.
pub const REACHES: [&str; 3] = ["system", "organization", "project"];

const fn permitted(
    kind: &'static str,
    area: &'static str,
    verbs: &'static [&'static str],
) -> Permitted {
    Permitted { kind, area, verbs }
}

/// Every permission as (kind, verb), always in the same order.
pub fn each() -> impl Iterator<Item = (&'static str, &'static str)> {
    ALL.iter().flat_map(|each| each.verbs.iter().map(|verb| (each.kind, *verb)))
}

/// Whether a text such as `vm:start`, `vm:*` or `*:read` means a permission.
pub fn means(text: &str, kind: &str, verb: &str) -> bool {
    let is = |part: &str, word: &str| part == "*" || part == word;
    text.split_once(':').is_some_and(|(of, what)| is(of, kind) && is(what, verb))
}
