//! Mirrors the progress trackers of other nodes while a local client is reading them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use novacron_model::task::Live;
use novacron_model::{Member, Name};
use novacron_store::{ReadExt, object};
use parking_lot::{Mutex, MutexGuard};
use tokio::io;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::cluster::rpc::PeerRequest;
use crate::cluster::rpc::frame::{read_json, write_json};
use crate::compute::access::Duplex;
use crate::node::Node;

/// Interval between two updates. Each update makes watchers read again, which keeps the
/// subscription alive.
const UPDATE_INTERVAL: Duration = Duration::from_millis(400);
/// Timeout for the next local read, and for the next update from the other node.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct RemoteProgress(Mutex<HashMap<Name, Subscription>>);

struct Subscription {
    last_read: Instant,
    progress: HashMap<Uuid, Live>,
}

impl RemoteProgress {
    fn lock(&self) -> MutexGuard<'_, HashMap<Name, Subscription>> {
        self.0.lock()
    }
}

/// The last progress that node `peer` reported for an object. The first call subscribes and returns
/// `None`.
pub(crate) fn refresh(node: &Arc<Node>, peer: &Name, target: Uuid) -> Option<Live> {
    let mut subscriptions = node.remote_progress.lock();
    let last_read = Instant::now();

    let subscription = subscriptions.entry(peer.clone()).or_insert_with(|| {
        node.spawn(subscribe(node.clone(), peer.clone()));
        Subscription { last_read, progress: HashMap::new() }
    });
    subscription.last_read = last_read;
    subscription.progress.get(&target).cloned()
}

async fn subscribe(node: Arc<Node>, peer: Name) {
    let subscription = async {
        if let Err(error) = receive_updates(&node, &peer).await {
            tracing::debug!(node = %peer, %error, "cannot fetch task progress from the node");
            sleep(TIMEOUT).await;
        }
    };
    node.shutdown.run_until_cancelled(subscription).await;

    node.remote_progress.lock().remove(&peer);
    node.progress.notify_changed();
}

async fn receive_updates(node: &Node, peer: &Name) -> io::Result<()> {
    let connection = timeout(TIMEOUT, node.config.peers.call(peer)).await?;
    let mut connection = connection.map_err(io::Error::other)?;
    write_json(&mut connection, &PeerRequest::Progress).await?;

    loop {
        let progress = timeout(TIMEOUT, read_json(&mut connection)).await??;
        match node.remote_progress.lock().get_mut(peer) {
            Some(subscription) if subscription.last_read.elapsed() < TIMEOUT => {
                subscription.progress = progress;
            }
            _ => return Ok(()),
        }
        node.progress.notify_changed();
    }
}

/// Streams this node's progress until the caller disconnects. Workers are refused, because they may
/// see only their own objects.
pub(crate) async fn stream_progress(node: &Node, to: &Name, mut connection: Box<dyn Duplex>) {
    let is_replica = || {
        let member = object::get::<Member>(&node.store.snapshot(), None, to.as_str());
        member.skip_undecodable().is_some_and(|member| member.spec.replica)
    };
    while is_replica() && write_json(&mut connection, &node.progress.all()).await.is_ok() {
        sleep(UPDATE_INTERVAL).await;
    }
}
