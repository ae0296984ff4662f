//! Scaling groups: their members, failures and rollouts.

use novacron_control::autoscaling::group::retry;
use novacron_control::plan_object;
use novacron_model::autoscaling::group::{MemberPhase, ScalingGroupState, ScalingGroupStatus};
use novacron_model::compute::vm::{Run, Runtime, VmState};
use novacron_model::{Group, Quota, ScalingGroup, Template, Vm, Volume};
use novacron_store::{Key, Txn, object};
use serde_json::{Value, json};

use super::agent;
use super::fixture::{ACTOR, World, error_text};

/// A template with this many CPUs has members that fail when they start.
const BROKEN: u32 = 3;

pub fn member_vm(cpus: u32) -> Value {
    json!({"cpus": cpus, "memory": 1 << 30, "disks": [{"name": "root", "size": 1 << 30}]})
}

/// A group `web` of the template `app`, with these further fields in its spec.
pub fn with_group(mut world: World, fields: &Value) -> World {
    world.run();
    world.create::<Template>("app", json!({"vm": member_vm(1)})).unwrap();
    let mut spec = json!({"template": "app", "health": {"check": "running"}});
    for (field, value) in fields.as_object().unwrap() {
        spec[field] = value.clone();
    }
    world.create::<ScalingGroup>("web", spec).unwrap();
    settle(&mut world);
    world
}

fn sized(size: u32) -> Value {
    json!({"policy": {"min": size, "max": size}})
}

pub fn status(world: &World) -> ScalingGroupStatus {
    world.get::<ScalingGroup>("web").status
}

/// One pass of the agents. A broken guest fails instead of running.
fn agents(world: &mut World) -> bool {
    let mut busy = false;
    for volume in world.list::<Volume>() {
        busy |= agent::work_on_volume(world, &volume);
    }
    for vm in world.list::<Vm>() {
        if vm.spec.cpus != BROKEN || vm.meta.deleting.is_some() {
            busy |= agent::work_on_vm(world, &vm);
        } else if vm.status.state == VmState::Creating {
            let observed_generation = vm.meta.generation;
            let runtime =
                Runtime { state: VmState::Failed, observed_generation, ..Runtime::default() };
            world.report(&world.key::<Vm>(vm.name()), "runtime", &runtime);
            busy = true;
        }
    }
    busy
}

/// Runs the control loop, which sees only changes, and the agents. Returns the fewest VMs that ran.
pub fn settle(world: &mut World) -> usize {
    let mut fewest = usize::MAX;
    for _ in 0..200 {
        world.run_control_loop();
        let vms = world.list::<Vm>();
        let running = vms.iter().filter(|vm| {
            vm.status.state == VmState::Running
                && vm.spec.run == Run::Running
                && vm.meta.deleting.is_none()
        });
        fewest = fewest.min(running.count());
        if !agents(world) {
            return fewest;
        }
    }
    panic!("the group does not settle");
}

/// Lets time pass, and reconciles the group only when it asked for that.
pub fn pass(world: &mut World, seconds: i64) -> usize {
    let (end, group) = (world.now.0 + seconds * 1000, Key::from(world.key::<ScalingGroup>("web")));
    let mut fewest = settle(world);
    while let Some(wake) = plan_object(&world.snapshot(), &group, world.now).wake {
        if wake.0 > end {
            break;
        }
        world.now = wake;
        world.plan(&group);
        fewest = fewest.min(settle(world));
    }
    world.now.0 = end;
    fewest
}

fn versions(world: &World) -> Vec<u64> {
    status(world).fleet.members.iter().map(|member| member.template.version).collect()
}

