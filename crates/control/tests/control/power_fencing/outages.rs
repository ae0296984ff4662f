//! Which outages suspend power fencing.

use novacron_control::cluster::bmc::fencing::FencingTimers;
use novacron_model::cluster::bmc::power::PowerState;
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::NodeState::{Lost, Ready};
use novacron_model::cluster::node::PlannedRestart;
use novacron_model::{Bmc, Bytes, Node, Seconds};

use super::{check, due, eventually_due, fenced_cluster, spec};
use crate::failover::{fence, set_health};
use crate::fixture::World;

/// Whether a node is powered off while it is one of `lost` lost nodes in a cluster of `total`.
fn is_powered_off(lost: u64, total: u64) -> bool {
    let mut world = World::new(&[]);
    for number in 1..=total {
        let name = format!("n{number}");
        world.add_node(&name, 8, Bytes::gib(64));
        world.add_member(&name, number, MemberRole::Voter);
    }
    world.activate_version(5);
    world.create::<Bmc>("n1", spec("n1")).unwrap();
    check(&mut world, "n1", "n2", &Ok(PowerState::On));

    for number in 1..=lost {
        set_health(&mut world, &format!("n{number}"), Lost);
    }
    eventually_due(&world) == ["n1"]
}

#[test]
fn a_single_lost_node_is_fenced_even_if_it_is_a_third_of_the_cluster() {
    assert!(is_powered_off(1, 3));
}

#[test]
fn several_lost_nodes_are_fenced_only_if_they_are_less_than_a_third_of_the_cluster() {
    assert!(is_powered_off(2, 7));
    assert!(!is_powered_off(2, 6));
}

#[test]
fn at_most_three_nodes_are_fenced_at_once() {
    assert!(is_powered_off(3, 13));
    assert!(!is_powered_off(4, 13));
}

#[test]
fn restarting_and_fenced_nodes_are_no_part_of_a_general_outage() {
    let mut world = fenced_cluster();
    set_health(&mut world, "d", Lost);
    set_health(&mut world, "e", Lost);
    assert!(eventually_due(&world).is_empty());

    let mut restarting = world.fork();
    let absence = PlannedRestart { seconds: Seconds(120), is_suspension: false };
    restarting.report(&world.key::<Node>("e"), "absence", &absence);
    assert_eq!(eventually_due(&restarting), ["d"]);

    fence(&mut world, "e").unwrap();
    assert_eq!(eventually_due(&world), ["d"]);
}

/// The leader watches for a loss of quorum only while a delay is running.
#[test]
fn a_delay_runs_from_the_loss_of_a_node_until_its_return() {
    let mut world = fenced_cluster();
    let mut timers = FencingTimers::default();

    set_health(&mut world, "d", Lost);
    due(&world, &mut timers, 0);
    assert!(timers.is_running());

    set_health(&mut world, "d", Ready);
    due(&world, &mut timers, 1);
    assert!(!timers.is_running());
}
