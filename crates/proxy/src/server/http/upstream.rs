//! Connections to HTTP targets, and their reuse.

use std::cell::RefCell;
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

/// The idle connections of one target.
#[derive(Default)]
pub(in crate::server) struct Pool {
    /// With the time of their last use; the most recent last.
    http1: RefCell<Vec<(Box<Http1>, u64)>>,
    pub http2: RefCell<Option<Http2>>,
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

    pub fn put_back(&self, connection: Box<Http1>, used: u64) {
        if connection.is_reusable() && self.http1.borrow().len() < IDLE_MAX {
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

    pub fn clear(&self) {
        self.http1.take();
        self.http2.take();
    }
}
