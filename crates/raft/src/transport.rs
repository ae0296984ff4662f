//! The transport between members: mutual TLS with member certificates.
//!
//! ```text
//!  client ─┬─ rpc: calls ───▶ serve ─▶ RaftStore::handle_request
//!          └─ HTTP/2 ───────▶ serve ─▶ Handler
//! ```
//!
//! Raft traffic has its own connection with a framed protocol instead of HTTP (`rpc`). A second
//! connection carries all other requests between members. [`PeerConnections`] is the client and
//! [`serve`] the server; the [`Handler`] interprets the requests.

mod cleartext;
mod client;
mod fallback;
mod guarded;
mod redirects;
mod rpc;
mod server;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;

pub use cleartext::accept_cleartext;
pub use client::{PeerConnections, Tunnel, connect_pinned};
pub use server::{Caller, Handler, refuse, serve};

/// The ALPN protocol of [`PeerConnections::pipe`]: after its `CONNECT`, the stream is unframed.
const PIPE: &[u8] = b"http/1.1";

/// A tunnel's destination, encoded as the port in its request. Nothing listens on these ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// The member's API.
    Api = 443,
    /// The agent of its node.
    Agent = 444,
    /// The agent, on a pipe that continues without TLS.
    CleartextAgent = 445,
}

impl Service {
    /// The service that a tunnel's opening request names.
    pub fn asked_for<T>(request: &hyper::Request<T>) -> Option<Self> {
        let port = request.uri().port_u16()?;
        [Self::Api, Self::Agent, Self::CleartextAgent]
            .into_iter()
            .find(|service| *service as u16 == port)
    }
}

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// A streaming body.
pub fn streamed<E: Into<BoxError>>(
    pieces: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
) -> Body {
    StreamBody::new(pieces.map(|piece| piece.map(Frame::data).map_err(Into::into))).boxed_unsync()
}

/// A body that is fully in memory.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}
