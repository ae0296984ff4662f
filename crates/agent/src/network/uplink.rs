//! Keeps this node's uplinks built, applies a change when it is this node's turn, and reports.

mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use novacron_model::cluster::condition::ConditionType;
use novacron_model::monitoring::event::Level;
use novacron_model::network::uplink::{self, UplinkLink, UplinkMode, UplinkNode, UplinkPhase};
use novacron_model::{Error, Network, Node as NodeKind, Object, Result, Uplink, key};
use novacron_network::uplinks::{DesiredUplink, LinkMonitor, ObservedUplink, UplinkSettings};
use novacron_store::{Key, ReadExt, Selection, Snapshot, object};
use serde::Deserialize;
use tokio::time::sleep;
use tracing::Instrument;
use uuid::Uuid;

use crate::cluster::conditions::Observation;
use crate::node::Node;
use crate::{log_span, report};

/// LACP changes its state without a notification, so an impaired uplink is checked this often.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Collects the notifications of several changes to the host's links.
const NOTIFICATION_DELAY: Duration = Duration::from_millis(300);

/// The rollbacks that the store does not have yet, by the uid of their uplink.
type Rollbacks = BTreeMap<Uuid, Rollback>;

struct Rollback {
    /// The generation of the spec that was undone.
    generation: u64,
    reason: String,
}

/// Reconciles the uplinks whenever they or the host's links change, and periodically. An uplink is
/// the set of NICs through which a node connects guests to a physical LAN.
pub(crate) async fn run(node: Arc<Node>) {
    let mut links = match node.config.network.uplinks() {
        Some(driver) => driver.changes(),
        None => Box::pin(futures::stream::pending()),
    };
    let mut rollbacks = Rollbacks::new();

    while !node.shutdown.is_cancelled() {
        let state = node.store.snapshot();
        let prefix = key::prefix::<Uplink>(None);
        let has_uplinks = state.scan(&prefix, &prefix).next().is_some();
        let watch = |kind: &str| node.store.watch(Selection::Prefix(kind.into()), state.revision());
        let mut watches = vec![watch("uplink/")];
        if has_uplinks {
            // The networks decide which VLANs an uplink carries.
            watches.push(watch("network/"));
        }

        let is_healthy = reconcile(&node, &state, &mut rollbacks).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "the uplinks are not reported yet");
            false
        });

        // LACP changes its state without a notification, so an impaired uplink is polled often,
        // which also retries a failed pass. Healthy ones share the interval of usage reports.
        let interval = if is_healthy { node.config.timing.usage } else { RECHECK_INTERVAL };
        tokio::select! {
            () = node.shutdown.cancelled() => return,
            () = sleep(interval) => {}
            is_store_open = super::next_change(&mut watches) => if !is_store_open { return; },
            // The delay lets several changes of the host's links arrive before the next pass.
            Some(()) = links.next() => if has_uplinks { sleep(NOTIFICATION_DELAY).await },
        }
    }
}

/// Repairs and reports this node's uplinks, and tries at most one change of their settings. Returns
/// `true` if all are known to be healthy; otherwise the caller checks again soon.
async fn reconcile(node: &Node, state: &Snapshot, rollbacks: &mut Rollbacks) -> Result<bool> {
    // The driver removes every uplink that is not listed, and a snapshot that lacks this node
    // cannot be trusted to list them.
    if state.get(&key::object::<NodeKind>(None, node.name())).is_none() {
        return Ok(false);
    }

    let uplinks = read_all(state)?;
    let desired: Vec<_> =
        uplinks.iter().map(|uplink| desired_uplink(node, state, uplink)).collect::<Result<_>>()?;

    // The driver only repairs the settings that are in effect. Changed settings go through a trial
    // below, which undoes them if they cut the node off.
    let observed = match node.config.network.uplinks() {
        Some(driver) => driver.reconcile(desired.clone()).await,
        None => Err(Error::unsupported("the node cannot configure its host's links")),
    };
    let observed = observed.unwrap_or_else(|error| vec![Err(error); uplinks.len()]);

    // The driver returns one observation for each desired uplink, in the same order.
    let links = uplinks.iter().zip(&observed).filter_map(|(uplink, it)| link_condition(uplink, it));
    node.conditions.set(ConditionType::Uplink, links.collect(), node.now());

    let mut is_healthy = true;
    for ((uplink, desired), observed) in uplinks.iter().zip(desired).zip(observed) {
        let observed = observed.unwrap_or_else(|error| failed_observation(&desired, error));
        let current = build_report(node, uplink, &desired, observed, rollbacks);
        is_healthy &= current.reason.is_none();

        // Nodes apply a change in turn, each only after its `Waiting` report has been stored.
        if uplink.status.on(node.name()) != Some(&current) {
            store_report(node, state, uplink, &current).await?;
        } else if current.phase == UplinkPhase::Waiting && has_turn(node, uplink) {
            let uplink_key = Key::from(key::object::<Uplink>(None, uplink.name()));
            let span = log_span::for_object(node, state, &uplink_key);
            let rollback = trial::apply(node, uplink, desired, current).instrument(span).await;
            if let Some(reason) = rollback {
                let generation = uplink.meta.generation;
                rollbacks.insert(uplink.meta.uid, Rollback { generation, reason });
            }
            // The trial has outdated the remaining observations. The next pass reports its result.
            return Ok(false);
        }
        // `rollbacks` keeps a rollback only until the stored report is up to date.
        rollbacks.remove(&uplink.meta.uid);
    }
    Ok(is_healthy)
}

