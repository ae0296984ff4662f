//! Tokens, sessions, events and the counter audit.

use expect_test::expect;
use novacron_control::identity::session::{self, Renewal};
use novacron_control::identity::token;
use novacron_control::{Request, audit};
use novacron_model::identity::token::{TokenPurpose, TokenSpec};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::{Seconds, Token, Vm};
use novacron_store::{CounterAdd, Txn};
use serde_json::json;

use super::fixture::{World, error_text};

fn draft(name: &str, purpose: TokenPurpose, expires: Option<novacron_model::Time>) -> Draft<Token> {
    let meta = DraftMeta { name: name.into(), ..DraftMeta::default() };
    Draft { meta, spec: TokenSpec { purpose, expires, ..TokenSpec::default() } }
}

#[test]
fn sign_in_code_is_exchanged_once() {
    let mut world = World::single();
    let soon = world.now.plus(Seconds(300));
    let code = draft("link", TokenPurpose::SignIn, Some(soon));
    world.submit(|request| token::issue(request, code, "c0de")).unwrap();
    let mut names = Vec::new();
    let mut exchange = |request: &mut Request<'_>| {
        let (admitted, name) = session::exchange_code(request, "c0de", None)?;
        names.push(name);
        Ok(admitted)
    };
    let one = world.admit(&mut exchange).unwrap();
    let two = world.admit(&mut exchange).unwrap();
    world.commit(&one.txn).unwrap();
    assert!(world.commit(&two.txn).is_err());
    let again = world.submit(&mut exchange);
    expect![[r#"unauthenticated the sign-in link is used up, expired or wrong; run `novacron web` for a new one"#]]
        .assert_eq(&error_text(again));
    assert_eq!(world.get::<Token>(&names[0]).spec.purpose, TokenPurpose::Session);
    assert!(world.find::<Token>(&names[1]).is_none());
    assert!(token::find(&world.snapshot(), world.now, "c0de").is_none());
}

#[test]
fn an_api_token_is_no_sign_in_code() {
    let mut world = World::single();
    world
        .submit(|request| token::issue(request, draft("ci", TokenPurpose::Api, None), "aa"))
        .unwrap();
    assert!(world.submit(|request| Ok(session::exchange_code(request, "aa", None)?.0)).is_err());
    assert!(token::find(&world.snapshot(), world.now, "aa").is_some());
}

#[test]
fn expired_token_is_invalid_and_deleted() {
    let mut world = World::single();
    let soon = world.now.plus(Seconds(300));
    world
        .submit(|request| token::issue(request, draft("t", TokenPurpose::Api, Some(soon)), "aa"))
        .unwrap();
    world.run_planners();
    assert!(token::find(&world.snapshot(), world.now, "aa").is_some());
    world.advance_clock(300);
    assert!(token::find(&world.snapshot(), world.now, "aa").is_none());
    world.run_planners();
    assert!(world.find::<Token>("t").is_none());
    let past = Some(world.now);
    let refused =
        world.submit(|request| token::issue(request, draft("t", TokenPurpose::Api, past), "aa"));
    expect![[r#"invalid spec.expires: the expiry time is in the past"#]]
        .assert_eq(&error_text(refused));
}

#[test]
fn previous_refresh_token_is_valid_only_briefly() {
    let mut world = World::single();
    let soon = world.now.plus(Seconds(300));
    let code = draft("link", TokenPurpose::SignIn, Some(soon));
    world.submit(|request| token::issue(request, code, "c0de")).unwrap();
    let mut name = String::new();
    let exchange = |request: &mut Request<'_>| {
        let (admitted, session) = session::exchange_code(request, "c0de", None)?;
        name = session;
        Ok(admitted)
    };
    world.submit(exchange).unwrap();
    let renew = |world: &mut World, number| {
        let mut renewal = None;
        let done = world.submit(|request| {
            let (admitted, next) = session::renew(request, &name, number)?;
            renewal = Some(next);
            Ok(admitted)
        });
        done.ok().and(renewal)
    };
    assert_eq!(renew(&mut world, 0), Some(Renewal::Next(1)));
    world.advance_clock(29);
    assert_eq!(renew(&mut world, 0), Some(Renewal::Next(1)));
    world.advance_clock(1);
    assert_eq!(renew(&mut world, 0), Some(Renewal::Stolen));
    assert!(world.find::<Token>(&name).is_none());
    assert_eq!(renew(&mut world, 1), None);
}

#[test]
fn every_action_records_an_event_with_its_actor() {
    let mut world = World::single();
    world.create::<Vm>("web", json!({"nics": []})).unwrap();
    world.run();
    world.set::<Vm>("web", &json!({"cpus": 1})).unwrap();
    world.vm_action("web", novacron_control::compute::vm::start).unwrap();
    world.run();
    world.delete::<Vm>("web", true).unwrap();
    world.run();
    expect![[r#"
        node n1 node.joined: node "n1" joined
        ana vm.created: VM "web" was created
        ana vm.updated: VM "web" was changed
        ana vm.start: start of VM "web" was requested
        ana vm.deleting: deletion of VM "web" was requested
        control vm.deleted: VM "web" is gone
    "#]]
    .assert_eq(&world.events());
}

#[test]
fn the_audit_reports_counters_that_differ() {
    let mut world = World::single();
    world.create::<Vm>("web", json!({"nics": []})).unwrap();
    world.run();
    let plan = audit(&world.snapshot(), world.now);
    assert!(plan.txn.is_none());
    assert!(plan.wake.is_some());
    let leak = CounterAdd { name: "vms/n1".into(), delta: 1, min: None, max: None };
    let mut txn = Txn::new();
    txn.preconditions.push(novacron_store::Precondition::Absent("once".into()));
    txn = txn.count(leak);
    txn.puts.push(novacron_store::Put {
        key: "once".into(),
        value: serde_json::value::to_raw_value(&1).unwrap(),
        index: vec![],
    });
    world.commit(&txn).unwrap();
    let found = audit(&world.snapshot(), world.now).txn.unwrap();
    assert!(
        found.appends[0].value.get().contains("counter vms/n1 is 2, but VM allocations total 1")
    );
}
