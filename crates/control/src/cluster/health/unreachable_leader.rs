//! Recognizes a leader that the nodes cannot connect to.
//!
//! Raft's heartbeats use the leader's connections, and lease renewals those of the nodes. A firewall
//! on the leader's host can drop the renewals alone. No voter then starts an election, and every
//! healthy node looks silent.

use std::time::Duration;

use novacron_model::cluster::lease::SUSPECT_AFTER;
use novacron_model::cluster::node::{Health, NodeState, PlannedRestart};
use novacron_model::{Node, Result, key};
use novacron_store::{Snapshot, object};

use super::{ABSENCE, HEALTH, LeaseTable};

/// A single silent node says nothing about the leader.
const SILENT_NODES_MIN: usize = 2;

impl LeaseTable {
    /// Whether enough nodes are silent for [`Self::check_reachability`] to find anything.
    pub fn has_silent_nodes(&self, now: Duration) -> bool {
        let silent = self.nodes.keys().filter(|node| self.is_silent(node, now));
        silent.count() >= SILENT_NODES_MIN
    }

    /// Returns `false` if the silence of the nodes is probably the fault of `leader`, which should
    /// then resign. No node is lost until a whole lease after that.
    ///
    /// `voters` are the other voters that acknowledge the leader's heartbeats.
    pub fn check_reachability(
        &mut self,
        state: &Snapshot,
        leader: &str,
        voters: &[String],
        now: Duration,
    ) -> bool {
        // Without another voter, nobody could take over.
        if voters.is_empty() {
            return true;
        }

        let mut renewing = 0;
        let mut silent = Vec::new();
        for node in self.nodes.keys().filter(|node| *node != leader) {
            if !self.is_silent(node, now) {
                renewing += 1;
            } else if should_renew(state, node, voters.contains(node)).unwrap_or(false) {
                silent.push(node);
            }
        }
        if silent.len() < SILENT_NODES_MIN {
            return true;
        }

        // These voters are known to be up.
        let silent_voters = silent.iter().filter(|node| voters.contains(node)).count();
        let are_most_voters_silent = silent_voters * 2 > voters.len();

        // These nodes may be down, as after a power cut in their rack. They will then never renew
        // with the next leader, which therefore declares them lost.
        let stopped = silent.iter().filter(|node| self.nodes[**node].last_renewal.is_some());
        let have_most_stopped =
            !self.has_tried_to_resign && stopped.count() * 2 > silent.len() + renewing;

        let is_unreachable = are_most_voters_silent || have_most_stopped;
        if is_unreachable {
            self.unreachable_at = Some(now);
        }
        !is_unreachable
    }

    /// Records that no other voter has taken over. Nodes that may be down are then lost as usual.
    pub fn record_failed_resignation(&mut self) {
        self.has_tried_to_resign = true;
    }

    fn is_silent(&self, node: &str, now: Duration) -> bool {
        let last_renewal = self.nodes.get(node).and_then(|lease| lease.last_renewal);
        now.saturating_sub(last_renewal.unwrap_or(self.started)) >= SUSPECT_AFTER
    }
}

/// Whether nothing explains the node's silence yet.
fn should_renew(state: &Snapshot, node: &str, acknowledges_heartbeats: bool) -> Result<bool> {
    let node_key = key::object::<Node>(None, node);
    let absence: Option<PlannedRestart> = object::section(state, &node_key, ABSENCE)?;
    if state.get(&node_key).is_none() || absence.is_some_and(|absence| !absence.is_suspension) {
        return Ok(false);
    }

    let health: Option<Health> = object::section(state, &node_key, HEALTH)?;
    let health = health.map_or(NodeState::Ready, |health| health.state);
    Ok(acknowledges_heartbeats || matches!(health, NodeState::Ready | NodeState::Suspect))
}
