//! Second failures after that of the disk under a running guest.

use std::time::Duration;

use novacron_control::compute::vm;
use novacron_model::Vm;
use novacron_model::compute::vm::Ha;
use novacron_model::request::StopRequest;
use novacron_model::storage::replication::ReplicaState;
use tokio::time::sleep;

use super::{LONG, Site, current, volume};
use crate::test_cluster::{name, run_simulated};

/// The primary's disk has missed write 2, and its resync has just begun.
async fn resyncing_primary() -> Site {
    let site = Site::start(3, Ha::None).await;
    let (drbd, primary) = (site.cluster.drbd(), name(site.primary));
    drbd.break_disk(&primary, true);
    site.write(site.primary, 2).await;
    site.cluster.wait_until("one copy", |cluster| current(cluster).len() == 1).await;
    drbd.break_disk(&primary, false);
    drbd.attach(site.volume, &primary).unwrap();
    site
}

#[test]
fn the_source_of_a_resync_is_attached_again_after_its_disk_has_failed() {
    run_simulated(async {
        let site = resyncing_primary().await;
        let (drbd, secondary) = (site.cluster.drbd(), name(site.secondary));
        drbd.break_disk(&secondary, true);
        assert!(!drbd.write(site.volume, &name(site.primary), 3));
        sleep(Duration::from_secs(20)).await;
        drbd.break_disk(&secondary, false);
        site.write(site.primary, 3).await;
        site.assert_converges(&[1, 2, 3]).await;
    });
}

#[test]
fn a_primary_whose_resync_failed_finds_its_peer_again_after_a_cut_link() {
    run_simulated(async {
        let site = resyncing_primary().await;
        let (drbd, primary) = (site.cluster.drbd(), name(site.primary));
        drbd.break_disk(&primary, true);
        site.write(site.primary, 3).await;
        site.cluster.cut_replication(site.primary);
        sleep(Duration::from_secs(20)).await;
        site.cluster.heal_network();
        sleep(Duration::from_secs(20)).await;
        drbd.break_disk(&primary, false);
        site.write(site.primary, 4).await;
        site.assert_converges(&[1, 2, 3, 4]).await;
    });
}

#[test]
fn a_guest_continues_when_the_second_of_two_failed_disks_works_again() {
    run_simulated(async {
        let site = Site::start(3, Ha::None).await;
        let (drbd, primary) = (site.cluster.drbd(), name(site.primary));
        drbd.break_disk(&primary, true);
        site.write(site.primary, 2).await;
        site.cluster.wait_until("one copy", |cluster| current(cluster).len() == 1).await;
        drbd.break_disk(&name(site.secondary), true);
        assert!(!drbd.write(site.volume, &primary, 3));
        sleep(Duration::from_secs(20)).await;
        drbd.break_disk(&name(site.secondary), false);
        site.write(site.primary, 3).await;
    });
}

#[test]
fn a_disk_under_a_running_guest_is_repaired_only_after_the_guest_has_stopped() {
    run_simulated(async {
        let site = Site::start(3, Ha::None).await;
        let (drbd, primary) = (site.cluster.drbd(), name(site.primary));
        drbd.break_disk(&primary, true);
        site.write(site.primary, 2).await;
        drbd.break_disk(&primary, false);
        sleep(LONG).await;
        let copy = &volume(&site.cluster).status.replicas[0];
        assert_eq!(copy.state, ReplicaState::Failed);
        assert!(copy.error.as_ref().unwrap().contains("migrate or restart"));

        let (user, body) = (&site.cluster.user, StopRequest::default());
        user.act::<Vm>("db", |request, vm| vm::restart(request, vm, &body)).await.unwrap();
        assert_eq!(site.writes_on(site.secondary).await, [1, 2]);
        site.assert_converges(&[1, 2]).await;
    });
}

#[test]
fn a_stale_copy_that_failed_can_be_promoted_after_a_reboot_of_its_host() {
    run_simulated(async {
        let mut site = Site::start(5, Ha::Restart).await;
        let (drbd, secondary) = (site.cluster.drbd(), name(site.secondary));
        drbd.break_disk(&secondary, true);
        site.write(site.primary, 2).await;
        site.cluster.wait_until("one copy", |cluster| current(cluster).len() == 1).await;
        site.cluster.cut_power(site.primary).await;
        sleep(LONG).await;
        let report = volume(&site.cluster).status.replica_report(&secondary).cloned();
        assert!(report.unwrap().has_failed());
        site.cluster.cut_power(site.secondary).await;
        drbd.break_disk(&secondary, false);
        site.cluster.start(site.secondary).await;
        sleep(Duration::from_secs(20)).await;
        site.promote(site.secondary).await.unwrap();
        assert_eq!(site.writes_on(site.secondary).await, [1]);
    });
}
