//! One host fails in part, and stays so. Its fault is named, costs the other hosts no guest, and
//! leaves nothing behind once it is repaired.

use std::collections::BTreeSet;
use std::time::Duration;

use novacron_control::cluster::settings;
use novacron_model::cluster::settings::ClusterSettingsPatch;
use novacron_model::compute::vm::{Ha, VmSpec};
use novacron_model::{Name, Seconds};
use novacron_store::Store;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::failover::{self, MACHINES, get, is_up, launch_as};
use crate::fixture;
use crate::test_cluster::{PartialFault, SHARED, TestCluster, alerts, name, run_simulated};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A fault must be named within this time.
const DETECTION_TIME: Duration = Duration::from_mins(1);
/// Covers the delay before a pool counts as lost, and the restart.
const FAILOVER_TIME: Duration = Duration::from_mins(3);
const RECOVERY_TIME: Duration = Duration::from_mins(2);

/// Three voters with the default settings. Host `n` runs the HA VM `vm<n>` from the shared pool.
async fn cluster_with_guests(seed: u64) -> TestCluster {
    let cluster = TestCluster::seeded(MACHINES, seed, None).await;
    cluster.activate_version().await;
    cluster.set_ha_timeout(Seconds(15)).await.unwrap();
    set_evacuation(&cluster, true).await;

    for host in 1..=MACHINES {
        let spec = VmSpec { initial_node: Some(name(host)), ..vm_spec() };
        let uid = launch_as(&cluster, &vm_name(host), spec).await;
        assert_eq!(cluster.runs_on(uid), [host]);
    }
    cluster.wait_until("a healthy cluster", |cluster| cluster.problems().is_empty()).await;

    // Each node gets the longer timeout with its next renewal.
    sleep(Duration::from_secs(5)).await;
    cluster
}

/// Restricts egress too, as on a new cluster. The problem list would otherwise ask for that.
async fn set_evacuation(cluster: &TestCluster, is_on: bool) {
    let patch = ClusterSettingsPatch {
        evacuate_impaired_nodes: Some(is_on),
        restrict_egress: Some(true),
        ..Default::default()
    };
    cluster.user.admit(|request| Ok(settings::update(request, patch.clone())?.0)).await.unwrap();
}

/// Its default NIC makes the VM depend on its host's front link.
fn vm_spec() -> VmSpec {
    let mut disks = fixture::spec().disks;
    disks[0].pool = Some(Name::new(SHARED).unwrap());
    VmSpec { disks, nics: None, ..failover::spec(Ha::Restart) }
}

fn vm_name(host: u64) -> String {
    format!("vm{host}")
}

fn uid(cluster: &TestCluster, host: u64) -> Uuid {
    get(cluster, &vm_name(host)).meta.uid
}

/// Whether the problem list and a built-in alert rule both name the host.
fn is_named(cluster: &TestCluster, host: u64) -> bool {
    let quoted = format!("\"{}\"", name(host));
    let alerts = alerts(&cluster.store.snapshot(), cluster.user.clock.now());
    [cluster.problems(), alerts].iter().all(|texts| texts.iter().any(|it| it.contains(&quoted)))
}

/// Waits until `holds`, and fails if the guest of any host but `victim` stops even for a moment.
async fn watch_bystanders(
    cluster: &TestCluster,
    victim: u64,
    (what, limit): (&str, Duration),
    holds: impl Fn() -> bool,
) {
    let bystanders = (1..=MACHINES).filter(|host| *host != victim);
    let guests: Vec<_> = bystanders.map(|host| (host, uid(cluster, host))).collect();

    let deadline = Instant::now() + limit;
    while !holds() {
        for (host, uid) in &guests {
            assert_eq!(cluster.runs_on(*uid), [*host], "the guest of n{host}, before {what}");
        }
        assert!(Instant::now() < deadline, "timed out: {what}: {:#?}", cluster.problems());
        sleep(POLL_INTERVAL).await;
    }
}

/// Injects the fault on the leader and on a follower, in one cluster each.
fn survives(fault: PartialFault) {
    for (seed, at_leader) in [(0, true), (1, false), (2, true), (3, false)] {
        println!("seed {seed}, at the leader: {at_leader}");
        run_simulated(async {
            let mut cluster = cluster_with_guests(seed).await;
            if seed >= 2 {
                cluster.network.lose_silently();
            }
            let leader = cluster.store.leader().unwrap().number();
            let victim = if at_leader { leader } else { leader % MACHINES + 1 };
            fail_and_repair(&mut cluster, fault, victim).await;
        });
    }
}

