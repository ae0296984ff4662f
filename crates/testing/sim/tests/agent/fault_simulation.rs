//! Seeded fault simulation of a whole cluster. Overlapping faults are injected while the cluster is
//! in use; once they stop, it must converge.
//!
//! ```text
//!  faults: daemons, links, disks, clocks, members ──┐
//!  users: migrate, stop and start VMs ──────────────┼─▶ cluster ─▶ oracle: during and after
//!  clients, watches: write, read, follow ───────────┘
//! ```
//!
//! A seed fixes the random choices, but not the order of tasks that are ready at the same time, so
//! a failure may take several runs to reproduce. `NOVACRON_SEED=17` selects the seed and
//! `NOVACRON_RUNS=20` the number of full runs. Without the latter, there are three short ones.

mod clients;
mod convergence;
mod faults;
mod history;
mod oracle;
mod outages;
mod replication;
mod users;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use novacron_raft_sim::Rng;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::test_cluster::{InjectedBug, TestCluster, run_simulated};
use oracle::{EventCounts, Oracle, Property};

/// Some bugs need a cluster that has been through many elections and failovers.
const FAULTS_PER_RUN: u64 = 200;
/// For unoptimized builds, and for injected bugs, which show early.
const FAULTS_PER_SHORT_RUN: u64 = 20;
/// Maximum intervals between faults: within a commit, a migration or an election, and longer than a
/// lease.
const FAULT_INTERVALS_MS: [u64; 6] = [30, 500, 2_000, 3_000, 12_000, 30_000];
const RUN_TIMEOUT: Duration = Duration::from_hours(2);
/// Each injected bug shows within about twenty runs, so this many cannot miss it by chance.
const RUNS_TO_CATCH: u64 = 300;

/// Runs one simulation to its end, or until the given property is violated.
fn run_seed(seed: u64, faults: u64, injected_bug: Option<(InjectedBug, Property)>) -> Arc<Oracle> {
    // Shown if the run panics.
    println!("seed {seed}");
    run_simulated(async {
        let mut cluster =
            TestCluster::seeded(3 + seed % 3, seed, injected_bug.map(|(fault, _)| fault)).await;
        let oracle = Oracle::of(&cluster);
        tokio::select! {
            () = run_workload(&mut cluster, &oracle, faults, Rng::new(seed)) => {}
            () = sleep(RUN_TIMEOUT) => {
                oracle.record(Property::Converges, Err("the run timed out".to_owned()));
            }
            () = oracle.watch(injected_bug.map(|(_, property)| property)) => {}
        }
        oracle
    })
}

async fn run_workload(cluster: &mut TestCluster, oracle: &Arc<Oracle>, faults: u64, mut rng: Rng) {
    users::launch(cluster).await;
    let mut workload = JoinSet::new();
    users::spawn(cluster, &mut rng, &mut workload);
    clients::spawn(cluster, oracle, &mut rng, &mut workload);
    let _writers = replication::spawn(cluster, oracle);
    let watches = watches::spawn(cluster, oracle, &mut rng);
    if rng.below(2) == 0 {
        cluster.network.lose_silently();
    }
    for _ in 0..faults {
        faults::inject(cluster, oracle, &mut rng).await;
        let longest = rng.pick(&FAULT_INTERVALS_MS);
        sleep(Duration::from_millis(longest / 3 + rng.below(longest * 2 / 3))).await;
        if rng.below(3) == 0 {
            oracle.note("all faults are repaired");
            cluster.heal().await;
            sleep(Duration::from_millis(rng.below(4_000))).await;
        }
    }
    workload.shutdown().await;
    oracle.note("end of faults");
    oracle.record(Property::Converges, convergence::heal(cluster).await);
    oracle.record(Property::Watches, watches.check(cluster).await);
    oracle.conclude();
}

fn seeds() -> Vec<u64> {
    let given = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let runs = 0..given("NOVACRON_RUNS").unwrap_or(3);
    runs.map(|run| given("NOVACRON_SEED").unwrap_or(run)).collect()
}

/// In these runs, the target's copy of one volume fails while another volume is still being copied.
#[test]
fn a_migration_continues_after_its_targets_disk_has_failed() {
    for seed in [630, 896] {
        let oracle = run_seed(seed, FAULTS_PER_SHORT_RUN, None);
        assert!(oracle.is_ok(), "seed {seed}:\n{}", oracle.report());
    }
}

#[test]
fn random_faults_violate_no_property() {
    let (mut counts, seeds) = (EventCounts::default(), seeds());
    let is_long = std::env::var_os("NOVACRON_RUNS").is_some();
    let faults = if is_long { FAULTS_PER_RUN } else { FAULTS_PER_SHORT_RUN };
    for seed in &seeds {
        let oracle = run_seed(*seed, faults, None);
        assert!(oracle.is_ok(), "seed {seed}:\n{}", oracle.report());
        oracle.count(&mut counts);
    }
    println!("{counts:?}");
    // Runs that make no progress would prove nothing.
    if seeds.len() >= 10 && seeds[0] != seeds[1] {
        for (what, minimum) in
            [("writes", 2500), ("vm.migrated", 200), ("vm.rescued", 20), ("volume.synced", 100)]
        {
            assert!(counts[what] >= minimum, "too few of {what}");
        }
    }
}

fn is_caught(fault: InjectedBug, property: Property) -> bool {
    // A member that detects divergent logs may panic, which does not count.
    let catches = |seed| {
        let run = || run_seed(seed, FAULTS_PER_SHORT_RUN, Some((fault, property)));
        std::panic::catch_unwind(|| run().is_broken(property))
    };
    (0..RUNS_TO_CATCH).any(|seed| catches(seed).unwrap_or(false))
}

#[test]
fn a_skipped_fsync_is_caught() {
    assert!(is_caught(InjectedBug::SkippedSyncs, Property::Durable));
}

#[test]
fn a_stale_read_is_caught() {
    assert!(is_caught(InjectedBug::StaleReads, Property::Linearizable));
}

/// A leader elected this way lacks entries, and other members refuse to overwrite committed ones.
#[test]
fn a_vote_granted_twice_is_caught() {
    assert!(is_caught(InjectedBug::DoubleVotes, Property::NoPanics));
}

#[test]
fn a_renewal_by_a_deposed_leader_is_caught() {
    assert!(is_caught(InjectedBug::DeposedRenewals, Property::RunsOnce));
}

#[test]
fn an_ignored_lease_is_caught() {
    assert!(is_caught(InjectedBug::IgnoredLeases, Property::RunsOnce));
}

#[test]
fn a_needless_kill_is_caught() {
    assert!(is_caught(InjectedBug::KillsInsteadOfFreezes, Property::NoNeedlessKills));
}

#[test]
fn a_leader_that_does_not_wait_for_a_lease_is_caught() {
    assert!(is_caught(InjectedBug::EarlyLeaseExpiry, Property::RunsOnce));
}

#[test]
fn a_write_without_fencing_is_caught() {
    assert!(is_caught(InjectedBug::UnfencedWrites, Property::Replicated));
}

#[test]
fn a_migration_resumed_on_both_sides_is_caught() {
    assert!(is_caught(InjectedBug::BothResume, Property::RunsOnce));
}
