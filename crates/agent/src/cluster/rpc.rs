//! Agent-to-agent RPC: the first frame on each connection is the request.

pub mod frame;

use std::sync::Arc;
use std::time::Duration;

use novacron_model::Name;
use novacron_model::site::report::StreamTarget;
use serde::{Deserialize, Serialize};
use tokio::io;
use tokio::net::TcpStream;
use tokio::time::timeout;
use uuid::Uuid;

use crate::compute::access::Duplex;
use crate::compute::migration_transport::{self, StreamRequest};
use crate::node::Node;
use crate::progress::remote;
use crate::site::streams;

/// Timeout for the caller to send its request.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PeerRequest {
    /// A migration stream for a VM.
    #[serde(rename = "carry")]
    MigrationStream(StreamRequest),
    /// A subscription to the node's task progress.
    #[serde(rename = "board")]
    Progress,
    /// A worker's connection to a standby at another site.
    ToSite { site_uid: Uuid, target: StreamTarget },
    /// Another site's connection to a standby on this node.
    FromSite { site_uid: Uuid, target: StreamTarget },
}

pub(crate) async fn handle_connection(node: Arc<Node>, from: Name, connection: Box<dyn Duplex>) {
    run_until_shutdown(&node, &from, Box::pin(serve(&node, &from, connection))).await;
}

pub(crate) async fn handle_cleartext(node: Arc<Node>, from: Name, mut socket: TcpStream) {
    let served = async {
        let request = timeout(TIMEOUT, frame::read_json(&mut socket)).await??;
        let PeerRequest::MigrationStream(request) = request else {
            return Err(io::Error::other("the request needs an encrypted connection"));
        };
        migration_transport::accept_cleartext_stream(&node, &from, request, socket).await
    };
    run_until_shutdown(&node, &from, Box::pin(served)).await;
}

async fn run_until_shutdown(
    node: &Node,
    from: &Name,
    served: impl Future<Output = io::Result<()>>,
) {
    // A long transfer is cancelled on shutdown and restarts with the next daemon.
    if let Some(Err(error)) = node.shutdown.run_until_cancelled(served).await {
        tracing::warn!(%from, %error, "transfer from another node was incomplete");
    }
}

async fn serve(node: &Node, from: &Name, mut connection: Box<dyn Duplex>) -> io::Result<()> {
    let request = match timeout(TIMEOUT, frame::read_json(&mut connection)).await? {
        // The caller has only tested the connection.
        Err(error) if error.kind() != io::ErrorKind::InvalidData => return Ok(()),
        request => request?,
    };

    match request {
        PeerRequest::MigrationStream(request) => {
            migration_transport::accept_stream(node, from, request, connection).await?;
        }
        PeerRequest::Progress => remote::stream_progress(node, from, connection).await,
        PeerRequest::ToSite { site_uid, target } => {
            streams::relay_to_site(node, from, site_uid, target, connection).await?;
        }
        PeerRequest::FromSite { site_uid, target } => {
            streams::accept_relayed(node, from, site_uid, target, connection).await;
        }
    }
    Ok(())
}
