//! Mirrors the progress trackers of other nodes while a local client is reading them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use novacron_model::task::Live;
use novacron_model::{Member, Name};
use novacron_store::object;
use tokio::io;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::cluster::rpc::PeerRequest;
use crate::cluster::rpc::frame::{read_json, write_json};
use crate::compute::access::Duplex;
use crate::node::Node;

/// Interval between two updates. Each update makes watchers read again, which keeps the
/// subscription alive.
const EVERY: Duration = Duration::from_millis(400);
/// Timeout for the next local read, and for the next update from the other node.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct RemoteProgress(Mutex<HashMap<Name, Followed>>);

struct Followed {
    looked: Instant,
    board: HashMap<Uuid, Live>,
}

impl RemoteProgress {
    fn lock(&self) -> MutexGuard<'_, HashMap<Name, Followed>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The last progress that node `of` reported for an object. The first call subscribes and returns
/// `None`.
pub(crate) fn refresh(node: &Arc<Node>, of: &Name, target: Uuid) -> Option<Live> {
    let (mut others, looked) = (node.others.lock(), Instant::now());
    let followed = others.entry(of.clone()).or_insert_with(|| {
        node.spawn(follow(node.clone(), of.clone()));
        Followed { looked, board: HashMap::new() }
    });
    followed.looked = looked;
    followed.board.get(&target).cloned()
}

async fn follow(node: Arc<Node>, of: Name) {
    let followed = async {
        if let Err(error) = copy(&node, &of).await {
            tracing::debug!(node = %of, %error, "cannot fetch task progress from the node");
            sleep(TIMEOUT).await;
        }
    };
    node.ending.run_until_cancelled(followed).await;
    node.others.lock().remove(&of);
    node.board.announce();
}

async fn copy(node: &Node, of: &Name) -> io::Result<()> {
    let line = timeout(TIMEOUT, node.config.neighbours.call(of)).await?;
    let mut line = line.map_err(io::Error::other)?;
    write_json(&mut line, &PeerRequest::Board).await?;
    loop {
        let board = timeout(TIMEOUT, read_json(&mut line)).await??;
        match node.others.lock().get_mut(of) {
            Some(followed) if followed.looked.elapsed() < TIMEOUT => followed.board = board,
            _ => return Ok(()),
        }
        node.board.announce();
    }
}

/// Streams this node's progress until the caller disconnects. Workers are refused, because they may
/// see only their own objects.
pub(crate) async fn show(node: &Node, to: &Name, mut line: Box<dyn Duplex>) {
    let sees_all = || {
        let member = object::get::<Member>(&node.store.snapshot(), None, to.as_str());
        member.ok().flatten().is_some_and(|member| member.spec.replica)
    };
    while sees_all() && write_json(&mut line, &node.board.all()).await.is_ok() {
        sleep(EVERY).await;
    }
}
