//! Admission of uplinks, and the planner that lets one node at a time change its links.

use novacron_model::cluster::node::NodeState;
use novacron_model::network::NetworkSpec;
use novacron_model::network::uplink::{
    NODES, ROLLOUT, UplinkLink, UplinkMode, UplinkNode, UplinkPhase, UplinkRollout, UplinkSpec,
    UplinkState, UplinkStatus, link_id,
};
use novacron_model::request::Draft;
use novacron_model::{Error, Node, Object, Result, Uplink, key, missing_object};
use novacron_store::version::UPLINKS;
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object};

use crate::admission::{Admitted, Request, Resource, require_unchanged, require_unchanged_record};
use crate::cluster::host_operation;
use crate::cluster::member::version;
use crate::cluster::worker::{Sections, WorkerRules, Write};
use crate::index::row;
use crate::kind::{Controlled, Hooks, QuotaUsage, Since};
use crate::plan::Plan;
use crate::reference;

/// Index of uplinks by the ID in their links' names.
const LINK_ID_INDEX: &str = "uplink-link-id";
const UPLINKS_MAX: usize = 32;

impl Controlled for Uplink {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(UPLINKS, "an uplink"),
        planner: Some(|state, key, _, _| plan(state, key)),
        // Another one may wait for its turn.
        related: Some(|state, _| all(state)),
        quota: QuotaUsage::None,
        tasks: None,
        worker: Some(WorkerRules {
            global: Some(|_| true),
            sections: Sections::PerNode {
                list: NODES,
                shared: Some(|state, view, uplink| {
                    view.add_record(state, &key::section(uplink, ROLLOUT));
                }),
            },
            writes: &[(
                NODES,
                Write::OwnReport(|json| Some(serde_json::from_str::<UplinkNode>(json).ok()?.node)),
            )],
            ..WorkerRules::REFERENCED
        }),
    };
}

impl Resource for Uplink {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        check(request.state, &meta.name, &draft.spec, &UplinkSpec::default())?;
        if all(request.state).len() >= UPLINKS_MAX {
            return Err(Error::conflict(format!("a cluster has at most {UPLINKS_MAX} uplinks")));
        }

        let (index, id) = row(LINK_ID_INDEX, &link_id(&meta.name));
        if !request.state.indexed(&index, &id, "").is_empty() {
            let message = "its links would have the same names as those of another uplink";
            return Err(Error::conflict(message).at("meta.name").hint("choose another name"));
        }
        txn.preconditions.push(Precondition::NoIndex(index.clone(), id.clone()));

        let uplink = Object::<Self> { meta, spec: draft.spec, status: UplinkStatus::default() };
        request.put_new(&mut txn, &uplink, vec![(index, id)])?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        check(request.state, old.name(), &new.spec, &old.spec)?;

        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    /// Corrects the status that a reader sees for nodes that do not respond, or have not reported
    /// yet. Nodes take turns to apply a change, and `status.rollout` names the one whose turn it
    /// is.
    fn complete(state: &Snapshot, uplink: &mut Object<Self>) {
        // A node that is down cannot withdraw its report, and must not keep the uplink `changing`.
        // A rollback and a turn in progress stay visible, because they hold up the other nodes.
        let rollout = uplink.status.rollout.as_ref().map(|rollout| rollout.node.clone());
        uplink.status.nodes.retain(|report| {
            is_responding(state, report.node.as_str())
                || report.phase == UplinkPhase::RolledBack
                || rollout.as_ref() == Some(&report.node)
        });
        <Self as novacron_model::Kind>::summarize(&uplink.meta, &uplink.spec, &mut uplink.status);

        let status = &mut uplink.status;
        if let Some(node) = rollout.filter(|node| !is_responding(state, node.as_str())) {
            status.reason = Some(format!(
                "the change waits for node \"{node}\", which is not responding; if its machine is \
                 off, run `novacron node fence {node}`"
            ));
            for report in status.nodes.iter_mut().filter(|report| report.node == node) {
                report.link = UplinkLink::Down;
            }
        }

        // A node that responds keeps the uplink `changing` until its first report, unless a
        // rollback has made it `failed`, which must stay visible.
        let is_awaited = |node: &Object<Node>| {
            host_operation::is_responding(node) && status.on(node.name()).is_none()
        };
        let is_rolled_back = status.rolled_back_node(uplink.meta.generation).is_some();
        if !is_rolled_back && host_operation::hosts(state).iter().any(is_awaited) {
            status.state = UplinkState::Changing;
        }
    }
}

/// Validates a spec: new overrides must name existing nodes, and no other uplink may have its NICs.
fn check(state: &Snapshot, name: &str, spec: &UplinkSpec, old: &UplinkSpec) -> Result<()> {
    spec.check()?;

    let nodes = object::list::<Node>(state, None);
    for entry in spec.overrides.iter().filter(|entry| !old.overrides.contains(entry)) {
        if nodes.iter().all(|node| node.name() != entry.node.as_str()) {
            let message = missing_object::message("node", &entry.node);
            return Err(Error::invalid("spec.overrides", message).hint("see `novacron node list`"));
        }
    }

    let others = object::try_list::<Uplink>(state, None)?;
    for other in others.iter().filter(|other| other.name() != name) {
        for node in nodes.iter().filter(|node| node.status.remote.is_none()).map(Object::name) {
            let theirs = other.spec.nics_of(node);
            if let Some(nic) = spec.nics_of(node).iter().find(|nic| theirs.contains(nic)) {
                let owner = other.name();
                let message = format!("NIC {nic} of node \"{node}\" belongs to uplink \"{owner}\"");
                return Err(Error::conflict(message).at("spec.nics"));
            }
        }
    }
    Ok(())
}

