//! Sign-ins by a provider, beside whatever else happens at that moment or long after.

use novacron_control::Resource;
use novacron_control::identity::provider::sign_in::{Profile, complete_sign_in};
use novacron_control::identity::token;
use novacron_model::{Grant, Project, Provider, Quota, Token, User};
use novacron_store::Txn;
use serde_json::json;

use super::fixture::{World, says};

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
fn two_first_sign_ins_make_one_user() {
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
fn a_role_that_is_taken_from_a_group_misses_nobody_who_comes_in_meanwhile() {
    let mut world = with_provider();
    let old = world.get::<Provider>("sso");
    let mut new = old.clone();
    new.spec.roles.clear();
    let taken = world.admit(|request| Provider::update(request, &old, new)).unwrap().txn;
    let comes = sign_in(&mut world, "ana");
    for [first, second] in [[&taken, &comes], [&comes, &taken]] {
        let mut world = world.fork();
        world.commit(first).unwrap();
        assert!(world.commit(second).is_err());
    }
}

#[test]
fn a_project_that_a_group_has_a_role_in_stays_and_lets_it_in() {
    let mut world = with_provider();
    assert!(says(world.delete::<Project>("team", false)).contains(r#"provider "sso""#));
    world.create::<Quota>("project.team", json!({"hard": {"grants": 0}})).unwrap();
    let comes = sign_in(&mut world, "ana");
    world.commit(&comes).unwrap();
}

#[test]
fn tokens_rest_once_the_provider_has_not_vouched_for_a_month() {
    let mut world = with_provider();
    let comes = sign_in(&mut world, "ana");
    world.commit(&comes).unwrap();
    let mut endless = world.list::<Token>().remove(0);
    endless.spec.expires = None;
    for (days, lets_in) in [(29, true), (1, false)] {
        world.pass(days * 24 * 3600);
        assert_eq!(token::is_valid(&world.at(), world.now, &endless), lets_in);
    }
}
