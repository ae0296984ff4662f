//! Mistakes that the product could have, made for it at its seams: an oracle that does not see them proves nothing.

use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt;
use novacron_agent::cluster::lease::{LeaseClient, RenewResponse};
use novacron_driver::Migration;
use novacron_driver::{Hypervisor, Phase};
use novacron_driver_sim::{SimHypervisor, SimWorld};
use novacron_host::watchdog::FencingWatchdog;
use novacron_leader::Clocks;

use super::Lab;
use super::clock::OwnClock;
use super::connections::ToLeader;
use super::overview::leads;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Planted {
    /// Disks say that they have synced, and have not.
    SkippedSyncs,
    /// Members answer reads without asking whether they know the newest.
    StaleReads,
    /// Everybody has everybody's vote.
    DoubleVotes,
    /// Who takes itself for the leader renews its node's lease, whether others confirm that or not.
    DeposedAnswers,
    /// Keepers end nobody.
    IgnoredLeases,
    /// Leaders call nodes lost before their leases have ended.
    NoPatience,
    /// A guest that goes on at its target does so at its source, too.
    BothResume,
}

/// What is not of one daemon's life.
pub fn plant(lab: &Lab) {
    let worlds: Vec<SimWorld> = lab.machines.values().map(|it| it.node.world.clone()).collect();
    match lab.planted {
        Some(Planted::DoubleVotes) => lab.board.grant_all_votes(),
        Some(Planted::BothResume) => {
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
                && source.observe(&guest).await.is_ok_and(|seen| seen.phase == Phase::Sent)
            {
                // It may have been ended in this moment.
                let _ = source.roll_back(&guest, false).await;
            }
        }
    }
}

/// By which a leader counts.
pub fn clocks(lab: &Lab, own: u64) -> Arc<dyn Clocks> {
    let clock = lab.machines[&own].clock.clone();
    if lab.planted == Some(Planted::NoPatience) {
        Arc::new(OwnClock::new(clock, 2.0))
    } else {
        clock
    }
}

pub fn keeper(lab: &Lab, own: u64) -> Arc<dyn FencingWatchdog> {
    let keeper = lab.machines[&own].keeper.clone();
    if lab.planted == Some(Planted::IgnoredLeases) {
        keeper.ignore();
    }
    Arc::new(keeper)
}

pub fn lessor(lab: &Lab, honest: ToLeader) -> Arc<dyn LeaseClient> {
    if lab.planted == Some(Planted::DeposedAnswers) {
        Arc::new(Deposed(honest))
    } else {
        Arc::new(honest)
    }
}

struct Deposed(ToLeader);

#[async_trait]
impl LeaseClient for Deposed {
    async fn renew(&self) -> RenewResponse {
        match self.0.renew().await {
            RenewResponse::Refused if leads(&self.0.store) => RenewResponse::Granted(0),
            answer => answer,
        }
    }
}