#[test]
fn members_are_ordinary_vms_of_the_owner_on_different_nodes() {
    let nodes = [("n1", 64, 512), ("n2", 8, 16), ("n3", 8, 16)];
    let world = with_group(World::new(&nodes), &sized(3));
    assert_eq!((status(&world).state, status(&world).serving), (ScalingGroupState::Steady, 3));
    let vms = world.list::<Vm>();
    let mut nodes: Vec<_> =
        vms.iter().map(|vm| vm.status.placement.clone().unwrap().node).collect();
    nodes.sort();
    nodes.dedup();
    assert_eq!(nodes.len(), 3);
    assert!(
        vms.iter().all(|vm| vm.meta.owner == ACTOR && vm.meta.labels["scaling-group"] == "web")
    );
}

#[test]
fn a_scale_in_stops_members_before_deleting_them_and_spares_protected_ones() {
    let mut world = with_group(World::single(), &sized(3));
    let newest = status(&world).fleet.members[2].name.clone();
    world.set::<Vm>(newest.as_str(), &json!({"protected": true})).unwrap();
    world.set::<ScalingGroup>("web", &sized(1)).unwrap();
    world.run_control_loop();
    assert_eq!(status(&world).fleet.count(MemberPhase::Draining), 2);
    assert!(world.list::<Vm>().iter().all(|vm| vm.meta.deleting.is_none()));
    settle(&mut world);
    assert_eq!(
        world.list::<Vm>().iter().map(|vm| vm.meta.name.clone()).collect::<Vec<_>>(),
        [newest.as_str()]
    );
    assert_eq!(world.list::<Volume>().len(), 1);
}

#[test]
fn the_plan_of_a_deposed_leader_adds_no_member() {
    let mut world = with_group(World::single(), &sized(1));
    world.set::<ScalingGroup>("web", &sized(2)).unwrap();
    let group = Key::from(world.key::<ScalingGroup>("web"));
    let late = plan_object(&world.snapshot(), &group, world.now).txn.unwrap();
    world.advance_clock(1);
    settle(&mut world);
    // With the name free again, only the list of members can reject the plan.
    world.delete::<Vm>(status(&world).fleet.members[1].name.as_str(), true).unwrap();
    settle(&mut world);
    assert!(world.commit(&late).is_err());
    assert_eq!((world.list::<Vm>().len(), status(&world).serving), (2, 2));
}

#[test]
fn an_exhausted_quota_is_reported_and_retried() {
    let mut world = World::single();
    world.create::<Quota>("project.default", json!({"hard": {"vms": 2}})).unwrap();
    let mut world = with_group(world, &sized(3));
    pass(&mut world, 60);
    let blocked = status(&world);
    assert_eq!((blocked.state, blocked.serving), (ScalingGroupState::Blocked, 2));
    assert!(blocked.reason.unwrap().contains("no more than 2 VMs"));
    let group = Key::from(world.key::<ScalingGroup>("web"));
    let retry_at = plan_object(&world.snapshot(), &group, world.now).wake.unwrap();
    world.set::<Quota>("project.default", &json!({"hard": {"vms": 3}})).unwrap();
    world.now = retry_at;
    world.plan(&group);
    pass(&mut world, 10);
    assert_eq!((status(&world).state, status(&world).serving), (ScalingGroupState::Steady, 3));
}

#[test]
fn a_full_cluster_is_reported_and_does_not_count_against_the_template() {
    let mut world = with_group(World::new(&[("n1", 8, 4)]), &sized(8));
    pass(&mut world, 3600);
    let blocked = status(&world);
    assert_eq!((blocked.state, blocked.fleet.failure), (ScalingGroupState::Blocked, None));
    assert!(blocked.reason.unwrap().contains("has no node"));
    world.add_node("n2", 16, novacron_model::Bytes::gib(64));
    pass(&mut world, 60);
    assert_eq!((status(&world).state, status(&world).serving), (ScalingGroupState::Steady, 8));
}

