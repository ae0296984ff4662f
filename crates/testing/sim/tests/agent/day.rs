//! Bad days of a whole cluster, each from a seed. Everything goes wrong at once while the cluster is in use; then it
//! stops going wrong, and all must be well again.
//!
//! ```text
//!  strikes: daemons, lines, disks, clocks, members ─┐
//!  users: migrate, stop and start VMs ──────────────┼─▶ lab ─▶ oracle: all the time, and in the evening
//!  clients, watches: write, read, follow ───────────┘
//! ```
//!
//! A seed fixes the dice, not the order in which tasks run that are ready at the same moment: a day that went wrong
//! may have to be lived some times. `NOVACRON_SEED=17` lives that one, `NOVACRON_DAYS=200` so many.

mod clients;
mod convergence;
mod faults;
mod history;
mod oracle;
mod users;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use novacron_raft_sim::Rng;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::lab::{Lab, Planted, play};
use oracle::{Oracle, Promise, Tally};

const STRIKES: u64 = 20;
/// The longest times between two of them: within a commit, a migration, an election, and beyond a lease.
const RESPITES_MS: [u64; 5] = [30, 500, 2_000, 3_000, 12_000];
const LONGEST: Duration = Duration::from_mins(15);
/// Each planted fault shows on one day in ten at least, so that none stays unseen for so many by chance.
const DAYS_TO_CATCH: u64 = 300;

/// Lives through a day, or until `promise` is broken.
fn live(seed: u64, planted: Option<(Planted, Promise)>) -> Arc<Oracle> {
    // Shown where the day ends in a panic.
    println!("seed {seed}");
    play(async {
        let mut lab = Lab::seeded(3 + seed % 3, seed, planted.map(|(fault, _)| fault)).await;
        let oracle = Oracle::of(&lab);
        tokio::select! {
            () = day(&mut lab, &oracle, Rng::new(seed)) => {}
            () = sleep(LONGEST) => oracle.hold(Promise::Heals, Err("the day does not end".to_owned())),
            () = oracle.watch(planted.map(|(_, promise)| promise)) => {}
        }
        oracle
    })
}

async fn day(lab: &mut Lab, oracle: &Arc<Oracle>, mut chance: Rng) {
    users::launch(lab).await;
    let mut busy = JoinSet::new();
    users::begin(lab, &mut chance, &mut busy);
    clients::begin(lab, oracle, &mut chance, &mut busy);
    let watches = watches::begin(lab, oracle, &mut chance);
    if chance.below(2) == 0 {
        lab.board.lose_silently();
    }
    for _ in 0..STRIKES {
        faults::strike(lab, oracle, &mut chance).await;
        let longest = chance.pick(&RESPITES_MS);
        sleep(Duration::from_millis(longest / 3 + chance.below(longest * 2 / 3))).await;
        if chance.below(3) == 0 {
            oracle.note("all is mended");
            lab.heal().await;
            sleep(Duration::from_millis(chance.below(4_000))).await;
        }
    }
    busy.shutdown().await;
    oracle.note("evening");
    oracle.hold(Promise::Heals, convergence::heal(lab).await);
    oracle.hold(Promise::Watches, watches.check(lab).await);
    oracle.conclude();
}

fn seeds() -> Vec<u64> {
    let given = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let days = 0..given("NOVACRON_DAYS").unwrap_or(3);
    days.map(|day| given("NOVACRON_SEED").unwrap_or(day)).collect()
}

#[test]
fn whatever_happens_the_cluster_keeps_its_word_and_heals() {
    let (mut tally, seeds) = (Tally::default(), seeds());
    for seed in &seeds {
        let oracle = live(*seed, None);
        assert!(oracle.is_content(), "seed {seed}:\n{}", oracle.report());
        oracle.count(&mut tally);
    }
    println!("{tally:?}");
    // Days on which nothing gets done would prove nothing.
    if seeds.len() >= 50 && seeds[0] != seeds[1] {
        for (what, least) in [("writes", 2500), ("vm.migrated", 200), ("vm.rescued", 20)] {
            assert!(tally[what] >= least, "too few of {what}");
        }
    }
}

fn is_caught(fault: Planted, by: Promise) -> bool {
    // A member that finds two truths may end the day in a panic, which does not count.
    let day = |seed| std::panic::catch_unwind(|| live(seed, Some((fault, by))).is_broken(by));
    (0..DAYS_TO_CATCH).any(|seed| day(seed).unwrap_or(false))
}

#[test]
fn a_skipped_fsync_is_caught() {
    assert!(is_caught(Planted::SkippedSyncs, Promise::Durable));
}

#[test]
fn a_stale_read_is_caught() {
    assert!(is_caught(Planted::StaleReads, Promise::Linearizable));
}

/// Who is elected so lacks entries, and those who have them refuse to give up what is committed.
#[test]
fn a_vote_granted_twice_is_caught() {
    assert!(is_caught(Planted::DoubleVotes, Promise::Calm));
}

#[test]
fn a_renewal_by_a_deposed_leader_is_caught() {
    assert!(is_caught(Planted::DeposedAnswers, Promise::RunsOnce));
}

#[test]
fn an_ignored_lease_is_caught() {
    assert!(is_caught(Planted::IgnoredLeases, Promise::RunsOnce));
}

#[test]
fn a_leader_that_does_not_wait_for_a_lease_is_caught() {
    assert!(is_caught(Planted::NoPatience, Promise::RunsOnce));
}

#[test]
fn a_migration_resumed_on_both_sides_is_caught() {
    assert!(is_caught(Planted::BothResume, Promise::RunsOnce));
}
