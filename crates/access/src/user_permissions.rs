//! The rights of a user, as grants and roles of one snapshot give them.

use std::collections::BTreeMap;

use novacron_model::identity::grant::{GRANT_SCOPE_INDEX, GRANTEE_INDEX, GrantSpec};
use novacron_model::tenancy::project;
use novacron_model::{Kind, Organization, Project, Role, UserRef, key};
use novacron_store::{Record, Snapshot, object};
use serde::Deserialize;

use crate::permissions::{Permission, Permissions, Reach};

/// Where something is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessScope<'a> {
    System,
    Organization(&'a str),
    /// As it is written: `team`, `acme:web`.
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
    /// Of somebody whom nothing limits.
    pub fn all() -> Self {
        Self { system: Permissions::ALL, ..Self::default() }
    }

    pub fn of(at: &Snapshot, user: &UserRef) -> Self {
        let mut rights = Self::default();
        for key in at.indexed(GRANTEE_INDEX, &user.uid.to_string(), "") {
            // One that this version cannot read gives nothing.
            let Some(record) = at.get(key.as_str()) else { continue };
            let Some(Stored { spec }) = read::<Stored>(record) else { continue };
            let place = scope_of(&spec);
            if is_still_there(at, record, place) {
                let given = permissions_of(at, spec.role.as_str(), place.reach());
                *rights.slot(place) |= given.unwrap_or_default();
            }
        }
        rights
    }

    /// What may be done in a place, by whichever grant.
    pub fn at(&self, place: AccessScope<'_>) -> Permissions {
        self.system | self.within(place)
    }

    /// Whether somebody learns that a place is there: he has a role in it, or may see all of its kind.
    pub fn know(&self, place: AccessScope<'_>) -> bool {
        let kind = match place {
            AccessScope::System => return true,
            AccessScope::Organization(_) => Organization::KIND,
            AccessScope::Project(_) => Project::KIND,
        };
        let all = Permission::find(kind, "read").is_some_and(|read| self.system.has(read));
        all || !self.within(place).is_none()
    }

    /// Without what he may do everywhere.
    fn within(&self, place: AccessScope<'_>) -> Permissions {
        let organization = |name: &str| self.organizations.get(name).copied().unwrap_or_default();
        match place {
            AccessScope::System => Permissions::default(),
            AccessScope::Organization(name) => organization(name),
            AccessScope::Project(name) => {
                let own = self.projects.get(name).copied().unwrap_or_default();
                own | organization(project::organization_of(name))
            }
        }
    }

    /// Whether somebody with these rights may do all that one with others may.
    pub fn cover(&self, other: &Self) -> bool {
        let organizations = other.organizations.iter();
        let projects = other.projects.iter();
        self.system.covers(other.system)
            && organizations
                .map(|(name, held)| (AccessScope::Organization(name), held))
                .chain(projects.map(|(name, held)| (AccessScope::Project(name), held)))
                .all(|(place, held)| self.at(place).covers(*held))
    }

    /// What is left for a token that has fewer rights than its user: those of a role, or of one project.
    pub fn narrowed(&self, at: &Snapshot, role: Option<&str>, project: Option<&str>) -> Self {
        let mut left = match project {
            None => self.clone(),
            Some(name) => {
                let held = self.at(AccessScope::Project(name));
                let most = Permissions::of_role("admin", Reach::Project).unwrap_or_default();
                Self { projects: [(name.to_owned(), held & most)].into(), ..Self::default() }
            }
        };
        let Some(role) = role else { return left };
        let most = |reach| permissions_of(at, role, reach).unwrap_or_default();
        left.system = left.system & most(Reach::System);
        left.organizations.values_mut().for_each(|it| *it = *it & most(Reach::Organization));
        left.projects.values_mut().for_each(|it| *it = *it & most(Reach::Project));
        left
    }

    fn slot(&mut self, place: AccessScope<'_>) -> &mut Permissions {
        match place {
            AccessScope::System => &mut self.system,
            AccessScope::Organization(name) => {
                self.organizations.entry(name.to_owned()).or_default()
            }
            AccessScope::Project(name) => self.projects.entry(name.to_owned()).or_default(),
        }
    }
}

