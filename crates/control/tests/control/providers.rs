//! SSO sign-in: races with other requests, and token expiry.

use novacron_control::Resource;
use novacron_control::identity::provider::sign_in::{Profile, complete_sign_in};
use novacron_control::identity::token;
use novacron_model::{Grant, Project, Provider, Quota, Token, User};
use novacron_store::Txn;
use serde_json::json;

use super::fixture::{World, error_text};

fn with_provider() -> World {
    let mut world = World::single();
    world.create::<Project>("team", json!({})).unwrap();
    let roles = json!([{"group": "ops", "role": "member", "project": "team"}]);
    let spec = json!({"issuer": "https://example.org", "client": {"id": "c"}, "roles": roles});
    world.create::<Provider>("sso", spec).unwrap();
    world
}

fn sign_in(world: &mut World, login: &str) -> Txn {
    let provider = world.get::<Provider>("sso");
    let profile = Profile {
        subject: "1".into(),
        login: login.into(),
        groups: vec!["ops".into()],
        ..Profile::default()
    };
    world.admit(|request| Ok(complete_sign_in(request, &provider, &profile, None)?.0)).unwrap().txn
}

#[test]
fn concurrent_first_sign_ins_create_one_user() {
    let mut world = with_provider();
    let (one, other) = (sign_in(&mut world, "Root@example.org"), sign_in(&mut world, "ana"));
    world.commit(&one).unwrap();
    assert!(world.commit(&other).is_err());
    let again = sign_in(&mut world, "ana");
    world.commit(&again).unwrap();
    assert_eq!(world.list::<User>(), [world.get("root-2")]);
    assert_eq!(world.list::<Grant>().len(), 1);
}

#[test]
fn removing_a_role_mapping_conflicts_with_a_concurrent_sign_in() {
    let mut world = with_provider();
    let old = world.get::<Provider>("sso");
    let mut new = old.clone();
    new.spec.roles.clear();
    let revoke_txn = world.admit(|request| Provider::update(request, &old, new)).unwrap().txn;
    let sign_in_txn = sign_in(&mut world, "ana");
    for [first, second] in [[&revoke_txn, &sign_in_txn], [&sign_in_txn, &revoke_txn]] {
        let mut world = world.fork();
        world.commit(first).unwrap();
        assert!(world.commit(second).is_err());
    }
}

#[test]
fn mapped_project_cannot_be_deleted_and_ignores_its_grant_quota() {
    let mut world = with_provider();
    assert!(error_text(world.delete::<Project>("team", false)).contains(r#"provider "sso""#));
    world.create::<Quota>("project.team", json!({"hard": {"grants": 0}})).unwrap();
    let sign_in_txn = sign_in(&mut world, "ana");
    world.commit(&sign_in_txn).unwrap();
}

#[test]
fn tokens_are_invalid_a_month_after_the_last_sso_sign_in() {
    let mut world = with_provider();
    let sign_in_txn = sign_in(&mut world, "ana");
    world.commit(&sign_in_txn).unwrap();
    let mut endless = world.list::<Token>().remove(0);
    endless.spec.expires = None;
    for (days, is_valid) in [(29, true), (1, false)] {
        world.advance_clock(days * 24 * 3600);
        assert_eq!(token::is_valid(&world.snapshot(), world.now, &endless), is_valid);
    }
}
