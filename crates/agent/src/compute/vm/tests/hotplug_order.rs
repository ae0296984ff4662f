//! Tests of hot-plug order, rollback and back-off.

use novacron_model::compute::vm::{Disk, LiveChange};

use super::*;

fn disk(name: &str) -> Disk {
    serde_json::from_value(serde_json::json!({"name": name, "volume": name})).unwrap()
}

/// A guest without disks whose spec has these disks.
fn with_spec_disks(names: &[&str]) -> Fixture {
    let mut fixture = running();
    fixture.runtime.hardware = Some(fixture.vm.spec.hardware());
    fixture.vm.spec.disks = names.iter().map(|name| disk(name)).collect();
    fixture
}

fn attach(name: &str) -> Step {
    Step::Do(Effect::Hotplug(LiveChange::Attach(disk(name))))
}

fn detach(name: &str) -> Step {
    Step::Do(Effect::Hotplug(LiveChange::Detach(disk(name))))
}

/// Runs the next step with the given result; returns the step and the new fixture.
fn run_step(fixture: &Fixture, error: Option<&str>) -> (Step, Fixture) {
    let Decision { runtime, then } = fixture.decide();
    let fixture = Fixture { runtime, ..fixture.clone() };
    let Step::Do(effect) = &then else { panic!("nothing to do: {then:?}") };
    let error = error.map(Error::conflict);
    let (runtime, local_state) = after(&fixture.view(), effect, error.as_ref());
    (then, Fixture { runtime, local_state, ..fixture })
}

#[test]
fn failed_attach_is_rolled_back_and_blocks_only_other_disks() {
    let (step, fixture) = run_step(&with_spec_disks(&["data", "logs"]), Some("no slot is free"));
    assert_eq!(step, attach("data"));
    let (step, mut fixture) = run_step(&fixture, Some("the guest does not respond"));
    assert_eq!(step, detach("data"));
    assert_eq!(fixture.step(), wait(10));
    assert_eq!(fixture.runtime.plugging, Some(disk("data")), "it may be open");
    let work = SnapshotWork { name: "web.a".into(), uid: Uuid::from_u128(1), delete: false };
    fixture.snapshots = vec![work.clone()];
    assert_eq!(fixture.step(), Step::Do(Effect::Snapshot(work)));
    fixture.snapshots.clear();
    // The guest may still release the disk later, so it is not attached again before that.
    fixture.vm.meta.generation += 1;
    assert_eq!(fixture.step(), wait(10));
    fixture.uptime += Duration::from_secs(10);
    let (step, fixture) = run_step(&fixture, None);
    assert_eq!((step, fixture.step()), (detach("data"), attach("data")));
    let forgotten =
        Fixture { local_state: ActorState::default(), ..run_step(&fixture, Some("no slot")).1 };
    assert_eq!(forgotten.step(), detach("data"), "by the next daemon, too");
}

#[test]
fn rolled_back_attach_unblocks_other_disks() {
    let (_, fixture) = run_step(&with_spec_disks(&["data", "logs"]), Some("no slot is free"));
    let (step, fixture) = run_step(&fixture, None);
    assert_eq!((step, fixture.step()), (detach("data"), attach("logs")));
    assert_eq!(fixture.runtime.refused[0].error.message, "no slot is free");
}

#[test]
fn partly_attached_disk_is_detached_when_removed_from_the_spec() {
    let mut fixture = with_spec_disks(&[]);
    fixture.runtime.plugging = Some(disk("data"));
    let (step, fixture) = run_step(&fixture, Some("the guest does not release it"));
    assert_eq!(step, detach("data"));
    assert_eq!(fixture.runtime.refused[0].device, "data", "the refusal is reported");
    assert_eq!(fixture.step(), wait(10));
    let again = Fixture { uptime: fixture.uptime + Duration::from_secs(10), ..fixture };
    let (step, fixture) = run_step(&again, None);
    assert_eq!((step, fixture.step()), (detach("data"), Step::Wait(None)));
    assert!(fixture.runtime.hardware.unwrap().disks.is_empty());
}

#[test]
fn failed_disk_does_not_block_other_attaches() {
    let state = Disks::Failed("volume \"bad\": full".into());
    let bad = Unready { disk: Name::new("bad").unwrap(), state };
    let (step, fixture) =
        run_step(&Fixture { unready: vec![bad], ..with_spec_disks(&["bad", "good"]) }, None);
    assert_eq!((step, fixture.step()), (attach("good"), Step::Wait(None)));
    let refused = &fixture.runtime.refused[0];
    assert_eq!((&*refused.device, &*refused.error.message), ("bad", "volume \"bad\": full"));
}

#[test]
fn refused_change_backs_off_exponentially() {
    let mut fixture = with_spec_disks(&["data"]);
    let mut delays = Vec::new();
    for _ in 0..9 {
        let (step, refused) = run_step(&fixture, Some("no slot is free"));
        assert_eq!(step, attach("data"));
        fixture = run_step(&refused, None).1;
        let Step::Wait(Some(delay)) = fixture.step() else { panic!("{:?}", fixture.step()) };
        delays.push(delay.as_secs());
        fixture.uptime += delay;
    }
    assert_eq!(delays, [10, 20, 40, 80, 160, 320, 600, 600, 600]);
    fixture.uptime -= Duration::from_secs(1);
    fixture.vm.meta.generation += 1;
    assert_eq!(fixture.step(), attach("data"), "the spec has changed");
}

#[test]
fn failing_nic_attach_blocks_nothing() {
    let out = Nic { mac: "02:00:00:00:00:01".into(), bridge: None, plug: NicLink::Detached };
    let (step, fixture) =
        run_step(&Fixture { nics: vec![out], ..with_spec_disks(&["data"]) }, Some("full"));
    assert_eq!(step, Step::Do(Effect::AttachNics));
    let (step, mut fixture) = run_step(&fixture, None);
    assert_eq!((step, fixture.step()), (attach("data"), wait(10)));
    fixture.uptime += Duration::from_secs(10);
    assert_eq!(fixture.step(), Step::Do(Effect::AttachNics));
}
