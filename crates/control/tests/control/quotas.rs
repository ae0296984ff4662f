//! Quota accounting and enforcement.

use expect_test::expect;
use novacron_control::{Resource, audit};
use novacron_model::tenancy::quota::{QuotaResource, QuotaSubject};
use novacron_model::{Group, Project, Quota, Seconds, User, Vm, Volume};
use novacron_store::{CounterAdd, Precondition, Put, Txn};
use serde_json::json;

use super::fixture::{ACTOR, World, error_text};

fn used(world: &World, subject: &QuotaSubject, resource: QuotaResource) -> i64 {
    world.snapshot().counter(&format!("quota/{subject}/{}", resource.as_str()))
}

fn subjects() -> [QuotaSubject; 4] {
    let of = |text: &str| text.parse::<QuotaSubject>().unwrap();
    ["system", "organization.default", "project.default", &format!("user.{ACTOR}")].map(of)
}

#[test]
fn objects_count_for_all_their_subjects_until_deleted() {
    let mut world = World::single();
    world.run();
    world.create::<Vm>("web", json!({"cpus": 2, "nics": []})).unwrap();
    world.create::<Volume>("data", json!({"size": 1 << 30})).unwrap();
    for subject in subjects() {
        assert_eq!(used(&world, &subject, QuotaResource::Vms), 1, "{subject}");
        assert_eq!(used(&world, &subject, QuotaResource::Cpus), 2, "{subject}");
        assert_eq!(used(&world, &subject, QuotaResource::Storage), 1 << 30, "{subject}");
    }
    world.set::<Vm>("web", &json!({"cpus": 3})).unwrap();
    world.run();
    assert_eq!(used(&world, &QuotaSubject::System, QuotaResource::Cpus), 3);
    world.delete::<Vm>("web", true).unwrap();
    world.delete::<Volume>("data", true).unwrap();
    world.run();
    for subject in subjects() {
        for resource in
            [QuotaResource::Vms, QuotaResource::Cpus, QuotaResource::Memory, QuotaResource::Storage]
        {
            assert_eq!(used(&world, &subject, resource), 0, "{subject} {resource:?}");
        }
    }
}

