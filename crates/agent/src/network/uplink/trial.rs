//! Applies a change of an uplink, and undoes it unless the node still reaches the cluster, and its
//! guests still reach the LAN.

use std::time::Duration;

use novacron_model::network::uplink::{UplinkLink, UplinkNode, UplinkPhase};
use novacron_model::{Member, Name, Object, Uplink, status_reason};
use novacron_network::uplinks::{DesiredUplink, HostUplinks};
use novacron_store::object;
use tokio::time::{Instant, sleep, timeout};

use crate::node::Node;

/// The time in which links come up and a switch negotiates LACP.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const CONTACT_TIMEOUT: Duration = Duration::from_secs(20);
/// A NIC can take this long to negotiate its link after a change of its MTU.
const LINK_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const PEERS_MAX: usize = 3;

/// Applies new settings to an uplink, and undoes them unless the node still reaches the cluster and
/// its guests the LAN. `waiting` is this node's stored report.
///
/// Returns the reason if the settings have failed. `None` means that they were confirmed, that a
/// shutdown interrupted the trial, or that the node cannot configure links.
pub(super) async fn apply(
    node: &Node,
    uplink: &Object<Uplink>,
    desired: DesiredUplink,
    waiting: UplinkNode,
) -> Option<String> {
    let driver = node.config.network.uplinks()?;
    let name = uplink.name();

    // A commit of the `verifying` report proves contact with the cluster. But a sole voter commits
    // without any other node, so it must also connect to a peer. The peer and the LAN are required
    // only if they were reachable before the change.
    let has_peers = reaches_peer(node).await;
    let had_lan = outage(waiting.link, waiting.reason.as_deref()).is_none();
    let verifying = UplinkNode { phase: UplinkPhase::Verifying, ..waiting };

    tracing::info!(generation = uplink.meta.generation, "trying a change of an uplink");
    let trial = async {
        driver.begin_trial(desired).await.map_err(|error| error.message)?;
        // The links need time to come up, and the switch to negotiate LACP.
        sleep(SETTLE_TIME).await;

        let contact = timeout(CONTACT_TIMEOUT, make_contact(node, name, &verifying, has_peers));
        contact.await.map_err(|_| "it cut the node off from the cluster".to_owned())?;
        if had_lan {
            wait_for_lan(driver, name).await?;
        }

        driver.confirm_trial(name.to_owned()).await.map_err(|error| error.message)
    };
    let failure = match node.shutdown.run_until_cancelled(trial).await {
        Some(Ok(())) => {
            tracing::info!("confirmed a change of an uplink");
            return None;
        }
        Some(Err(reason)) => Some(reason),
        // A shutdown undoes the change without failing it, so the next daemon tries again.
        None => None,
    };

    tracing::warn!(uplink = name, reason = failure, "rolling back a change of an uplink");
    // A failure is only logged, because the next reconciliation also undoes an unconfirmed trial.
    if let Err(error) = driver.restore().await {
        tracing::warn!(%error, uplink = name, "cannot restore the previous links");
    }
    failure.map(|reason| format!("the change was rolled back: {reason}"))
}

/// Why guests may not reach the LAN through links in this state.
fn outage(link: UplinkLink, problem: Option<&str>) -> Option<&str> {
    let problem = problem.unwrap_or("it has no NIC");
    let is_cut_off = !link.carries_traffic() || status_reason::is_lacp_unanswered(problem);
    is_cut_off.then_some(problem)
}

async fn wait_for_lan(driver: &HostUplinks, name: &str) -> Result<(), String> {
    let deadline = Instant::now() + LINK_TIMEOUT;
    loop {
        let assessed = driver.assess_trial(name.to_owned()).await;
        let (link, problem) = assessed.map_err(|error| error.message)?;
        if link == UplinkLink::Unused {
            return Ok(());
        }

        match outage(link, problem.as_deref()) {
            None => return Ok(()),
            Some(problem) if Instant::now() > deadline => return Err(problem.to_owned()),
            Some(_) => sleep(RETRY_DELAY).await,
        }
    }
}

/// Returns once the node has opened a new connection to a peer, and committed a report.
async fn make_contact(node: &Node, name: &str, verifying: &UplinkNode, has_peers: bool) {
    while has_peers && !reaches_peer(node).await {
        sleep(RETRY_DELAY).await;
    }

    loop {
        let state = node.store.snapshot();
        let reported = match object::get::<Uplink>(&state, None, name) {
            Ok(Some(uplink)) => super::store_report(node, &state, &uplink, verifying).await.is_ok(),
            // The next pass removes the links of a deleted uplink.
            Ok(None) => return,
            // Only a commit proves the contact.
            Err(_) => false,
        };
        if reported {
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn reaches_peer(node: &Node) -> bool {
    let members = object::list::<Member>(&node.store.snapshot(), None);
    let others = members.iter().filter(|member| member.name() != node.name());
    let connect = |peer: Name| async move {
        matches!(timeout(CONNECT_TIMEOUT, node.config.peers.call(&peer)).await, Ok(Ok(_)))
    };

    let names = others.filter_map(|member| Name::new(member.name()).ok()).take(PEERS_MAX);
    let attempts: Vec<_> = names.map(connect).collect();
    futures::future::join_all(attempts).await.contains(&true)
}
