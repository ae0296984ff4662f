//! The list of node services, and the [`Stage`] of start-up at which each starts.
//!
//! * `StoreOpen`, once the daemon has locked the data directory, finished an interrupted restore or
//!   join, and opened the store: `trace-export`. A replica adds `store-monitor` and `check-in`, and
//!   a worker `view-sync` and `removal-monitor`.
//! * `Synced`, once it has caught up with the cluster and registered as a member: on a replica,
//!   `leader`, `autoscaler`, `removal-monitor` and `announce`.
//! * `AgentsStarted`: `metrics`, `remote-write` and `alerts`. A replica adds `history-sync`,
//!   `history-mirror`, `history-backfill`, `models`, `tiering`, `power`, `directory-sync`,
//!   `host-operations`, `state-backup`, `hypervisors` and `sites`.
//!
//! The daemon then serves the API and reports that it is ready.
//!
//! # Adding a service
//!
//! Put its work in `crates/leader` if only the leader does it, and otherwise in
//! `crates/node-services`. Construct it in a module of `services/`, and list that here. A
//! leader-only service starts on every replica and waits for leadership
//! (`crates/leader/src/leadership.rs`).

mod alerts;
mod autoscaler;
mod backup_metrics;
mod check_in;
mod directory_sync;
mod history;
mod host_operations;
pub mod hypervisors;
mod leader;
mod load_balancers;
mod metrics;
mod models;
mod power;
mod removal;
pub mod sites;
mod state_backup;
mod store;
pub mod support;
mod tiering;
mod traces;
pub mod validations;

use std::sync::Arc;

use novacron_cluster::service::{NodeService, Supervisor};
use novacron_model::Result;

use crate::server::Node;

/// The point of start-up at which a service starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The store is open, but may be empty or stale.
    StoreOpen,
    /// The store has caught up and this node is a registered member. Before that, a restored state
    /// still lists the members of its old cluster.
    Synced,
    /// The agents are running. The API is not served yet.
    AgentsStarted,
}

/// Creates a service, or returns `None` if it does not run on this node.
type Constructor = fn(&Node) -> Option<Arc<dyn NodeService>>;

/// All services in start order. They stop in reverse order, after the API and the agents and before
/// the cluster port and the store.
const SERVICES: &[(Stage, Constructor)] = &[
    (Stage::StoreOpen, store::failure_monitor),
    (Stage::StoreOpen, store::view_sync),
    (Stage::StoreOpen, traces::export_service),
    (Stage::StoreOpen, support::register),
    (Stage::StoreOpen, validations::register_measurements),
    (Stage::StoreOpen, removal::worker_monitor),
    (Stage::StoreOpen, check_in::replica_service),
    (Stage::Synced, leader::service),
    (Stage::Synced, autoscaler::service),
    (Stage::Synced, removal::replica_monitor),
    (Stage::Synced, check_in::announcement_service),
    (Stage::AgentsStarted, metrics::remote_write_service),
    (Stage::AgentsStarted, metrics::scrape_service),
    (Stage::AgentsStarted, history::sync_service),
    (Stage::AgentsStarted, history::mirror_service),
    (Stage::AgentsStarted, history::backfill_service),
    (Stage::AgentsStarted, alerts::service),
    (Stage::AgentsStarted, models::service),
    (Stage::AgentsStarted, tiering::service),
    (Stage::AgentsStarted, power::service),
    (Stage::AgentsStarted, directory_sync::service),
    (Stage::AgentsStarted, host_operations::service),
    (Stage::AgentsStarted, validations::service),
    (Stage::AgentsStarted, state_backup::service),
    (Stage::AgentsStarted, hypervisors::service),
    (Stage::AgentsStarted, sites::service),
    (Stage::AgentsStarted, load_balancers::register),
    (Stage::AgentsStarted, backup_metrics::register),
];

/// Starts the services of one stage and registers their routes.
pub fn start(stage: Stage, node: &Node, supervisor: &mut Supervisor) -> Result<()> {
    let constructors = SERVICES.iter().filter(|(start_stage, _)| *start_stage == stage);
    for service in constructors.filter_map(|(_, create)| create(node)) {
        for route in service.routes() {
            node.role.peer_services().add_route(route)?;
        }
        supervisor.start(service);
    }
    Ok(())
}
