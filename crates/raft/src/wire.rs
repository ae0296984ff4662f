//! The wire between members: TLS in which both ends show the certificate of a member.
//!
//! ```text
//!  Links ─┬─ line: calls ───▶ serve ─▶ RaftStore::answer
//!         └─ HTTP/2 ────────▶ serve ─▶ Handler
//! ```
//!
//! What Raft says has a connection of its own, and frames instead of HTTP: `line`. Another one carries
//! whatever else one member asks of another. `links` is the near end, `serve` the far one; what a request
//! means is the [`Handler`]'s business.

mod line;
mod links;
mod serve;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;

pub use links::{Links, Tunnel, connect_pinned};
pub use serve::{Caller, Handler, refuse, serve};

/// What [`Links::pipe`] speaks: after its `CONNECT` there are no frames.
const PIPE: &[u8] = b"http/1.1";

/// Whom a tunnel leads to: the port that its request names, and nothing that anybody listens on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    /// The member's API.
    Api = 443,
    /// The agent of its node.
    Agent = 444,
}

impl Service {
    /// Of the request that a tunnel begins with.
    pub fn asked_for<T>(request: &hyper::Request<T>) -> Option<Self> {
        let port = request.uri().port_u16()?;
        [Self::Api, Self::Agent].into_iter().find(|service| *service as u16 == port)
    }
}

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
pub type Body = UnsyncBoxBody<Bytes, BoxError>;

/// A body that comes piece by piece.
pub fn streamed<E: Into<BoxError>>(
    pieces: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
) -> Body {
    StreamBody::new(pieces.map(|piece| piece.map(Frame::data).map_err(Into::into))).boxed_unsync()
}

/// A body that is all there.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}
