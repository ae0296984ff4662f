//! The transport abstraction between members: one request, one response. `transport` is the real
//! implementation; tests substitute a network that drops, delays and partitions.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;

/// Another member, as listed in the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its number in the cluster.
    pub number: u64,
    /// `host:port`.
    pub address: String,
}

/// Why a call got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request never left this node, so it had no effect.
    #[error("{0}")]
    NotSent(String),
    /// The request may have taken effect.
    #[error("{0}")]
    NoResponse(String),
}

/// Sends one member's requests to others, where [`crate::RaftStore::handle_request`] handles them.
pub trait Peers: Send + Sync + 'static {
    fn call<'a>(
        &'a self,
        to: &'a Peer,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>>;

    /// Like [`Self::call`], but a message that gets stuck delays no other call. The time to
    /// connect does not count, since a handshake can take seconds on a busy host.
    fn call_separately<'a>(
        &'a self,
        to: &'a Peer,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        self.call(to, request, within)
    }

    /// Returns once another member's process has certainly exited; a broken connection is no proof.
    fn exited<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, ()>;
}

/// The transport of a standalone node; every call fails.
#[derive(Debug, Clone, Copy)]
pub struct NoPeers;

impl Peers for NoPeers {
    fn call<'a>(
        &'a self,
        to: &'a Peer,
        _request: Vec<u8>,
        _within: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        let refused = CallError::NotSent(format!("this node is standalone and cannot reach {to}"));
        async move { Err(refused) }.boxed()
    }

    fn exited<'a>(&'a self, _peer: &'a Peer) -> BoxFuture<'a, ()> {
        std::future::pending().boxed()
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} at {}", self.number, self.address)
    }
}
