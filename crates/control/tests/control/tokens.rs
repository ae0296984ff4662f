//! Tokens, sign-in and sessions; events of users' deeds; the recount of counters.

use expect_test::expect;
use novacron_control::identity::session::{self, Renewal};
use novacron_control::identity::token;
use novacron_control::{Request, audit};
use novacron_model::identity::token::{TokenPurpose, TokenSpec};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::{Seconds, Token, Vm};
use novacron_store::{CounterAdd, Txn};
use serde_json::json;

use super::fixture::{World, says};

fn draft(name: &str, purpose: TokenPurpose, expires: Option<novacron_model::Time>) -> Draft<Token> {
    let meta = DraftMeta { name: name.into(), ..DraftMeta::default() };
    Draft { meta, spec: TokenSpec { purpose, expires, ..TokenSpec::default() } }
}

#[test]
fn a_sign_in_code_is_traded_once() {
    let mut world = World::single();
    let soon = world.now.plus(Seconds(300));
    let code = draft("link", TokenPurpose::SignIn, Some(soon));
    world.ask(|request| token::issue(request, code, "c0de")).unwrap();
    let mut names = Vec::new();
    let mut trade = |request: &mut Request<'_>| {
        let (admitted, name) = session::exchange_code(request, "c0de", None)?;
        names.push(name);
        Ok(admitted)
    };
    let one = world.admit(&mut trade).unwrap();
    let two = world.admit(&mut trade).unwrap();
    world.commit(&one.txn).unwrap();
    assert!(world.commit(&two.txn).is_err());
    let again = world.ask(&mut trade);
    expect![[r#"unauthenticated the sign-in link is used up, expired or wrong; run `novacron web` for a new one"#]]
        .assert_eq(&says(again));
    assert_eq!(world.get::<Token>(&names[0]).spec.purpose, TokenPurpose::Session);
    assert!(world.find::<Token>(&names[1]).is_none());
    assert!(token::find(&world.at(), world.now, "c0de").is_none());
}

#[test]
fn an_api_token_is_no_sign_in_code() {
    let mut world = World::single();
    world.ask(|request| token::issue(request, draft("ci", TokenPurpose::Api, None), "aa")).unwrap();
    assert!(world.ask(|request| Ok(session::exchange_code(request, "aa", None)?.0)).is_err());
    assert!(token::find(&world.at(), world.now, "aa").is_some());
}

#[test]
fn an_expired_token_opens_nothing_and_is_swept() {
    let mut world = World::single();
    let soon = world.now.plus(Seconds(300));
    world
        .ask(|request| token::issue(request, draft("t", TokenPurpose::Api, Some(soon)), "aa"))
        .unwrap();
    world.settle();
    assert!(token::find(&world.at(), world.now, "aa").is_some());
    world.pass(300);
    assert!(token::find(&world.at(), world.now, "aa").is_none());
    world.settle();
    assert!(world.find::<Token>("t").is_none());
    let past = Some(world.now);
    let refused =
        world.ask(|request| token::issue(request, draft("t", TokenPurpose::Api, past), "aa"));
    expect![[r#"invalid spec.expires: the expiry time is in the past"#]].assert_eq(&says(refused));
}

#[test]
fn a_number_is_taken_again_only_for_a_moment() {
    let mut world = World::single();
    let soon = world.now.plus(Seconds(300));
    let code = draft("link", TokenPurpose::SignIn, Some(soon));
    world.ask(|request| token::issue(request, code, "c0de")).unwrap();
    let mut name = String::new();
    let trade = |request: &mut Request<'_>| {
        let (admitted, session) = session::exchange_code(request, "c0de", None)?;
        name = session;
        Ok(admitted)
    };
    world.ask(trade).unwrap();
    let renew = |world: &mut World, number| {
        let mut renewal = None;
        let done = world.ask(|request| {
            let (admitted, next) = session::renew(request, &name, number)?;
            renewal = Some(next);
            Ok(admitted)
        });
        done.ok().and(renewal)
    };
    assert_eq!(renew(&mut world, 0), Some(Renewal::Next(1)));
    world.pass(29);
    assert_eq!(renew(&mut world, 0), Some(Renewal::Next(1)));
    world.pass(1);
    assert_eq!(renew(&mut world, 0), Some(Renewal::Stolen));
    assert!(world.find::<Token>(&name).is_none());
    assert_eq!(renew(&mut world, 1), None);
}

#[test]
fn every_deed_is_an_event_with_its_actor() {
    let mut world = World::single();
    world.create::<Vm>("web", json!({"nics": []})).unwrap();
    world.run();
    world.set::<Vm>("web", &json!({"cpus": 1})).unwrap();
    world.verb("web", novacron_control::compute::vm::start).unwrap();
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
    let plan = audit(&world.at(), world.now);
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
    let found = audit(&world.at(), world.now).txn.unwrap();
    assert!(
        found.appends[0].value.get().contains("counter vms/n1 is 2, but VM allocations total 1")
    );
}
