//! Daemons that are killed between the actions of a failover, a resync and the move of a copy.

use std::time::Duration;

use novacron_model::compute::vm::Ha;
use tokio::time::sleep;

use super::{Site, current};
use crate::failover::{get, is_up};
use crate::test_cluster::{TestCluster, name, run_simulated};

impl Site {
    /// Waits for a condition. Meanwhile, kills and restarts the victim once it hangs.
    async fn finish(&mut self, victim: &mut Option<u64>, is_done: impl Fn(&TestCluster) -> bool) {
        let drbd = self.cluster.drbd();
        let hanging = || victim.filter(|node| drbd.has_hung(&name(*node)));
        let has_news = |cluster: &TestCluster| hanging().is_some() || is_done(cluster);
        self.cluster.wait_until("the step or the crash", has_news).await;
        if let Some(node) = hanging() {
            *victim = None;
            self.cluster.kill(node).await;
            self.cluster.start(node).await;
            self.cluster.wait_until("the step", is_done).await;
        }
    }
}

/// Returns whether the crash point was reached.
async fn fail_over_and_resync(kills_survivor: bool, crash_points: u32) -> bool {
    let mut site = Site::start(5, Ha::Restart).await;
    let (lost, survivor) = (site.primary, site.secondary);
    let mut victim = Some(if kills_survivor { survivor } else { lost });
    site.cluster.cut_power(lost).await;
    site.cluster.drbd().hang_after(&name(victim.unwrap()), crash_points);

    site.finish(&mut victim, |cluster| {
        let vm = get(cluster, "db");
        is_up(cluster, &vm) && cluster.runs_on(vm.meta.uid) == [survivor]
    })
    .await;
    assert_eq!(site.writes_on(survivor).await, [1]);
    site.write(survivor, 2).await;

    site.cluster.start(lost).await;
    site.finish(&mut victim, |cluster| current(cluster).len() == 2).await;
    site.assert_converges(&[1, 2]).await;
    victim.is_none()
}

#[test]
fn a_failover_and_a_resync_finish_at_every_crash_point() {
    for kills_survivor in [true, false] {
        let is_reached =
            |points: &u32| run_simulated(fail_over_and_resync(kills_survivor, *points));
        let crash_points = (0..100).take_while(is_reached).count();
        assert!((4..100).contains(&crash_points), "{crash_points} crash points");
    }
}

#[test]
fn a_replaced_copy_is_kept_if_it_took_writes_alone_before_it_was_disconnected() {
    // The primary fences its peer, and then disconnects.
    for crash_points in 0..3 {
        run_simulated(async move {
            let mut site = Site::start(3, Ha::None).await;
            let (drbd, primary) = (site.cluster.drbd(), name(site.primary));
            drbd.hang_after(&primary, crash_points);
            site.move_replica(site.third()).await;
            site.cluster.wait_until("the crash point", |_| drbd.has_hung(&primary)).await;
            drbd.break_disk(&primary, true);
            site.write(site.primary, 2).await;

            site.cluster.cut_power(site.primary).await;
            site.cluster.heal().await;
            site.assert_converges(&[1, 2]).await;
        });
    }
}

#[test]
fn a_disk_that_drbd_refuses_to_attach_is_still_distrusted_after_a_boot() {
    run_simulated(async {
        let mut site = Site::start(3, Ha::None).await;
        let (drbd, primary) = (site.cluster.drbd(), name(site.primary));
        site.cluster.cut_replication(site.secondary);
        site.write(site.primary, 2).await;
        site.cluster.kill(site.primary).await;
        site.cluster.heal_network();
        sleep(Duration::from_secs(10)).await;
        drbd.break_disk(&primary, true);
        site.write(site.primary, 3).await;

        site.cluster.cut_replication(site.secondary);
        sleep(Duration::from_secs(10)).await;
        drbd.break_disk(&primary, false);
        site.cluster.start(site.primary).await;
        sleep(Duration::from_secs(10)).await;
        site.cluster.cut_power(site.primary).await;
        site.cluster.start(site.primary).await;
        sleep(Duration::from_secs(30)).await;
        site.cluster.heal().await;
        site.assert_converges(&[1, 2, 3]).await;
    });
}

#[test]
fn a_rebooted_member_lets_no_primary_outside_the_set_complete_a_write() {
    run_simulated(async {
        let mut site = Site::start(5, Ha::None).await;
        let (drbd, primary) = (site.cluster.drbd(), name(site.primary));
        drbd.break_disk(&primary, true);
        site.write(site.primary, 2).await;
        site.cluster.wait_until("one copy", |cluster| current(cluster).len() == 1).await;
        drbd.break_disk(&primary, false);
        drbd.attach(site.volume, &primary).unwrap();
        let is_syncing = |cluster: &TestCluster| {
            let status = super::volume(cluster).status;
            status.replica_report(&primary).is_some_and(|report| !report.has_failed())
        };
        site.cluster.wait_until("the report", is_syncing).await;
        site.cluster.kill(site.primary).await;
        sleep(Duration::from_secs(5)).await;

        site.cluster.cut_power(site.secondary).await;
        assert!(!drbd.write(site.volume, &primary, 3));
        site.cluster.start(site.secondary).await;
        sleep(Duration::from_secs(30)).await;
        assert!(!drbd.write(site.volume, &primary, 3));

        site.cluster.start(site.primary).await;
        site.write(site.primary, 3).await;
        site.assert_converges(&[1, 2, 3]).await;
    });
}

#[test]
fn a_stale_primary_does_not_take_its_disk_back_while_it_waits_for_its_peer() {
    run_simulated(async {
        let mut site = Site::start(5, Ha::None).await;
        let (drbd, primary) = (site.cluster.drbd(), name(site.primary));
        site.cluster.cut_power(site.secondary).await;
        assert!(!drbd.write(site.volume, &primary, 2));
        drbd.break_disk(&primary, true);
        assert!(!drbd.write(site.volume, &primary, 2));
        site.cluster.cut_replication(site.secondary);
        site.cluster.start(site.secondary).await;
        sleep(Duration::from_secs(20)).await;
        drbd.break_disk(&primary, false);
        sleep(Duration::from_mins(1)).await;
        assert_eq!(drbd.stored(site.volume, &primary), None);
        assert_eq!(current(&site.cluster), [name(site.secondary)]);

        site.cluster.heal_network();
        site.write(site.primary, 2).await;
        assert_eq!(drbd.stored(site.volume, &name(site.secondary)), Some([1, 2].into()));
    });
}