/// What a role permits where it is granted that far. `None`: there is no such role.
pub fn permissions_of(at: &Snapshot, role: &str, reach: Reach) -> Option<Permissions> {
    Permissions::of_role(role, reach).or_else(|| {
        let role = object::get::<Role>(at, None, role).ok()??;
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

/// Another place may have the name of the one that the grant was made for.
fn is_still_there(at: &Snapshot, grant: &Record, place: AccessScope<'_>) -> bool {
    let family = match place {
        AccessScope::System => return true,
        AccessScope::Organization(name) => key::object::<Organization>(None, name),
        AccessScope::Project(name) => key::object::<Project>(None, name),
    };
    let uid = at.get(&family).and_then(read::<Head>).map(|head| head.meta.uid);
    let meant = grant.index.iter().find(|(name, _)| name == GRANT_SCOPE_INDEX).map(|(_, uid)| uid);
    uid.is_some() && uid.as_ref() == meant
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

    /// Uids are the numbers that stand behind `n`.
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

    /// Ana, who is number 1, has a role in a place, given by grant `n`.
    fn grant(txn: &mut Txn, n: u8, role: &str, place: &Value, on: &str) {
        let mut spec = json!({ "role": role, "user": { "name": "ana", "uid": uid(1) } });
        for (field, name) in place.as_object().unwrap() {
            spec[field] = name.clone();
        }
        let rows = [(GRANTEE_INDEX, uid(1)), (GRANT_SCOPE_INDEX, on.to_owned())];
        put::<Grant>(txn, &uid(n), n, &spec, &rows);
    }

    fn world(build: impl FnOnce(&mut Txn)) -> Snapshot {
        let mut txn = Txn::new();
        put::<Project>(&mut txn, "team", 10, &json!({}), &[]);
        put::<Organization>(&mut txn, "acme", 11, &json!({}), &[]);
        put::<Project>(&mut txn, "acme:web", 12, &json!({}), &[]);
        let checks = json!({ "permissions": ["vm:read", "vm:exec", "node:read"] });
        put::<Role>(&mut txn, "checks", 13, &checks, &[]);
        build(&mut txn);
        Snapshot::new(Arc::new(State::default())).after(&txn).unwrap()
    }

    fn ana(at: &Snapshot) -> UserPermissions {
        UserPermissions::of(
            at,
            &serde_json::from_value(json!({ "name": "ana", "uid": uid(1) })).unwrap(),
        )
    }

    fn may(rights: &UserPermissions, place: AccessScope<'_>, text: &str) -> bool {
        let (kind, verb) = text.split_once(':').unwrap();
        rights.at(place).has(Permission::find(kind, verb).unwrap())
    }

    #[test]
    fn a_grant_counts_in_its_place_and_in_what_lies_there() {
        let rights = ana(&world(|txn| {
            grant(txn, 20, "member", &json!({ "project": "team" }), &uid(10));
            grant(txn, 21, "admin", &json!({ "organization": "acme" }), &uid(11));
        }));
        assert!(may(&rights, AccessScope::Project("team"), "vm:create"));
        assert!(!may(&rights, AccessScope::Project("team"), "grant:create"));
        for project in ["acme:web", "acme:later"] {
            assert!(may(&rights, AccessScope::Project(project), "grant:create"), "{project}");
        }
        assert!(may(&rights, AccessScope::Organization("acme"), "project:create"));
        for foreign in [
            AccessScope::System,
            AccessScope::Organization("default"),
            AccessScope::Project("other"),
        ] {
            assert!(rights.at(foreign).is_none(), "{foreign:?}");
        }
    }

    #[test]
    fn a_grant_dies_with_the_place_that_it_was_made_for() {
        let rights = ana(&world(|txn| {
            grant(txn, 20, "admin", &json!({ "project": "team" }), &uid(99));
            grant(txn, 21, "admin", &json!({ "project": "gone" }), &uid(98));
        }));
        assert_eq!(rights, UserPermissions::default());
    }

    #[test]
    fn a_role_of_ones_own_gives_what_it_lists_as_far_as_the_place_allows() {
        let rights = ana(&world(|txn| {
            grant(txn, 20, "checks", &json!({ "project": "team" }), &uid(10));
            grant(txn, 21, "nothing-such", &json!({}), "system");
        }));
        assert!(may(&rights, AccessScope::Project("team"), "vm:exec"));
        assert!(!may(&rights, AccessScope::Project("team"), "vm:start"));
        assert!(!may(&rights, AccessScope::Project("team"), "node:read"));
        assert!(rights.at(AccessScope::System).is_none());
    }

    #[test]
    fn rights_are_compared_and_narrowed_place_by_place() {
        let at = world(|txn| {
            grant(txn, 20, "admin", &json!({ "organization": "acme" }), &uid(11));
            grant(txn, 21, "viewer", &json!({ "project": "team" }), &uid(10));
        });
        let rights = ana(&at);
        let web = rights.narrowed(&at, None, Some("acme:web"));
        let looks = rights.narrowed(&at, Some("viewer"), None);
        let checks = rights.narrowed(&at, Some("checks"), Some("acme:web"));
        assert!(may(&web, AccessScope::Project("acme:web"), "vm:create"));
        assert!(web.at(AccessScope::Organization("acme")).is_none());
        assert!(may(&looks, AccessScope::Project("acme:web"), "vm:read"));
        assert!(!may(&looks, AccessScope::Project("acme:web"), "vm:create"));
        assert!(may(&checks, AccessScope::Project("acme:web"), "vm:exec"));
        for less in [&web, &looks, &checks] {
            assert!(
                rights.cover(less) && !less.cover(&rights) && UserPermissions::all().cover(less)
            );
        }
        let looks = UserPermissions::all().narrowed(&at, Some("viewer"), None);
        assert!(may(&looks, AccessScope::Project("team"), "vm:read"));
    }
}
