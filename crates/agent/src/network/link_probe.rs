//! Observes the host's links that guests depend on: that of the default route, that of the cluster
//! address, and the bridges of networks. The kernel reports their changes, and no packet is sent.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use novacron_model::cluster::condition::ConditionType;
use novacron_model::{Member, Network, Result, key};
use novacron_network::uplinks::{Carriers, LinkMonitor};
use novacron_store::{ReadExt, Selection, Snapshot, object};
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::data_path::RESOLVE_TIMEOUT;
use crate::cluster::conditions::{self, Observation};
use crate::node::Node;

/// Collects the notifications of several changes, such as those of a guest's start.
const NOTIFICATION_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Observes the links until the agent shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    let Some(host) = node.config.network.link_monitor() else { return };
    node.shutdown.run_until_cancelled(observe_forever(&node, host)).await;
}

async fn observe_forever(node: &Node, host: &dyn LinkMonitor) {
    let mut changes = futures::stream::select(host.changes(), node.config.network.route_changes());
    let mut carriers = None;
    let mut read_at = Instant::now();

    loop {
        let state = node.store.snapshot();
        let watch = |prefix: String| node.store.watch(Selection::Prefix(prefix), state.revision());
        let own_member = key::object::<Member>(None, node.name());
        let mut watches = [watch(key::prefix::<Network>(None)), watch(own_member)];

        if Instant::now() >= read_at {
            let read = host.carriers().await;
            let interval = if read.is_ok() { node.config.timing.relist } else { RETRY_DELAY };
            read_at = Instant::now() + interval;
            carriers = Some(read);
        }
        if let Some(carriers) = &carriers
            && let Err(error) = observe(node, &state, carriers).await
        {
            tracing::warn!(%error, "cannot observe the host's links");
        }
        drop(state);

        tokio::select! {
            () = sleep_until(read_at) => {}
            is_store_open = super::next_change(&mut watches) => if !is_store_open { return },
            Some(()) = changes.next() => {
                sleep(NOTIFICATION_DELAY).await;
                while changes.next().now_or_never().flatten().is_some() {}
                read_at = Instant::now();
            }
        }
    }
}

async fn observe(node: &Node, state: &Snapshot, carriers: &Result<Carriers>) -> Result<()> {
    let stored = conditions::stored(node, state)?;
    let last_link = |kind| stored.iter().find(|old| old.kind == kind)?.name.as_deref();
    let set = |kind, observations| node.conditions.set(kind, observations, node.now());

    let carriers = match carriers {
        Ok(carriers) => carriers,
        Err(error) => {
            for kind in [ConditionType::DefaultRoute, ConditionType::ClusterLink] {
                let name = last_link(kind).map(str::to_owned);
                set(kind, vec![Observation { name, ..Observation::unknown(&error.message) }]);
            }
            set(ConditionType::Bridge, Vec::new());
            return Ok(());
        }
    };

    // A route with several next hops works while one of them does.
    let default_links = carriers.default_links.iter().map(String::as_str);
    let best = default_links.max_by_key(|link| carriers.links.get(*link));
    let kind = ConditionType::DefaultRoute;
    set(kind, vec![observe_role(carriers, best, last_link(kind), "the host has no default route")]);

    let kind = ConditionType::ClusterLink;
    let link = cluster_link(node, state, carriers).await?;
    let missing = "no link has the node's cluster address";
    set(kind, vec![observe_role(carriers, link, last_link(kind), missing)]);

    let bridges = bridges(state).into_iter();
    set(ConditionType::Bridge, bridges.filter_map(|name| observe_link(carriers, &name)).collect());
    Ok(())
}

fn observe_link(carriers: &Carriers, link: &str) -> Option<Observation> {
    let observation = match carriers.links.get(link)? {
        true => Observation::ok(),
        false => Observation::failed(&format!("link {link} is down or has no carrier")),
    };
    Some(observation.named(link))
}

/// Observes the link that has a route or an address. Network managers remove both from a link that
/// is down, so the `last` such link then decides.
fn observe_role(
    carriers: &Carriers,
    current: Option<&str>,
    last: Option<&str>,
    why_missing: &str,
) -> Observation {
    let last_if_down = last.filter(|link| carriers.links.get(*link) == Some(&false));
    let observed = current.or(last_if_down).and_then(|link| observe_link(carriers, link));

    let reason = if current.is_some() { "its bridge has no NIC" } else { why_missing };
    let name = current.or(last).map(str::to_owned);
    observed.unwrap_or(Observation { name, ..Observation::unknown(reason) })
}

async fn cluster_link<'a>(
    node: &Node,
    state: &Snapshot,
    carriers: &'a Carriers,
) -> Result<Option<&'a str>> {
    if carriers.addresses.is_empty() {
        return Ok(None);
    }

    let Some(member) = object::get::<Member>(state, None, node.name())? else { return Ok(None) };
    let Ok(Ok(mut sockets)) = timeout(RESOLVE_TIMEOUT, lookup_host(member.spec.address)).await
    else {
        return Ok(None);
    };
    Ok(sockets.find_map(|socket| carriers.addresses.get(&socket.ip())).map(String::as_str))
}

/// The operator's bridges that networks use. A network that cannot be decoded is a problem of its
/// own, and must not hide the links of the others.
fn bridges(state: &Snapshot) -> BTreeSet<String> {
    let keys = super::network_keys(state).into_iter();
    let specs =
        keys.filter_map(|key| object::get_spec::<Network>(state, key.as_str()).skip_undecodable());
    specs.filter_map(|network| network.spec.bridge).collect()
}

#[cfg(test)]
mod tests {
    use novacron_model::cluster::condition::ConditionStatus::{Failed, Ok, Unknown};

    use super::*;

    #[test]
    fn a_link_that_has_lost_its_route_with_its_carrier_has_failed() {
        let links = [("eth0".to_owned(), false), ("eth1".to_owned(), true)].into();
        let carriers = Carriers { links, ..Carriers::default() };
        let status = |current, last| observe_role(&carriers, current, last, "no route").status;

        assert_eq!(status(Some("eth0"), None), Failed);
        assert_eq!(status(None, Some("eth0")), Failed);
        assert_eq!(status(Some("eth1"), Some("eth0")), Ok, "a backup route has taken over");
        assert_eq!(status(None, Some("eth1")), Unknown);
        assert_eq!(status(None, None), Unknown, "the host needs no default route");
    }
}
