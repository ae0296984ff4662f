//! What one node's agent asks of another's: the first frame on each line says it.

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

/// For a caller to say what it wants.
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    /// Something of a VM comes.
    Carry(Order),
    /// How far the node's work is.
    Board,
}

pub(crate) async fn hear(node: Arc<Node>, from: Name, line: Box<dyn Duplex>) {
    // What takes long begins anew with the next daemon.
    let served = Box::pin(serve(&node, &from, line));
    if let Some(Err(error)) = node.ending.run_until_cancelled(served).await {
        tracing::warn!(%from, %error, "what another node has sent did not come whole");
    }
}

async fn serve(node: &Node, from: &Name, mut line: Box<dyn Duplex>) -> io::Result<()> {
    match timeout(PATIENCE, frame::read_json(&mut line)).await?? {
        Call::Carry(order) => carrier::take(node, from, order, line).await?,
        Call::Board => others::show(node, from, line).await,
    }
    Ok(())
}