#[test]
fn hard_limit_is_enforced() {
    let mut world = World::single();
    world.create::<Quota>("project.default", json!({"hard": {"groups": 1}})).unwrap();
    let spec = || json!({"policy": "affinity"});
    let one = world.admit_create::<Group>("a", spec()).unwrap();
    let two = world.admit_create::<Group>("b", spec()).unwrap();
    world.commit(&one.txn).unwrap();
    let refused = world.commit(&two.txn).unwrap_err();
    expect![[r#"exhausted project "default" may have no more than 1 group; delete unused resources, or ask for a larger quota"#]]
        .assert_eq(&error_text::<()>(Err(novacron_control::commit_error(&refused))));
    expect![[r#"exhausted project "default" may have no more than 1 group; delete unused resources, or ask for a larger quota"#]]
        .assert_eq(&error_text(world.create::<Group>("b", spec())));
    world.set::<Quota>("project.default", &json!({"hard": {"groups": 2}})).unwrap();
    world.create::<Group>("b", spec()).unwrap();
}

#[test]
fn concurrently_created_quota_applies() {
    let mut world = World::single();
    let late = world.admit_create::<Group>("a", json!({"policy": "affinity"})).unwrap();
    world.create::<Quota>("system", json!({"hard": {"groups": 0}})).unwrap();
    assert!(world.commit(&late.txn).is_err());
}

#[test]
fn soft_limit_is_enforced_after_the_burst_period() {
    let mut world = World::single();
    let quota = json!({"soft": {"groups": 1}, "burst": 3600});
    world.create::<Quota>("organization.default", quota).unwrap();
    let spec = || json!({"policy": "affinity"});
    for name in ["a", "b", "c"] {
        world.create::<Group>(name, spec()).unwrap();
    }
    assert!(
        world
            .events()
            .contains(r#"organization "default" has 2 groups now, more than its soft limit"#)
    );
    world.now = world.now.plus(Seconds(3600));
    assert!(world.create::<Group>("d", spec()).is_err());
    world.delete::<Group>("c", false).unwrap();
    assert!(world.create::<Group>("c", spec()).is_err());
    world.delete::<Group>("b", false).unwrap();
    assert!(world.get::<Quota>("organization.default").status.over.is_empty());
    world.create::<Group>("b", spec()).unwrap();
}

#[test]
fn quota_needs_an_existing_subject_and_is_deleted_with_it() {
    let mut world = World::single();
    let limits = || json!({"hard": {"vms": 1}});
    expect![[r#"not_found meta.name: project "team" does not exist"#]]
        .assert_eq(&error_text(world.create::<Quota>("project.team", limits())));
    expect![[r#"invalid meta.name: the name of a quota must identify its subject; write system, organization.NAME, project.NAME or user.NAME"#]]
        .assert_eq(&error_text(world.create::<Quota>("team", limits())));
    let crossed = json!({"hard": {"vms": 1}, "soft": {"vms": 2}});
    expect![[r#"invalid spec.soft.vms: a soft limit must not exceed the hard limit"#]]
        .assert_eq(&error_text(world.create::<Quota>("system", crossed)));
    world.create::<Project>("team", json!({})).unwrap();
    world.create::<User>("eve", json!({})).unwrap();
    for name in ["project.team", "user.eve"] {
        world.create::<Quota>(name, limits()).unwrap();
    }
    world.delete::<Project>("team", false).unwrap();
    world.delete::<User>("eve", false).unwrap();
    assert!(world.list::<Quota>().is_empty());
}

#[test]
fn audit_repairs_missing_counters_once() {
    let mut world = World::single();
    world.run();
    world.create::<Group>("a", json!({"policy": "affinity"})).unwrap();
    let state = world.snapshot();
    let counters = state.counters("quota/").map(|(name, amount)| (name.to_owned(), amount));
    let counters: Vec<(String, i64)> = counters.collect();
    // Simulate a state from a version without quota counters.
    let forget = |(name, amount): &(String, i64)| CounterAdd {
        name: name.clone(),
        delta: -amount,
        min: None,
        max: None,
    };
    let mut txn = Txn { counters: counters.iter().map(forget).collect(), ..Txn::new() };
    txn.preconditions.push(Precondition::Absent("once".into()));
    let value = serde_json::value::to_raw_value(&1).unwrap();
    txn.puts.push(Put { key: "once".into(), value, index: vec![] });
    world.commit(&txn).unwrap();
    let (one, two) = (audit(&world.snapshot(), world.now), audit(&world.snapshot(), world.now));
    world.commit(&one.txn.unwrap()).unwrap();
    assert!(world.commit(&two.txn.unwrap()).is_err());
    for (name, amount) in counters {
        assert_eq!(world.snapshot().counter(&name), amount, "{name}");
    }
    assert!(audit(&world.snapshot(), world.now).txn.is_none());
}

#[test]
fn running_vm_under_a_quota_cannot_shrink() {
    let mut world = World::single();
    world.create::<Quota>("project.default", json!({"hard": {"cpus": 4}})).unwrap();
    world.create::<Vm>("web", json!({"cpus": 2, "nics": [], "run": "running"})).unwrap();
    world.run();
    assert!(
        error_text(world.set::<Vm>("web", &json!({"cpus": 1})))
            .contains("cannot shrink while it runs")
    );
    for change in
        [json!({"cpus": 4}), json!({"cpus": 2}), json!({"run": "stopped"}), json!({"cpus": 1})]
    {
        world.set::<Vm>("web", &change).unwrap();
        world.run();
    }
}

#[test]
fn users_count_for_the_organization_that_they_name() {
    let mut world = World::single();
    world.create::<Quota>("organization.default", json!({"hard": {"users": 1}})).unwrap();
    world.create::<User>("ana", json!({"organization": "default"})).unwrap();
    world.create::<User>("bob", json!({})).unwrap();
    let refused = error_text(world.create::<User>("eve", json!({"organization": "default"})));
    assert!(refused.contains("no more than 1 user"), "{refused}");
}

#[test]
fn shrinking_to_the_soft_limit_ends_the_burst_period() {
    let mut world = World::single();
    world.create::<Quota>("system", json!({"soft": {"cpus": 2}, "burst": 3600})).unwrap();
    world.create::<Vm>("web", json!({"cpus": 3, "nics": []})).unwrap();
    world.set::<Vm>("web", &json!({"cpus": 2})).unwrap();

    let mut shown = world.get::<Quota>("system");
    <Quota as Resource>::complete(&world.snapshot(), &mut shown);
    assert!(shown.status.over.is_empty());

    world.advance_clock(3600);
    world.set::<Vm>("web", &json!({"cpus": 3})).unwrap();
    assert_eq!(world.get::<Quota>("system").status.over[&QuotaResource::Cpus], world.now);
}