#[test]
fn a_rollout_is_gradual_and_never_has_fewer_members_than_desired() {
    let mut world = with_group(World::single(), &sized(3));
    pass(&mut world, 60);
    world.set::<Template>("app", &json!({"vm": member_vm(2)})).unwrap();
    assert_eq!(pass(&mut world, 29), 3);
    assert_eq!(versions(&world), [1, 1, 1, 2]);
    assert_eq!(status(&world).state, ScalingGroupState::Updating);
    assert_eq!(pass(&mut world, 120), 3);
    assert_eq!(
        (versions(&world), status(&world).state),
        (vec![2, 2, 2], ScalingGroupState::Steady)
    );
    world.set::<ScalingGroup>("web", &json!({"template_version": 1})).unwrap();
    pass(&mut world, 120);
    assert!(world.list::<Vm>().iter().all(|vm| vm.spec.cpus == 1));
}

#[test]
fn a_failing_rollout_halts_and_the_group_grows_from_the_stable_version() {
    let mut world = with_group(World::single(), &sized(2));
    pass(&mut world, 60);
    world.set::<Template>("app", &json!({"vm": member_vm(BROKEN)})).unwrap();
    assert_eq!(pass(&mut world, 86_400), 2);
    assert_eq!(
        (status(&world).state, status(&world).fleet.sequence),
        (ScalingGroupState::Halted, 5)
    );
    world.set::<ScalingGroup>("web", &sized(3)).unwrap();
    pass(&mut world, 60);
    assert_eq!(versions(&world), [1, 1, 1]);
    world.set::<Template>("app", &json!({"vm": member_vm(2)})).unwrap();
    pass(&mut world, 300);
    assert_eq!(
        (versions(&world), status(&world).state),
        (vec![3, 3, 3], ScalingGroupState::Steady)
    );
}

#[test]
fn a_broken_template_does_not_loop_until_it_is_retried() {
    let mut world = World::single();
    world.create::<Template>("broken", json!({"vm": member_vm(BROKEN)})).unwrap();
    let mut world = with_group(world, &json!({"template": "broken", "policy": {"max": 4}}));
    pass(&mut world, 7 * 86_400);
    assert_eq!(
        (status(&world).state, status(&world).fleet.sequence),
        (ScalingGroupState::Halted, 3)
    );
    assert!(world.list::<Vm>().is_empty());
    let group = world.get::<ScalingGroup>("web");
    world.submit(|request| retry(request, &group)).unwrap();
    pass(&mut world, 86_400);
    assert_eq!(status(&world).fleet.sequence, 6);
}

#[test]
fn a_member_that_stays_down_is_replaced_after_the_timeout() {
    let mut world = with_group(World::single(), &sized(2));
    pass(&mut world, 3600);
    let first = status(&world).fleet.members[0].name.clone();
    let vm = world.get::<Vm>(first.as_str());
    agent::shut_down_guest(&mut world, &vm);
    pass(&mut world, 59);
    assert_eq!(status(&world).fleet.members[0].phase, MemberPhase::Unhealthy);
    pass(&mut world, 2);
    assert!(world.find::<Vm>(first.as_str()).is_none());
    assert_eq!((status(&world).serving, status(&world).fleet.failure), (2, None));
}

#[test]
fn a_member_that_waits_for_its_turn_after_a_reboot_is_kept() {
    let mut world = with_group(World::single(), &sized(2));
    pass(&mut world, 3600);
    let first = status(&world).fleet.members[0].name.clone();
    let vm = world.get::<Vm>(first.as_str());
    agent::shut_down_guest(&mut world, &vm);
    let mut runtime = world.get::<Vm>(first.as_str()).status.runtime.unwrap();
    runtime.held = true;
    world.report(&world.key::<Vm>(first.as_str()), "runtime", &runtime);
    pass(&mut world, 600);
    assert_eq!(world.get::<Vm>(first.as_str()).meta.uid, vm.meta.uid);
}

