//! How permissions combine, which scopes they reveal, and how a token's restrictions limit them.

#![expect(clippy::unwrap_used, reason = "an unknown role or permission fails the test")]

use std::sync::Arc;

use novacron_access::{AccessScope, Permission, Permissions, Reach, UserPermissions};
use novacron_store::{Snapshot, State};

const TEAM: AccessScope<'static> = AccessScope::Project("team");

fn restrict(user: &UserPermissions, role: Option<&str>, project: Option<&str>) -> UserPermissions {
    user.restricted_to(&Snapshot::new(Arc::new(State::default())), role, project)
}

/// A user whose only role is in the project `team`.
fn team_user(role: &str) -> UserPermissions {
    restrict(&UserPermissions::all(), Some(role), Some("team"))
}

fn project_role(role: &str) -> Permissions {
    Permissions::of_role(role, Reach::Project).unwrap()
}

fn prerequisites(kind: &str, verb: &str) -> Vec<String> {
    let permission = Permission::find(kind, verb).unwrap();
    permission.prerequisites().map(|required| required.to_string()).collect()
}

#[test]
fn overlapping_roles_keep_the_permissions_that_they_share() {
    assert_eq!(project_role("member") | project_role("viewer"), project_role("member"));
}

#[test]
fn a_prerequisite_applies_only_to_its_own_kind_and_verb() {
    assert_eq!(prerequisites("scaling-group", "create"), ["vm:create"]);
    assert_eq!(prerequisites("scaling-group", "update"), ["vm:create", "vm:delete"]);

    assert!(prerequisites("scaling-group", "read").is_empty());
    assert!(prerequisites("volume", "create").is_empty());
}

#[test]
fn a_role_in_a_project_reveals_no_other_tenant() {
    let user = team_user("viewer");

    assert!(user.can_see_scope(TEAM));
    assert!(!user.can_see_scope(AccessScope::Project("other")));
    assert!(!user.can_see_scope(AccessScope::Organization("acme")));
}

#[test]
fn a_system_viewer_sees_every_project_and_organization() {
    let user = restrict(&UserPermissions::all(), Some("viewer"), None);

    assert!(user.can_see_scope(TEAM));
    assert!(user.can_see_scope(AccessScope::Organization("acme")));
}

#[test]
fn a_project_token_has_at_most_the_permissions_of_a_project_admin() {
    let token = restrict(&UserPermissions::all(), None, Some("team"));

    assert_eq!(token.in_scope(TEAM), project_role("admin"));
    assert!(token.in_scope(AccessScope::System).is_none());
}

#[test]
fn a_project_token_has_no_permission_that_its_user_lacks() {
    let user = team_user("viewer");

    let own = restrict(&user, None, Some("team"));
    assert_eq!(own.in_scope(TEAM), project_role("viewer"));

    let foreign = restrict(&user, None, Some("other"));
    assert!(foreign.in_scope(AccessScope::Project("other")).is_none());
}

#[test]
fn a_token_has_the_lesser_of_its_own_role_and_that_of_its_user() {
    for (user_role, token_role) in [("admin", "viewer"), ("viewer", "admin")] {
        let token = restrict(&team_user(user_role), Some(token_role), None);
        assert_eq!(token.in_scope(TEAM), project_role("viewer"), "user is {user_role}");
    }
}

#[test]
fn a_token_with_an_unknown_role_has_no_permissions() {
    let token = restrict(&team_user("admin"), Some("deleted"), None);
    assert!(token.in_scope(TEAM).is_none());
}
