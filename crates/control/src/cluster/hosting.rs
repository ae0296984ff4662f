//! Decides whether a node can host a VM, a gateway or a load balancer now.
//!
//! Everything that chooses a node asks [`Needs::check`]. The scheduler adds what depends on the
//! other VMs, such as capacity and placement groups.
//!
//! A condition must never start a cascade. Only a failure counts against a node: `unknown` does not,
//! and a node of an older release has no conditions.

use std::fmt;

use novacron_model::cluster::condition::{
    ConditionId, ConditionStatus, ConditionType, NodeCondition,
};
use novacron_model::cluster::node::NodeState;
use novacron_model::compute::driver::Driver;
use novacron_model::network::{NetworkKind, NetworkSpec};
use novacron_model::{Name, Node, Object};
use novacron_store::{Snapshot, object};

use crate::storage::storage_placement::{is_awaited, is_witness};

/// Why a node cannot host something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle<'a> {
    Unreported,
    NotReady,
    Maintenance,
    Witness,
    /// The node has not returned since the cluster was recovered.
    Awaited,
    /// The node would not learn of its new work.
    NoState,
    Failed(&'a NodeCondition),
}

impl fmt::Display for Obstacle<'_> {
    /// Writes a clause that follows a node's name, as in `node1: it is not ready`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreported => f.write_str("it has not reported yet"),
            Self::NotReady => f.write_str("it is not ready"),
            Self::Maintenance => f.write_str("it is in maintenance"),
            Self::Witness => f.write_str("it is a witness"),
            Self::Awaited => f.write_str("it has not come back since the cluster was recovered"),
            Self::NoState => f.write_str("it does not receive the cluster's state"),
            Self::Failed(condition) => write!(f, "it {}", condition.failure()),
        }
    }
}

/// Why the node takes no new work of any kind, if so.
pub(crate) fn unavailability(state: &Snapshot, node: &Object<Node>) -> Option<Obstacle<'static>> {
    let reception = node.status.condition(&ConditionId::of(ConditionType::State));
    if node.status.report.is_none() {
        Some(Obstacle::Unreported)
    } else if node.status.is_in_maintenance() {
        Some(Obstacle::Maintenance)
    } else if node.status.state != NodeState::Ready {
        Some(Obstacle::NotReady)
    } else if is_witness(state, node.name()) {
        Some(Obstacle::Witness)
    } else if is_awaited(state, node.name()) {
        Some(Obstacle::Awaited)
    } else if reception.is_some_and(NodeCondition::has_failed) {
        Some(Obstacle::NoState)
    } else {
        None
    }
}

/// Says that the work which a node already has cannot continue, and names the way out.
pub fn why_work_waits(state: &Snapshot, name: &Name) -> Option<String> {
    let waiting = format!("waiting for node \"{name}\"");
    let node = match object::get::<Node>(state, None, name.as_str()) {
        Ok(node) => node.filter(|node| node.status.report.is_some())?,
        Err(_) => return Some(format!("{waiting}, which cannot be read by this version")),
    };

    let lacks_state = node.status.failed_conditions().any(|it| it.kind == ConditionType::State);
    let cause = match node.status.state {
        NodeState::Suspect if node.status.is_restarting() => {
            "whose daemon is restarting".to_owned()
        }
        NodeState::Suspect => "which is not responding".to_owned(),
        NodeState::Lost | NodeState::Unknown => format!(
            "which is lost; start it, or confirm that it is off (CLI: `novacron node fence {name}`)"
        ),
        NodeState::Fenced => format!(
            "which is fenced; start it, or remove it (CLI: `novacron cluster remove {name} --force`)"
        ),
        NodeState::Ready | NodeState::Maintenance if lacks_state => {
            "which does not receive the cluster's state; check its firewall and its disk".to_owned()
        }
        NodeState::Ready | NodeState::Maintenance => return None,
    };
    Some(format!("{waiting}, {cause}"))
}

/// The conditions that a VM, a gateway or a load balancer depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Needs(Vec<ConditionId>);

impl Needs {
    /// A gateway or a load balancer connects the LAN with the overlay.
    pub fn of_gateway() -> Self {
        let types =
            [ConditionType::DefaultRoute, ConditionType::ClusterLink, ConditionType::Overlay];
        Self(types.map(ConditionId::of).into())
    }

    pub fn of_driver(driver: Driver) -> Self {
        Self(vec![ConditionId::named(ConditionType::Driver, driver.to_string())])
    }