/// `None` if the uplink has no NIC on this node.
fn link_condition(
    uplink: &Object<Uplink>,
    observed: &Result<ObservedUplink>,
) -> Option<Observation> {
    let observed = observed.as_ref().ok()?;
    let observation = match observed.link {
        UplinkLink::Unused => return None,
        UplinkLink::Up | UplinkLink::Degraded => Observation::ok(),
        // The links of a new uplink are still being built.
        UplinkLink::Down if observed.mode.is_none() => Observation::unknown("it is not built"),
        UplinkLink::Down => {
            Observation::failed(observed.problem.as_deref().unwrap_or("it is down"))
        }
    };
    Some(observation.named(uplink.name()))
}

/// Fails if one cannot be decoded, because its links would be removed.
fn read_all(state: &Snapshot) -> Result<Vec<Object<Uplink>>> {
    let prefix = key::prefix::<Uplink>(None);
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    specs.filter_map(|record| object::by_key(state, record.key.as_str()).transpose()).collect()
}

fn desired_uplink(node: &Node, state: &Snapshot, uplink: &Object<Uplink>) -> Result<DesiredUplink> {
    let nics = uplink.spec.nics_of(node.name()).to_vec();
    Ok(DesiredUplink {
        name: uplink.name().to_owned(),
        uid: uplink.meta.uid,
        settings: UplinkSettings { nics, bond: uplink.spec.bond, mtu: uplink.spec.mtu },
        vlans: vlan_tags(state, uplink.name())?,
    })
}

/// The VLAN tags of an uplink's networks. The driver removes all other VLANs, so this decodes only
/// the two fields that it needs, and fails if they are unreadable.
fn vlan_tags(state: &Snapshot, uplink: &str) -> Result<BTreeSet<u16>> {
    #[derive(Deserialize)]
    struct NetworkRecord {
        spec: VlanFields,
    }
    #[derive(Deserialize)]
    struct VlanFields {
        uplink: Option<String>,
        vlan: Option<u16>,
    }

    let mut tags = BTreeSet::new();
    for network_key in super::network_keys(state) {
        if let Some(network) = state.read::<NetworkRecord>(network_key.as_str())?
            && network.spec.uplink.as_deref() == Some(uplink)
        {
            tags.extend(network.spec.vlan);
        }
    }
    Ok(tags)
}

/// Stands in for an uplink that could not be observed. That is no fault on a node without its NICs.
fn failed_observation(desired: &DesiredUplink, error: Error) -> ObservedUplink {
    let is_unused = desired.settings.nics.is_empty();
    ObservedUplink {
        is_current: is_unused,
        obstacle: if is_unused { None } else { Some(error.message) },
        link: if is_unused { UplinkLink::Unused } else { UplinkLink::Down },
        problem: None,
        mode: None,
        nics: Vec::new(),
    }
}

fn has_turn(node: &Node, uplink: &Object<Uplink>) -> bool {
    uplink.status.rollout.as_ref().is_some_and(|rollout| {
        rollout.node == node.config.node && rollout.generation == uplink.meta.generation
    })
}

