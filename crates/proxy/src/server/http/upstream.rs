//! Connections to HTTP targets, and their reuse.

use std::cell::{Cell, RefCell};
use std::io;

use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;

use super::body::RequestBody;
use super::http1::Http1;
use super::{HEAD_MAX, LocalExecutor};
use crate::server::target_stream::TargetStream;

/// How long after the start of its last request a connection may be reused, in milliseconds. Common
/// servers close idle connections after 5 s or more, and a request that races with that is lost.
const REUSE_LIMIT: u64 = 4000;
const IDLE_MAX: usize = 1024;

pub(in crate::server) type Http2 = http2::SendRequest<RequestBody>;

pub(super) enum Upstream {
    Http1(Box<Http1>),
    Http2(Http2),
}

impl Upstream {
    /// Whether the connection can take another request.
    pub fn is_open(&mut self) -> bool {
        match self {
            Self::Http1(connection) => connection.is_open_and_idle(),
            Self::Http2(sender) => !sender.is_closed(),
        }
    }
}

/// Who may use an HTTP/1 connection after its current request.
#[derive(Clone, Copy)]
pub(in crate::server) enum Reuse {
    AnyClient,
    /// It has carried a step of a sign-in, in this [generation](Pool::generation).
    SameClient {
        generation: u64,
    },
    /// It began with a PROXY protocol header, which names one client.
    Never,
}

/// Starts an HTTP/2 connection. It ends when its last sender and request are dropped.
pub(in crate::server) async fn http2_handshake(stream: TargetStream) -> io::Result<Http2> {
    let mut builder = http2::Builder::new(LocalExecutor);
    // All clients share the connection, so stalled streams must not use up its window.
    builder.initial_stream_window_size(super::HTTP2_STREAM_WINDOW);
    builder.initial_connection_window_size(1 << 30).max_header_list_size(HEAD_MAX);

    let handshake = builder.handshake(TokioIo::new(stream));
    let (sender, connection) = handshake.await.map_err(io::Error::other)?;
    tokio::task::spawn_local(connection);
    Ok(sender)
}

/// The idle connections of one target that all clients share.
#[derive(Default)]
pub(in crate::server) struct Pool {
    /// With the time of their last use; the most recent last.
    http1: RefCell<Vec<(Box<Http1>, u64)>>,
    pub http2: RefCell<Option<Http2>>,
    generation: Cell<u64>,
}

impl Pool {
    pub fn take(&self, now: u64) -> Option<Box<Http1>> {
        loop {
            let (mut connection, used) = self.http1.borrow_mut().pop()?;
            if now < used + REUSE_LIMIT && connection.is_open_and_idle() {
                return Some(connection);
            }
        }
    }

    pub(super) fn put_back(&self, connection: Box<Http1>, used: u64) {
        if self.http1.borrow().len() < IDLE_MAX {
            self.http1.borrow_mut().push((connection, used));
        }
    }

    pub fn sweep(&self, now: u64) {
        let mut idle = self.http1.take();
        idle.retain_mut(|(connection, used)| {
            now < *used + REUSE_LIMIT && connection.is_open_and_idle()
        });
        self.http1.replace(idle);
    }

    /// Changes when the pool is cleared, which also ends the connections that clients have kept.
    pub fn generation(&self) -> u64 {
        self.generation.get()
    }

    pub fn clear(&self) {
        self.generation.update(|generation| generation + 1);
        self.http1.take();
        self.http2.take();
    }
}
