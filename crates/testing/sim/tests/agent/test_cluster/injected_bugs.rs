//! Bugs injected at the product's interfaces, to prove that the oracle detects them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use futures::StreamExt;
use novacron_agent::cluster::lease::{LeaseClient, RenewResponse};
use novacron_driver::Migration;
use novacron_driver::{Hypervisor, Phase};
use novacron_driver_sim::{SimHypervisor, SimWorld};
use novacron_host::watchdog::FencingWatchdog;
use novacron_leader::Clocks;
use novacron_model::Seconds;
use novacron_model::cluster::lease::Grant;

use super::TestCluster;
use super::clock::SkewedClock;
use super::connections::SimLeaseClient;
use super::overview::leads;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedBug {
    /// Disks acknowledge syncs without performing them.
    SkippedSyncs,
    /// Members serve reads without a read index.
    StaleReads,
    /// Every vote is granted.
    DoubleVotes,
    /// A leader renews its own lease without a quorum, until it learns of its successor.
    DeposedRenewals,
    /// Watchdogs stop no guests.
    IgnoredLeases,
    /// Watchdogs kill the guests that they should freeze.
    KillsInsteadOfFreezes,
    /// Leaders declare nodes lost before their leases expire.
    EarlyLeaseExpiry,
    /// A guest that resumes on the target also resumes on the source.
    BothResume,
    /// A primary that loses its peer does not hold its writes.
    UnfencedWrites,
}

/// Injects the bugs that outlive a daemon.
pub fn inject(cluster: &TestCluster) {
    let worlds: Vec<SimWorld> = cluster.machines.values().map(|it| it.node.world.clone()).collect();
    match cluster.injected_bug {
        Some(InjectedBug::DoubleVotes) => cluster.network.grant_all_votes(),
        Some(InjectedBug::UnfencedWrites) => cluster.drbd().ignore_fencing(),
        Some(InjectedBug::BothResume) => {
            for target in &worlds {
                tokio::spawn(resume_sources(target.clone(), worlds.clone()));
            }
        }
        _ => {}
    }
}

async fn resume_sources(target: SimWorld, worlds: Vec<SimWorld>) {
    let mut events = SimHypervisor::new(target.clone()).events();
    let sources: Vec<_> = worlds.into_iter().map(SimHypervisor::new).collect();
    while let Some(event) = events.next().await {
        for source in &sources {
            if target.running().iter().any(|(uid, _)| *uid == event.uid)
                && let Ok(Some(guest)) = source.find(event.uid).await
                && source.observe(&guest).await.is_ok_and(|seen| seen.phase == Phase::Migrated)
            {
                // It may have been ended in this moment.
                let _ = source.roll_back(&guest, false).await;
            }
        }
    }
}

/// The clocks that the leader measures leases with.
pub fn clocks(cluster: &TestCluster, member_id: u64) -> Arc<dyn Clocks> {
    let clock = cluster.machines[&member_id].clock.clone();
    if cluster.injected_bug == Some(InjectedBug::EarlyLeaseExpiry) {
        Arc::new(SkewedClock::new(clock, 2.0))
    } else {
        clock
    }
}

pub fn watchdog(cluster: &TestCluster, member_id: u64) -> Arc<dyn FencingWatchdog> {
    let watchdog = cluster.machines[&member_id].watchdog.clone();
    let monitor = cluster.guest_monitor.clone();
    watchdog.observe_kills(move |guest| monitor.check_kill(member_id, guest));

    match cluster.injected_bug {
        Some(InjectedBug::IgnoredLeases) => watchdog.ignore(),
        Some(InjectedBug::KillsInsteadOfFreezes) => watchdog.never_freeze(),
        _ => {}
    }
    Arc::new(watchdog)
}

pub fn lessor(cluster: &TestCluster, inner: SimLeaseClient) -> Arc<dyn LeaseClient> {
    if cluster.injected_bug == Some(InjectedBug::DeposedRenewals) {
        Arc::new(Deposed { inner, was_leader: AtomicBool::new(false) })
    } else {
        Arc::new(inner)
    }
}

struct Deposed {
    inner: SimLeaseClient,
    /// Whether the member was the leader when it last knew of one. A leader that is cut off resigns
    /// before its lease expires, which would hide the bug.
    was_leader: AtomicBool,
}

#[async_trait]
impl LeaseClient for Deposed {
    async fn renew(&self) -> RenewResponse {
        let store = &self.inner.store;
        let knows_leader = store.leader().borrow().is_some();
        if knows_leader {
            self.was_leader.store(leads(store), Ordering::Relaxed);
        }

        match self.inner.renew().await {
            RenewResponse::Refused if self.was_leader.load(Ordering::Relaxed) => {
                RenewResponse::Granted(Grant { number: 0, length: Seconds(5), suspension: None })
            }
            response => response,
        }
    }
}