/// Admits a new network to the uplink that it names.
pub(super) fn admit_network(state: &Snapshot, txn: &mut Txn, spec: &NetworkSpec) -> Result<()> {
    let Some(name) = &spec.uplink else { return Ok(()) };
    version::require(state, UPLINKS, "a network on an uplink")?;
    let uplink = reference::find::<Uplink>(state, txn, None, name.as_str(), "spec.uplink")?;
    if !spec.filter {
        return Ok(());
    }

    let shared = uplink.status.nodes.iter().find(|node| node.mode == Some(UplinkMode::Macvtap));
    let Some(shared) = shared else { return Ok(()) };
    let message = format!(
        "uplink \"{name}\" uses macvtap on node \"{}\", which bypasses filters and security groups",
        shared.node
    );
    Err(Error::invalid("spec.filter", message).hint("give the uplink a NIC of its own there"))
}

/// Lets the nodes that have rolled the current spec back try it again.
///
/// One of them gets the next turn in the rollout. Fails if that turn cannot start, because a node
/// is changing this or another uplink.
pub fn retry(request: &mut Request<'_>, uplink: &Object<Uplink>) -> Result<Admitted> {
    let uplink_key = key::object::<Uplink>(None, uplink.name());
    let mut txn = Txn::new();
    // Deleting a node's report of its rollback lets it try again.
    for node in uplink.status.nodes.iter().filter(|node| node.phase == UplinkPhase::RolledBack) {
        let section = key::section(&uplink_key, &format!("{NODES}/{}", node.node));
        require_unchanged_record(&mut txn, request.state, &section);
        txn.deletes.push(Key::from(section));
    }

    // Only one node at a time may change its links, across all uplinks, so that a bad change cuts
    // off at most one. The node that has rolled the current spec back goes first, before the change
    // reaches any other.
    if let Some(rolled_back) = uplink.status.rolled_back_node(uplink.meta.generation) {
        if !require_no_rollout(&mut txn, request.state) {
            return Err(
                Error::conflict("a node is changing an uplink").hint("try again in a minute")
            );
        }

        let turn =
            UplinkRollout { node: rolled_back.node.clone(), generation: rolled_back.generation };
        object::put_section(&mut txn, request.state, &uplink_key, ROLLOUT, &turn, Vec::new())?;

        let text = format!("uplink \"{}\" is retried on node \"{}\"", uplink.name(), turn.node);
        request.record_event(&mut txn, "uplink.retried", &uplink.reference(), text)?;
    }
    Ok(Admitted::done(txn))
}

/// The keys of all uplinks.
pub(crate) fn all(state: &Snapshot) -> Vec<Key> {
    let prefix = key::prefix::<Uplink>(None);
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    specs.map(|record| record.key.clone()).collect()
}

/// Adds the precondition that no node has a turn for any uplink, and returns whether that holds.
fn require_no_rollout(txn: &mut Txn, state: &Snapshot) -> bool {
    let rollouts: Vec<String> =
        all(state).iter().map(|uplink| key::section(uplink.as_str(), ROLLOUT)).collect();
    let is_free = rollouts.iter().all(|rollout| state.get(rollout).is_none());
    txn.preconditions.extend(rollouts.into_iter().map(|key| Precondition::Absent(key.into())));
    is_free
}

fn node_state(state: &Snapshot, node: &str) -> Result<Option<NodeState>> {
    Ok(object::get::<Node>(state, None, node)?.map(|node| node.status.state))
}

fn is_responding(state: &Snapshot, node: &str) -> bool {
    matches!(
        node_state(state, node).skip_undecodable(),
        Some(NodeState::Ready | NodeState::Maintenance)
    )
}

/// Rolls out an uplink's spec to one node at a time. A node may change its links only during its
/// turn, while `status.rollout` names it. Each call ends a finished turn or starts the next.
fn plan(state: &Snapshot, uplink_key: &str) -> Result<Plan> {
    let Some(uplink) = object::by_key::<Uplink>(state, uplink_key)? else {
        return Ok(Plan::default());
    };
    let status = &uplink.status;
    let generation = uplink.meta.generation;
    let rollout_key = key::section(uplink_key, ROLLOUT);
    let mut txn = Txn::new();

    if let Some(turn) = &status.rollout {
        let has_finished = status.on(turn.node.as_str()).is_some_and(|report| {
            report.generation > turn.generation
                || (report.generation == turn.generation && !report.phase.is_unfinished())
        });

        // A node keeps its turn while it does not respond, because the change may be the reason.
        let is_gone =
            matches!(node_state(state, turn.node.as_str())?, None | Some(NodeState::Fenced));
        if has_finished || is_gone {
            require_unchanged_record(&mut txn, state, &rollout_key);
            txn.deletes.push(Key::from(rollout_key));
        }
        // `txn` is empty while the turn lasts. The next turn is given in a later pass.
        return Ok(Plan::commit(txn));
    }

    // A change that one node had to roll back must not reach the others.
    if status.rolled_back_node(generation).is_some() {
        return Ok(Plan::default());
    }

    // All uplinks share one turn, so that a bad change cuts off at most one node. The call returns
    // whether the turn is free, and makes `txn` require that it is still free at commit.
    if !require_no_rollout(&mut txn, state) {
        return Ok(Plan::default());
    }

    let next = status.nodes.iter().find(|report| {
        report.generation == generation
            && report.phase == UplinkPhase::Waiting
            && is_responding(state, report.node.as_str())
    });
    let Some(next) = next else { return Ok(Plan::default()) };

    require_unchanged(&mut txn, None, &uplink);
    let turn = UplinkRollout { node: next.node.clone(), generation };
    object::put_section(&mut txn, state, uplink_key, ROLLOUT, &turn, Vec::new())?;
    Ok(Plan::commit(txn))
}
