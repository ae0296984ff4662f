//! Agent-to-agent RPC: the first frame on each connection is the request.

pub(crate) mod frame;

use std::sync::Arc;
use std::time::Duration;

use novacron_model::Name;
use serde::{Deserialize, Serialize};
use tokio::io;
use tokio::time::timeout;

use crate::access::Duplex;
use crate::board::others;
use crate::carrier::{self, Order};
use crate::node::Node;

/// Timeout for the caller to send its request.
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    /// A migration stream for a VM.
    Carry(Order),
    /// A subscription to the node's task progress.
    Board,
}

pub(crate) async fn hear(node: Arc<Node>, from: Name, line: Box<dyn Duplex>) {
    // A long transfer is cancelled on shutdown and restarts with the next daemon.
    let served = Box::pin(serve(&node, &from, line));
    if let Some(Err(error)) = node.ending.run_until_cancelled(served).await {
        tracing::warn!(%from, %error, "transfer from another node was incomplete");
    }
}

async fn serve(node: &Node, from: &Name, mut line: Box<dyn Duplex>) -> io::Result<()> {
    match timeout(PATIENCE, frame::read_json(&mut line)).await?? {
        Call::Carry(order) => carrier::take(node, from, order, line).await?,
        Call::Board => others::show(node, from, line).await,
    }
    Ok(())
}
