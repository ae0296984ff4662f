//! Drains, rebalancing and migrations of a VM with a replicated volume.

use std::time::Duration;

use novacron_control::cluster::maintenance;
use novacron_control::compute::{balance, vm};
use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::Ha;
use novacron_model::request::{BalanceRequest, DrainRequest, MigrateRequest, StopRequest};
use novacron_model::{Node, Vm};
use novacron_store::Store;
use tokio::time::sleep;

use super::{LONG, Site, current};
use crate::failover::{self, get, launch};
use crate::test_cluster::{name, run_simulated};

impl Site {
    async fn drain(&self, node: u64) {
        let (node, body) = (name(node), DrainRequest::default());
        let drained = self
            .cluster
            .user
            .act::<Node>(node.as_str(), |request, node| maintenance::drain(request, node, &body));
        drained.await.unwrap();
    }

    async fn migrate(&self, vm: &str, node: u64) {
        let body = MigrateRequest { to: Some(name(node)), ..MigrateRequest::default() };
        let user = &self.cluster.user;
        user.act::<Vm>(vm, |request, vm| vm::migrate(request, vm, &body)).await.unwrap();
    }

    async fn wait_for_migrations(&self, vm: &str) {
        let has_ended = |cluster: &_| get(cluster, vm).status.migration.is_none();
        self.cluster.wait_until("the migration's end", has_ended).await;
    }
}

#[test]
fn a_drain_moves_the_vm_to_its_other_copy_and_the_node_keeps_its_own() {
    run_simulated(async {
        let mut site = Site::start(3, Ha::Restart).await;
        let pair = current(&site.cluster);
        site.drain(site.primary).await;
        assert_eq!(site.writes_on(site.secondary).await, [1]);
        site.wait_for_migrations("db").await;

        site.cluster.cut_power(site.primary).await;
        site.write(site.secondary, 2).await;
        sleep(LONG).await;
        assert_eq!(site.cluster.drbd().nodes_with(site.volume), pair);
        site.cluster.start(site.primary).await;
        site.assert_converges(&[1, 2]).await;

        let node = name(site.primary);
        site.cluster.user.act::<Node>(node.as_str(), maintenance::restore).await.unwrap();
        assert_eq!(site.writes_on(site.primary).await, [1, 2]);
    });
}

#[test]
fn a_drain_of_both_nodes_moves_a_copy_to_a_third() {
    run_simulated(async {
        let site = Site::start(3, Ha::Restart).await;
        site.drain(site.secondary).await;
        site.drain(site.primary).await;
        assert_eq!(site.writes_on(site.third()).await, [1]);
        site.assert_converges(&[1]).await;
    });
}

#[test]
fn a_vm_migrates_back_while_its_old_node_is_still_stepping_down() {
    for delay_ms in [100, 300, 1000] {
        run_simulated(async move {
            let site = Site::start(3, Ha::None).await;
            site.cluster.drbd().delay_observations(Duration::from_millis(delay_ms));
            for pause_ms in [0, delay_ms / 2, delay_ms, delay_ms * 3 / 2] {
                for node in [site.secondary, site.primary] {
                    sleep(Duration::from_millis(pause_ms)).await;
                    site.migrate("db", node).await;
                    site.wait_for_migrations("db").await;
                    let placement = get(&site.cluster, "db").status.placement.unwrap();
                    assert_eq!(placement.node, Some(name(node)), "{delay_ms} and {pause_ms} ms");
                }
            }
            assert_eq!(site.writes_on(site.primary).await, [1]);
        });
    }
}

#[test]
fn rebalancing_moves_no_copy() {
    run_simulated(async {
        let site = Site::start(3, Ha::None).await;
        // The third node is empty, so it would be the best target for any of the VMs.
        for (vm, node) in [("x", site.primary), ("y", site.primary), ("z", site.secondary)] {
            let uid = launch(&site.cluster, vm, Ha::None).await;
            if site.cluster.runs_on(uid) != [node] {
                site.migrate(vm, node).await;
                site.wait_for_migrations(vm).await;
            }
        }
        let state = site.cluster.store.snapshot();
        let now = get(&site.cluster, "z").meta.created;
        let moves = balance::propose(&state, &BalanceRequest::default(), now).unwrap().moves;
        let to_third = moves.iter().filter(|proposed| proposed.to == name(site.third()));
        let vms: Vec<&str> = to_third.map(|proposed| proposed.vm.name.as_str()).collect();
        assert_eq!(vms, ["x"]);
    });
}

#[test]
fn a_migration_to_a_third_node_continues_when_that_responds_again() {
    run_simulated(async {
        let site = Site::start(5, Ha::None).await;
        let cluster = &site.cluster;
        let leader = cluster.store.leader().map(|leader| leader.number());
        let is_spare =
            |node: &u64| ![site.primary, site.secondary].contains(node) && Some(*node) != leader;
        let target = (1..=5).find(is_spare).unwrap();
        let state_at_admission = &*Box::leak(Box::new(cluster.store.snapshot()));
        cluster.pause(target, Duration::from_secs(4));
        let is_silent = |cluster: &_| failover::state(cluster, target) != NodeState::Ready;
        cluster.wait_until("the silence", is_silent).await;

        let body = MigrateRequest { to: Some(name(target)), ..MigrateRequest::default() };
        let migration = cluster.user.act::<Vm>("db", |request, vm| {
            request.state = state_at_admission;
            vm::migrate(request, vm, &body)
        });
        migration.await.unwrap();
        assert_eq!(site.writes_on(target).await, [1]);
    });
}

#[test]
fn a_replaced_copy_returns_if_the_primary_was_just_being_resynced_from_it() {
    run_simulated(async {
        let mut site = Site::start(5, Ha::None).await;
        let (crashed, successor) = (site.primary, site.secondary);
        let body = StopRequest { force: true, ..StopRequest::default() };
        let stop = site.cluster.user.act::<Vm>("db", |request, db| vm::stop(request, db, &body));
        stop.await.unwrap();
        sleep(Duration::from_secs(5)).await;
        site.cluster.cut_replication(crashed);
        for node in [crashed, successor] {
            site.cluster.cut_power(node).await;
            site.cluster.start(node).await;
        }
        sleep(Duration::from_secs(2)).await;
        site.migrate("db", successor).await;
        sleep(Duration::from_secs(3)).await;

        // DRBD resyncs from the copy that has crashed, before any daemon has recorded that.
        site.cluster.kill(successor).await;
        site.cluster.heal_network();
        sleep(Duration::from_millis(500)).await;
        site.cluster.cut_replication(crashed);
        assert_eq!(current(&site.cluster).len(), 2);
        site.move_replica(site.third()).await;
        site.cluster.start(successor).await;
        sleep(Duration::from_secs(10)).await;
        site.cluster.heal().await;
        site.assert_converges(&[1]).await;
    });
}