    pub fn add_network(&mut self, network: &NetworkSpec) {
        match network.kind {
            NetworkKind::User => self.add(ConditionId::of(ConditionType::DefaultRoute)),
            // Its traffic leaves through its gateway, which may be on another node.
            NetworkKind::Managed => {
                self.add(ConditionId::of(ConditionType::ClusterLink));
                self.add(ConditionId::of(ConditionType::Overlay));
            }
            NetworkKind::Bridge => {
                if let Some(uplink) = &network.uplink {
                    self.add(ConditionId::named(ConditionType::Uplink, uplink.as_str()));
                } else if let Some(bridge) = &network.bridge {
                    self.add(ConditionId::named(ConditionType::Bridge, bridge));
                }
            }
        }
    }

    pub fn add(&mut self, id: ConditionId) {
        if !self.0.contains(&id) {
            self.0.push(id);
        }
    }

    /// Whether the node can take on the work that has these needs.
    pub fn check<'a>(&self, state: &Snapshot, node: &'a Object<Node>) -> Result<(), Obstacle<'a>> {
        let fault = self.faults(node).next().map(Obstacle::Failed);
        unavailability(state, node).or(fault).map_or(Ok(()), Err)
    }

    /// The needed conditions that have failed on the node.
    pub fn faults<'a>(&self, node: &'a Object<Node>) -> impl Iterator<Item = &'a NodeCondition> {
        let is_needed = |condition: &&NodeCondition| self.0.iter().any(|id| id.matches(condition));
        node.status.failed_conditions().filter(is_needed)
    }

    /// Leaves out the conditions that have failed on all of these nodes. Such a fault is no reason
    /// to prefer one of them, and may be a fault of the probe.
    pub fn without_common_faults<'a>(
        &self,
        nodes: &(impl Iterator<Item = &'a Object<Node>> + Clone),
    ) -> Self {
        let works_somewhere = |id: &&ConditionId| {
            nodes
                .clone()
                .any(|node| !node.status.condition(id).is_some_and(NodeCondition::has_failed))
        };
        Self(self.0.iter().filter(works_somewhere).cloned().collect())
    }

    /// Whether `target` is observed to have what has failed on `source`, and has had it for a while.
    pub fn is_better(
        &self,
        state: &Snapshot,
        target: &Object<Node>,
        source: &Object<Node>,
    ) -> bool {
        let is_confirmed = |fault: &NodeCondition| {
            let there = target.status.condition(&fault.id());
            there.is_some_and(|there| there.status == ConditionStatus::Ok && there.is_stable)
        };
        self.check(state, target).is_ok() && self.faults(source).all(is_confirmed)
    }

    /// The first of the `candidates` that can take the work.
    ///
    /// Work that an `impaired` node still does moves only to a better one. Other work has no node,
    /// and takes one with a fault rather than none.
    pub fn choose<T>(
        &self,
        state: &Snapshot,
        candidates: impl Iterator<Item = (T, Object<Node>)>,
        impaired: Option<&Object<Node>>,
    ) -> Option<T> {
        let mut fallback = None;
        for (candidate, node) in candidates {
            match (self.check(state, &node), impaired) {
                (Ok(()), Some(source)) if !self.is_better(state, &node, source) => {}
                (Ok(()), _) => return Some(candidate),
                (Err(Obstacle::Failed(_)), None) => fallback = fallback.or(Some(candidate)),
                (Err(_), _) => {}
            }
        }
        fallback
    }

    /// Whether the node should give up running work that has these needs: one of them has failed
    /// there for a while, and not on most nodes.
    pub fn should_leave(&self, state: &Snapshot, node: &Object<Node>) -> bool {
        self.faults(node).any(|fault| fault.is_stable && !is_widespread(state, fault))
    }
}

/// Whether most of the nodes that observe this condition have the same fault. Its cause then lies
/// outside of them, and the others could not take their work.
pub(crate) fn is_widespread(state: &Snapshot, fault: &NodeCondition) -> bool {
    let id = fault.id();
    let mut observed = 0;
    let mut failed = 0;
    for node in object::iter::<Node>(state, None).filter(|node| !is_witness(state, node.name())) {
        let status = node.status.condition(&id).map(|condition| condition.status);
        observed += usize::from(status.is_some_and(|status| status != ConditionStatus::Unknown));
        failed += usize::from(status == Some(ConditionStatus::Failed));
    }
    failed * 2 > observed
}
