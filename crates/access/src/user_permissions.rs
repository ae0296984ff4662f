//! A user's effective permissions, computed from the grants and roles in one snapshot.

use std::collections::BTreeMap;

use novacron_model::identity::grant::{GRANT_SCOPE_INDEX, GRANTEE_INDEX, GrantSpec};
use novacron_model::tenancy::project;
use novacron_model::{Kind, Organization, Project, Role, UserRef, key};
use novacron_store::{Record, Snapshot, object};
use serde::Deserialize;

use crate::permissions::{Permission, Permissions, Reach};

/// The scope in which a permission is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessScope<'a> {
    System,
    Organization(&'a str),
    /// The full name: `team`, `acme:web`.
    Project(&'a str),
}

impl AccessScope<'_> {
    pub fn reach(self) -> Reach {
        match self {
            Self::System => Reach::System,
            Self::Organization(_) => Reach::Organization,
            Self::Project(_) => Reach::Project,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserPermissions {
    system: Permissions,
    organizations: BTreeMap<String, Permissions>,
    projects: BTreeMap<String, Permissions>,
}

impl UserPermissions {
    /// The permissions of an unrestricted caller.
    pub fn all() -> Self {
        Self { system: Permissions::ALL, ..Self::default() }
    }

    pub fn of(state: &Snapshot, user: &UserRef) -> Self {
        let mut permissions = Self::default();
        for key in state.indexed(GRANTEE_INDEX, &user.uid.to_string(), "") {
            // A grant that this version cannot decode gives no permissions.
            let Some(record) = state.get(key.as_str()) else { continue };
            let Some(Stored { spec }) = read::<Stored>(record) else { continue };

            let scope = scope_of(&spec);
            if scope_exists(state, record, scope) {
                let granted = permissions_of(state, spec.role.as_str(), scope.reach());
                *permissions.entry_mut(scope) |= granted.unwrap_or_default();
            }
        }
        permissions
    }

    /// The permissions in a scope, from all grants.
    pub fn in_scope(&self, scope: AccessScope<'_>) -> Permissions {
        self.system | self.scoped_permissions(scope)
    }

    /// Whether the user may learn that a scope exists: they have a role in it, or can read all
    /// objects of its kind.
    pub fn can_see_scope(&self, scope: AccessScope<'_>) -> bool {
        let kind = match scope {
            AccessScope::System => return true,
            AccessScope::Organization(_) => Organization::KIND,
            AccessScope::Project(_) => Project::KIND,
        };

        let can_read_all = Permission::find(kind, "read").is_some_and(|read| self.system.has(read));
        can_read_all || !self.scoped_permissions(scope).is_none()
    }

    /// The permissions in a scope, excluding system-wide ones.
    fn scoped_permissions(&self, scope: AccessScope<'_>) -> Permissions {
        let organization = |name: &str| self.organizations.get(name).copied().unwrap_or_default();
        match scope {
            AccessScope::System => Permissions::default(),
            AccessScope::Organization(name) => organization(name),
            AccessScope::Project(name) => {
                let own = self.projects.get(name).copied().unwrap_or_default();
                own | organization(project::organization_of(name))
            }
        }
    }

    /// Whether these permissions include all of `other`, in every scope.
    pub fn covers(&self, other: &Self) -> bool {
        let organizations = other.organizations.iter();
        let projects = other.projects.iter();
        self.system.covers(other.system)
            && organizations
                .map(|(name, granted)| (AccessScope::Organization(name), granted))
                .chain(projects.map(|(name, granted)| (AccessScope::Project(name), granted)))
                .all(|(scope, granted)| self.in_scope(scope).covers(*granted))
    }

    /// The permissions of a token that is restricted to a role or a project.
    pub fn restricted_to(
        &self,
        state: &Snapshot,
        role: Option<&str>,
        project: Option<&str>,
    ) -> Self {
        let mut restricted = match project {
            None => self.clone(),
            Some(name) => {
                let granted = self.in_scope(AccessScope::Project(name));
                let limit = Permissions::of_role("admin", Reach::Project).unwrap_or_default();
                Self { projects: [(name.to_owned(), granted & limit)].into(), ..Self::default() }
            }
        };

        let Some(role) = role else { return restricted };
        let limit = |reach| permissions_of(state, role, reach).unwrap_or_default();
        restricted.system = restricted.system & limit(Reach::System);
        restricted
            .organizations
            .values_mut()
            .for_each(|granted| *granted = *granted & limit(Reach::Organization));
        restricted
            .projects
            .values_mut()
            .for_each(|granted| *granted = *granted & limit(Reach::Project));
        restricted
    }

    fn entry_mut(&mut self, scope: AccessScope<'_>) -> &mut Permissions {
        match scope {
            AccessScope::System => &mut self.system,
            AccessScope::Organization(name) => {
                self.organizations.entry(name.to_owned()).or_default()
            }
            AccessScope::Project(name) => self.projects.entry(name.to_owned()).or_default(),
        }
    }
}

/// The permissions of a role that is granted at `reach`. `None`: there is no such role.
pub fn permissions_of(state: &Snapshot, role: &str, reach: Reach) -> Option<Permissions> {
    Permissions::of_role(role, reach).or_else(|| {
        let role = object::get::<Role>(state, None, role).ok()??;
        Some(Permissions::listed(&role.spec.permissions, reach))
    })
}

fn scope_of(grant: &GrantSpec) -> AccessScope<'_> {
    match (&grant.project, &grant.organization) {
        (Some(project), _) => AccessScope::Project(project.as_str()),
        (None, Some(organization)) => AccessScope::Organization(organization.as_str()),
        (None, None) => AccessScope::System,
    }
}

/// Compares uids, because the grant's scope may have been deleted and its name reused.
fn scope_exists(state: &Snapshot, grant: &Record, scope: AccessScope<'_>) -> bool {
    let object_key = match scope {
        AccessScope::System => return true,
        AccessScope::Organization(name) => key::object::<Organization>(None, name),
        AccessScope::Project(name) => key::object::<Project>(None, name),
    };

    let uid = state.get(&object_key).and_then(read::<Head>).map(|head| head.meta.uid);
    let granted_uid =
        grant.index.iter().find(|(name, _)| name == GRANT_SCOPE_INDEX).map(|(_, uid)| uid);
    uid.is_some() && uid.as_ref() == granted_uid
}

#[derive(Deserialize)]
struct Stored {
    spec: GrantSpec,
}

#[derive(Deserialize)]
struct Head {
    meta: Identity,
}

#[derive(Deserialize)]
struct Identity {
    uid: String,
}

fn read<T: for<'a> Deserialize<'a>>(record: &Record) -> Option<T> {
    serde_json::from_str(record.value.get()).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use novacron_model::{Grant, Object};
    use novacron_store::{State, Txn};
    use serde_json::{Value, json};

    use super::*;

    /// A uid that ends in `n`.
    fn uid(n: u8) -> String {
        format!("00000000-0000-7000-8000-0000000000{n:02x}")
    }

    fn put<K: Kind>(txn: &mut Txn, name: &str, n: u8, spec: &Value, rows: &[(&str, String)]) {
        let meta = json!({ "name": name, "uid": uid(n), "generation": 1,
            "created": "2026-01-01T00:00:00Z" });
        let object = json!({ "meta": meta, "spec": spec });
        let object: Object<K> = serde_json::from_value(object).unwrap();
        let rows = rows.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
        object::create(txn, None, &object, rows.collect()).unwrap();
    }

    /// Adds grant `n`, which gives user ana (uid 1) a role in a scope.
    fn grant(txn: &mut Txn, n: u8, role: &str, scope: &Value, scope_uid: &str) {
        let mut spec = json!({ "role": role, "user": { "name": "ana", "uid": uid(1) } });
        for (field, name) in scope.as_object().unwrap() {
            spec[field] = name.clone();
        }
        let rows = [(GRANTEE_INDEX, uid(1)), (GRANT_SCOPE_INDEX, scope_uid.to_owned())];
        put::<Grant>(txn, &uid(n), n, &spec, &rows);
    }

    fn snapshot_with(build: impl FnOnce(&mut Txn)) -> Snapshot {
        let mut txn = Txn::new();
        put::<Project>(&mut txn, "team", 10, &json!({}), &[]);
        put::<Organization>(&mut txn, "acme", 11, &json!({}), &[]);
        put::<Project>(&mut txn, "acme:web", 12, &json!({}), &[]);
        let checks = json!({ "permissions": ["vm:read", "vm:exec", "node:read"] });
        put::<Role>(&mut txn, "checks", 13, &checks, &[]);
        build(&mut txn);
        Snapshot::new(Arc::new(State::default())).after(&txn).unwrap()
    }

    fn ana(state: &Snapshot) -> UserPermissions {
        UserPermissions::of(
            state,
            &serde_json::from_value(json!({ "name": "ana", "uid": uid(1) })).unwrap(),
        )
    }

    fn has_permission(permissions: &UserPermissions, scope: AccessScope<'_>, text: &str) -> bool {
        let (kind, verb) = text.split_once(':').unwrap();
        permissions.in_scope(scope).has(Permission::find(kind, verb).unwrap())
    }

    #[test]
    fn grant_applies_to_its_scope_and_nested_scopes() {
        let permissions = ana(&snapshot_with(|txn| {
            grant(txn, 20, "member", &json!({ "project": "team" }), &uid(10));
            grant(txn, 21, "admin", &json!({ "organization": "acme" }), &uid(11));
        }));
        assert!(has_permission(&permissions, AccessScope::Project("team"), "vm:create"));
        assert!(!has_permission(&permissions, AccessScope::Project("team"), "grant:create"));
        for project in ["acme:web", "acme:later"] {
            assert!(
                has_permission(&permissions, AccessScope::Project(project), "grant:create"),
                "{project}"
            );
        }
        assert!(has_permission(&permissions, AccessScope::Organization("acme"), "project:create"));
        for foreign in [
            AccessScope::System,
            AccessScope::Organization("default"),
            AccessScope::Project("other"),
        ] {
            assert!(permissions.in_scope(foreign).is_none(), "{foreign:?}");
        }
    }

    #[test]
    fn grant_is_ignored_after_its_scope_is_deleted_or_recreated() {
        let permissions = ana(&snapshot_with(|txn| {
            grant(txn, 20, "admin", &json!({ "project": "team" }), &uid(99));
            grant(txn, 21, "admin", &json!({ "project": "gone" }), &uid(98));
        }));
        assert_eq!(permissions, UserPermissions::default());
    }

    #[test]
    fn custom_role_is_limited_by_the_grant_scope() {
        let permissions = ana(&snapshot_with(|txn| {
            grant(txn, 20, "checks", &json!({ "project": "team" }), &uid(10));
            grant(txn, 21, "nothing-such", &json!({}), "system");
        }));
        assert!(has_permission(&permissions, AccessScope::Project("team"), "vm:exec"));
        assert!(!has_permission(&permissions, AccessScope::Project("team"), "vm:start"));
        assert!(!has_permission(&permissions, AccessScope::Project("team"), "node:read"));
        assert!(permissions.in_scope(AccessScope::System).is_none());
    }

    #[test]
    fn permissions_are_compared_and_restricted_per_scope() {
        let state = snapshot_with(|txn| {
            grant(txn, 20, "admin", &json!({ "organization": "acme" }), &uid(11));
            grant(txn, 21, "viewer", &json!({ "project": "team" }), &uid(10));
        });
        let permissions = ana(&state);
        let web = permissions.restricted_to(&state, None, Some("acme:web"));
        let viewer = permissions.restricted_to(&state, Some("viewer"), None);
        let checks = permissions.restricted_to(&state, Some("checks"), Some("acme:web"));
        assert!(has_permission(&web, AccessScope::Project("acme:web"), "vm:create"));
        assert!(web.in_scope(AccessScope::Organization("acme")).is_none());
        assert!(has_permission(&viewer, AccessScope::Project("acme:web"), "vm:read"));
        assert!(!has_permission(&viewer, AccessScope::Project("acme:web"), "vm:create"));
        assert!(has_permission(&checks, AccessScope::Project("acme:web"), "vm:exec"));
        for subset in [&web, &viewer, &checks] {
            assert!(
                permissions.covers(subset)
                    && !subset.covers(&permissions)
                    && UserPermissions::all().covers(subset)
            );
        }
        let viewer = UserPermissions::all().restricted_to(&state, Some("viewer"), None);
        assert!(has_permission(&viewer, AccessScope::Project("team"), "vm:read"));
    }
}
