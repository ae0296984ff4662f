//! Connections from this server to the APIs of other nodes.

use async_trait::async_trait;
use axum::body::Body;
use axum::http::{Request, header};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use novacron_base::task::spawn;
use novacron_model::{Error, Result};

use crate::agents::Duplex;
use crate::auth::Caller;
use crate::forward::{CALLER, caller_header};

#[async_trait]
pub trait Nodes: Send + Sync + 'static {
    /// Whether this server handles the node's requests itself.
    fn serves(&self, node: &str) -> bool;

    /// Opens an HTTP/1.1 connection to another node's API, authenticated as a member.
    async fn connect(&self, node: &str) -> Result<Box<dyn Duplex>>;
}

/// Sends a `GET` to another member's API as `local_node` and returns the whole body.
pub async fn get_from_node(
    nodes: &dyn Nodes,
    node: &str,
    local_node: &str,
    path: &str,
) -> Result<Bytes> {
    let failed = |error: &dyn std::fmt::Display| {
        Error::unavailable(format!("node \"{node}\" does not respond: {error}"))
    };

    let stream = TokioIo::new(nodes.connect(node).await?);
    let (mut sender, connection) =
        http1::handshake(stream).await.map_err(|error| failed(&error))?;
    // The connection ends with the request, which also reports its errors.
    spawn(connection);

    let request = Request::get(path)
        .header(header::HOST, "node")
        .header(CALLER, caller_header(&Caller::of_node(local_node))?)
        .body(Body::empty());
    let request = request.map_err(|error| Error::internal(error.to_string()))?;

    let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
    if !response.status().is_success() {
        return Err(failed(&response.status()));
    }
    let body = response.into_body().collect().await.map_err(|error| failed(&error))?;
    Ok(body.to_bytes())
}

/// A worker's connection to the API of a member with a replica.
#[async_trait]
pub trait Upstream: Send + Sync + 'static {
    /// Opens an HTTP/1.1 connection. The receiving member authenticates each caller itself.
    async fn connect(&self) -> Result<Box<dyn Duplex>>;
}

/// A standalone server.
#[derive(Debug, Clone, Copy)]
pub struct NoPeers;

#[async_trait]
impl Nodes for NoPeers {
    fn serves(&self, _node: &str) -> bool {
        true
    }

    async fn connect(&self, node: &str) -> Result<Box<dyn Duplex>> {
        Err(Error::unavailable(format!("node \"{node}\" cannot be reached from here")))
    }
}
