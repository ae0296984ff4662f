//! Talks to the nodes' BMCs: every possible leader checks them, and the leader carries out power
//! operations and power fencing.

mod checks;
mod operations;

use std::sync::Arc;
use std::time::Duration;

use novacron_bmc::BmcClient;
use novacron_model::cluster::bmc::BmcSpec;
use novacron_model::{Error, Keyring, Name, Result};
use novacron_raft::RaftStore;

use crate::Clocks;
use crate::leadership::while_leading;

/// How often the store is examined for work.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct PowerControl {
    /// The name of this node.
    pub node: Name,
    pub store: Arc<RaftStore>,
    pub clocks: Arc<dyn Clocks>,
    pub keys: Keyring,
}

impl PowerControl {
    /// Runs on every replica until it is dropped or the store is closed.
    pub async fn run(&self) {
        tokio::select! {
            () = Box::pin(checks::run(self)) => {}
            () = Box::pin(while_leading(&self.store, || operations::run(self))) => {}
        }
    }

    fn connect(&self, spec: &BmcSpec) -> Result<BmcClient> {
        let missing = || Error::internal("the BMC has no password");
        BmcClient::new(spec, self.keys.open(spec.password.as_ref().ok_or_else(missing)?)?)
    }
}