/// This node's report on an uplink. `rollbacks` has the changes that this node has undone but not
/// reported yet.
fn build_report(
    node: &Node,
    uplink: &Object<Uplink>,
    desired: &DesiredUplink,
    observed: ObservedUplink,
    rollbacks: &Rollbacks,
) -> UplinkNode {
    let generation = uplink.meta.generation;
    let on_node = |problem: &String| format!("on node \"{}\", {problem}", node.name());

    // A generation that was rolled back keeps that phase, so that it is not tried again.
    let stored = uplink.status.on(node.name()).filter(|stored| {
        stored.generation == generation && stored.phase == UplinkPhase::RolledBack
    });
    let rollback_reason = match rollbacks.get(&uplink.meta.uid) {
        Some(unreported) if unreported.generation == generation => {
            Some(on_node(&unreported.reason))
        }
        _ => stored.and_then(|stored| stored.reason.clone()),
    };

    // A `problem` says why the link is not up; an `obstacle`, why the settings cannot be applied.
    let problem = observed.problem.as_ref().map(on_node);
    let (phase, reason) = if observed.is_current {
        (UplinkPhase::Applied, problem)
    } else if rollback_reason.is_some() {
        (UplinkPhase::RolledBack, rollback_reason)
    } else if let Some(obstacle) = &observed.obstacle {
        (UplinkPhase::Blocked, Some(on_node(obstacle)))
    } else {
        (UplinkPhase::Waiting, problem)
    };

    UplinkNode {
        node: node.config.node.clone(),
        generation,
        phase,
        link: observed.link,
        mode: observed.mode,
        nics: observed.nics,
        vlans: desired.vlans.iter().copied().collect(),
        reason,
    }
}

/// Stores this node's report, with an event if the uplink has a new problem or has come up.
///
/// Fails if the uplink or this node's stored report has changed since `state`. A delayed commit,
/// such as that of a trial that lost contact with the cluster, therefore cannot overwrite a later
/// report, or report on an uplink that was edited or recreated meanwhile.
async fn store_report(
    node: &Node,
    state: &Snapshot,
    uplink: &Object<Uplink>,
    current: &UplinkNode,
) -> Result<()> {
    let uplink_key = Key::from(key::object::<Uplink>(None, uplink.name()));
    let section = format!("{}/{}", uplink::NODES, node.name());
    let mut txn = report::section(state, &uplink_key, &section, current)?
        .require(report::unchanged(state, uplink_key.as_str()))
        .require(report::unchanged(state, &key::section(uplink_key.as_str(), &section)));

    let name = uplink.name();
    let before = uplink.status.on(node.name());
    let has_changed = before.is_none_or(|before| before.reason != current.reason);
    let was_up = before.is_some_and(|before| before.link == UplinkLink::Up);
    if has_changed && let Some(reason) = &current.reason {
        let text = format!("uplink \"{name}\": {reason}");
        report::add_event(&mut txn, node, uplink, Level::Warning, "uplink.degraded", text)?;
    } else if current.link == UplinkLink::Up && !was_up {
        let text = format!("uplink \"{name}\" is up on node \"{}\"", node.name());
        report::add_event(&mut txn, node, uplink, Level::Info, "uplink.up", text)?;
    }

    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))
}

/// Checks that a network's uplink, if it has one, serves it on this node. Tenants read the error,
/// so it names no NIC.
///
/// Returns `None` while there is no answer: the uplink is missing or unreadable, or this node has
/// not yet reported on it with the network's VLAN.
pub(super) fn check(
    node: &Node,
    state: &Snapshot,
    network: &Object<Network>,
) -> Option<Result<()>> {
    let Some(name) = &network.spec.uplink else { return Some(Ok(())) };
    let uplink = object::get::<Uplink>(state, None, name.as_str()).skip_undecodable()?;
    let here = uplink.status.on(node.name())?;
    if network.spec.vlan.is_some_and(|tag| !here.vlans.contains(&tag)) {
        return None;
    }

    let problem = match here.link {
        UplinkLink::Unused => "has no NIC",
        UplinkLink::Down => "is down",
        _ if network.spec.filter && here.mode == Some(UplinkMode::Macvtap) => {
            "uses macvtap, which cannot filter,"
        }
        UplinkLink::Up | UplinkLink::Degraded => return Some(Ok(())),
    };
    Some(Err(Error::unavailable(format!(
        "uplink \"{name}\" {problem} on node \"{}\"",
        node.name()
    ))))
}

#[cfg(test)]
mod tests {
    use novacron_store::{MemStore, Put, Store, Txn};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_undecodable_network_keeps_its_vlan() {
        let network_key = Key::from(key::object::<Network>(Some(Uuid::from_u128(1)), "app"));
        let record = json!({"spec": {"kind": 0, "uplink": "lan", "vlan": 20}});
        let mut txn = Txn::new();
        txn.puts.push(Put::json(network_key, &record).unwrap());
        let store = MemStore::new();
        store.commit(txn).await.unwrap();

        assert_eq!(vlan_tags(&store.snapshot(), "lan").unwrap(), BTreeSet::from([20]));
    }
}