#[test]
fn a_warm_member_is_resumed_first_and_the_pool_is_refilled() {
    let mut world = with_group(World::single(), &json!({"policy": {"max": 1}, "warm": 1}));
    let warm = status(&world).fleet.members[1].name.clone();
    assert_eq!(world.get::<Vm>(warm.as_str()).status.state, VmState::Paused);
    world.set::<ScalingGroup>("web", &sized(2)).unwrap();
    world.plan(&Key::from(world.key::<ScalingGroup>("web")));
    assert_eq!(world.get::<Vm>(warm.as_str()).spec.run, Run::Running);
    settle(&mut world);
    let after = status(&world);
    assert_eq!((after.state, after.serving, after.warm), (ScalingGroupState::Steady, 2, 1));
}

#[test]
fn deleting_a_group_removes_all_that_it_created() {
    let mut world =
        with_group(World::single(), &json!({"policy": {"min": 2, "max": 2}, "warm": 1}));
    assert!(error_text(world.delete::<Template>("app", false)).contains("scaling group \"web\""));
    let task = world.delete::<ScalingGroup>("web", false).unwrap();
    settle(&mut world);
    assert_eq!(world.outcome(task), "succeeded");
    assert_eq!(world.summary(), "");
    assert!(world.list::<Group>().is_empty());
    world.delete::<Template>("app", false).unwrap();
}

#[test]
fn invalid_groups_are_refused() {
    let mut world = with_group(World::single(), &sized(1));
    let cpu = |value: f64| json!([{"metric": "cpu", "value": value}]);
    let night = json!([{"from": "22:00", "until": "02:00", "time_zone": "Mars/Base", "min": 1}]);
    for (policy, field) in [
        (json!({"min": 3, "max": 2}), "spec.policy.min"),
        (json!({"max": 501}), "spec.policy.max"),
        (json!({"max": 2, "targets": cpu(0.6)}), "spec.policy.targets[0].value"),
        (json!({"min": 0, "max": 2, "targets": cpu(60.0)}), "spec.policy.min"),
        (json!({"max": 2, "predictive": "on"}), "spec.policy.predictive"),
        (json!({"max": 2, "targets": [{"metric": "query", "value": 1}]}), "targets[0].query"),
        (json!({"max": 2, "targets": [{"metric": "requests", "value": 1}]}), "spec.load_balancer"),
        (json!({"max": 2, "steps": [{"metric": "cpu", "change": 1}]}), "steps[0].above"),
        (json!({"max": 2, "schedules": night}), "schedules[0].time_zone"),
        (json!({"max": 2, "vertical": {"max_memory": 1 << 20}}), "spec.policy.vertical"),
    ] {
        let spec = json!({"template": "app", "policy": policy});
        let error = error_text(world.create::<ScalingGroup>("other", spec));
        assert!(error.contains(&format!("{field}: ")), "{field}: {error}");
    }
    let pinned = world.set::<ScalingGroup>("web", &json!({"template_version": 9}));
    assert!(error_text(pinned).contains("version 9 does not exist"));
}

#[test]
fn a_member_that_cannot_be_resized_still_gets_its_labels() {
    let policy = json!({"min": 1, "max": 1, "vertical": {"max_cpus": 2}});
    let mut world = with_group(World::single(), &json!({"policy": policy}));
    pass(&mut world, 60);

    // Admission would fill in the hot-plug limits, so the VM is written directly.
    let old = world.list::<Vm>().remove(0);
    let mut new = old.clone();
    new.spec.max_cpus = None;
    new.spec.max_memory = None;
    new.meta.labels.clear();
    let project = Some(world.project().meta.uid);
    let mut txn = Txn::new();
    object::update(&mut txn, &world.snapshot(), project, &old, &new, Vec::new()).unwrap();
    world.commit(&txn).unwrap();

    let decision = json!({"desired": 1, "cpus": 2});
    world.report(&world.key::<ScalingGroup>("web"), "autoscaler", &decision);
    pass(&mut world, 15);
    assert!(world.get::<Vm>(old.name()).meta.labels.contains_key("scaling-group"));
}
