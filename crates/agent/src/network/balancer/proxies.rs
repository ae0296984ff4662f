//! Runs the proxies of the load balancers that are placed on this node, and removes the others.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use novacron_model::{LoadBalancer, Object};
use novacron_proxy::acme::Directory;
use novacron_store::{Key, object};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::Instrument;
use uuid::Uuid;

use super::host::Proxy;
use super::runner::Runner;
use crate::assigned_watch::{AssignedWatch, assigned};
use crate::log_span;
use crate::node::Node;

/// How often a proxy is observed, and so how soon a dead one is restarted.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The node's settings for load balancers.
#[derive(Debug, Clone)]
pub struct ProxySettings {
    /// Has one directory per load balancer, named by its uid.
    pub directory: PathBuf,
    pub acme: Option<Directory>,
}

/// The proxies of this node by uid, for metrics and live traffic.
#[derive(Default)]
pub(crate) struct Proxies(Mutex<BTreeMap<Uuid, Arc<Proxy>>>);

impl Proxies {
    /// Makes each proxy's next pass create its nftables table again if it is gone.
    pub(crate) fn recheck_firewalls(&self) {
        self.lock().values().for_each(|proxy| proxy.recheck_firewall());
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, Arc<Proxy>>> {
        self.0.lock()
    }
}

pub(crate) async fn run(node: Arc<Node>, settings: ProxySettings) {
    let mut watch = AssignedWatch::new(&node);
    let mut runners = BTreeMap::new();

    // The first pass adopts the proxies of an earlier daemon, or stops those that are not wanted.
    for uid in existing_proxies(&settings) {
        ensure_runner(&node, &settings, &mut runners, uid);
    }

    loop {
        let delay = Box::pin(reconcile_all(&node, &settings, &mut runners)).await;
        if watch.wait(&node, Instant::now() + delay).await.is_none() {
            return;
        }
    }
}

/// The uids of the load balancers that have a directory on this node.
fn existing_proxies(settings: &ProxySettings) -> Vec<Uuid> {
    let entries = match std::fs::read_dir(&settings.directory) {
        Ok(entries) => entries,
        Err(error) => {
            if error.kind() != std::io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot list the directories of load balancers");
            }
            return Vec::new();
        }
    };
    entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

fn ensure_runner(
    node: &Node,
    settings: &ProxySettings,
    runners: &mut BTreeMap<Uuid, Runner>,
    uid: Uuid,
) {
    if runners.contains_key(&uid) {
        return;
    }

    match Proxy::open(&settings.directory, uid) {
        Ok(proxy) => {
            node.proxies.lock().insert(uid, proxy.clone());
            runners.insert(uid, Runner::new(proxy, settings.acme.clone()));
        }
        Err(error) => tracing::warn!(%uid, %error, "cannot open the directory of a load balancer"),
    }
}

/// Stops the proxies that are no longer wanted, and reconciles the others. Returns the time until
/// the next pass.
///
/// A runner manages the proxy process of one load balancer, whose UID is its key in `runners`.
async fn reconcile_all(
    node: &Node,
    settings: &ProxySettings,
    runners: &mut BTreeMap<Uuid, Runner>,
) -> Duration {
    let state = node.store.snapshot();
    let mut wanted: Vec<(Key, Object<LoadBalancer>)> = Vec::new();
    for key in assigned::<LoadBalancer>(node, &state) {
        match object::by_key(&state, key.as_str()) {
            Ok(Some(balancer)) => wanted.push((key, balancer)),
            Ok(None) => {}
            Err(error) => {
                // Its proxy must not be mistaken for that of a deleted load balancer.
                tracing::warn!(%key, %error, "cannot read a load balancer");
                return super::RETRY_DELAY;
            }
        }
    }

    // Removals come first, because they free ports. A runner whose removal fails stays in
    // `runners`, so the next pass tries again.
    let is_gone = |uid: &&Uuid| wanted.iter().all(|(_, balancer)| balancer.meta.uid != **uid);
    let gone: Vec<Uuid> = runners.keys().filter(is_gone).copied().collect();
    for uid in gone {
        match runners[&uid].remove().await {
            Ok(()) => {
                tracing::info!(%uid, "stopped the proxy of a load balancer that has left the node");
                runners.remove(&uid);
                node.proxies.lock().remove(&uid);
            }
            Err(error) => tracing::warn!(%uid, %error, "cannot stop a load balancer"),
        }
    }

    let is_idle = runners.is_empty() && wanted.is_empty();
    let mut delay = if is_idle { node.config.timing.relist } else { POLL_INTERVAL };
    for (key, balancer) in &wanted {
        ensure_runner(node, settings, runners, balancer.meta.uid);
        // `ensure_runner` has logged why there is none, and the next pass tries again.
        let Some(runner) = runners.get_mut(&balancer.meta.uid) else { continue };

        let span = log_span::for_object(node, &state, key);
        match runner.reconcile(node, &state, key, balancer).instrument(span).await {
            Ok(next) => delay = delay.min(next),
            Err(error) => tracing::debug!(%key, %error, "cannot reconcile a load balancer"),
        }
    }
    delay
}