async fn fail_and_repair(cluster: &mut TestCluster, fault: PartialFault, victim: u64) {
    cluster.impair(victim, fault);
    let own = uid(cluster, victim);
    match fault {
        // Neither harms a guest that runs, so the guest must need its host.
        PartialFault::BrokenDriver => cluster.machines[&victim].node.world.crash(own),
        PartialFault::DroppedJumboFrames => cluster.write_large_record(),
        PartialFault::Firewall | PartialFault::LostPool | PartialFault::PulledFrontCable => {}
    }
    let detection = ("the fault is named", DETECTION_TIME);
    watch_bystanders(cluster, victim, detection, || is_named(cluster, victim)).await;

    // Such a host runs its guests on, and only takes no new ones.
    let keeps_guests = matches!(fault, PartialFault::Firewall | PartialFault::DroppedJumboFrames);
    let settled_at = Instant::now() + FAILOVER_TIME;
    let wait = ("the end of the wait", FAILOVER_TIME * 2);
    watch_bystanders(cluster, victim, wait, || Instant::now() >= settled_at).await;
    assert!(is_up(cluster, &get(cluster, &vm_name(victim))), "{:#?}", cluster.problems());
    assert!(keeps_guests || cluster.runs_on(own) != [victim]);
    assert!(is_named(cluster, victim));

    let new = launch_as(cluster, "new", vm_spec()).await;
    assert_ne!(cluster.runs_on(new), [victim]);

    cluster.heal().await;
    let recovery = ("no problem is left", RECOVERY_TIME);
    watch_bystanders(cluster, victim, recovery, || cluster.problems().is_empty()).await;
    assert_eq!(cluster.guest_monitor.violations(), BTreeSet::new());
    assert_eq!(cluster.guest_monitor.needless_kills(), Vec::<String>::new());
}

#[test]
fn a_firewall_on_one_host_costs_no_guest() {
    survives(PartialFault::Firewall);
}

#[test]
fn dropped_jumbo_frames_cost_no_guest() {
    survives(PartialFault::DroppedJumboFrames);
}

#[test]
fn a_vm_leaves_a_host_that_cannot_start_guests() {
    survives(PartialFault::BrokenDriver);
}

#[test]
fn a_vm_leaves_a_host_that_has_lost_its_pool() {
    survives(PartialFault::LostPool);
}

#[test]
fn a_vm_leaves_a_host_whose_front_cable_is_pulled() {
    survives(PartialFault::PulledFrontCable);
}

#[tokio::test(start_paused = true)]
async fn a_flapping_front_link_moves_no_vm() {
    let mut cluster = cluster_with_guests(0).await;
    let own = uid(&cluster, 1);

    for _ in 0..10 {
        cluster.impair(1, PartialFault::PulledFrontCable);
        sleep(Duration::from_secs(5)).await;
        assert!(is_named(&cluster, 1));

        cluster.heal().await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.runs_on(own), [1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failover_ends_on_the_host_that_can_start_the_guest() {
    for broken in [2, 3] {
        let mut cluster = cluster_with_guests(0).await;
        cluster.impair(broken, PartialFault::BrokenDriver);
        cluster.cut_power(1).await;

        let healthy = 5 - broken;
        cluster.wait_until("vm1", |cluster| cluster.runs_on(uid(cluster, 1)) == [healthy]).await;
        let has_ended = |cluster: &TestCluster| {
            get(cluster, "vm1").status.placement.is_some_and(|it| it.failover.is_none())
        };
        cluster.wait_until("the end of the failover", has_ended).await;
        assert_eq!(cluster.guest_monitor.violations(), BTreeSet::new());
    }
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_still_reaches_its_disk_is_not_restarted() {
    let cluster = cluster_with_guests(0).await;
    cluster.machines[&1].node.pools.unmount(true);

    sleep(FAILOVER_TIME).await;
    assert!(is_named(&cluster, 1));
    assert_eq!(cluster.runs_on(uid(&cluster, 1)), [1]);
}

#[tokio::test(start_paused = true)]
async fn no_guest_is_restarted_if_most_hosts_have_lost_the_pool_or_evacuations_are_off() {
    for (hosts, is_on, reason) in
        [(2, true, "most nodes have that fault"), (1, false, "until an operator turns evacuations")]
    {
        let cluster = cluster_with_guests(0).await;
        set_evacuation(&cluster, is_on).await;
        (1..=hosts).for_each(|host| cluster.impair(host, PartialFault::LostPool));

        sleep(FAILOVER_TIME).await;
        for host in 1..=MACHINES {
            assert_eq!(cluster.runs_on(uid(&cluster, host)), [host]);
        }
        let shown = get(&cluster, "vm1").status.reason.unwrap();
        assert!(shown.contains(reason), "{shown}");
    }
}
