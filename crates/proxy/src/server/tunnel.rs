//! Relays bytes between a client and a target: TCP listeners and upgraded HTTP connections.

use std::cell::RefCell;
use std::io;
use std::net::Shutdown;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::backend::{Backend, Choice};
use super::connection::{Connection, Phase};
use super::proxy_protocol;
use super::statistics::Record;
use super::stream::{Client, Rewind, Transport};
use super::target::{Lease, is_local_error};
use super::target_stream::TargetStream;

/// The size of a pipe, and so the most bytes that one direction buffers.
const PIPE_BYTES: usize = 256 << 10;
/// The empty pipes that are kept for reuse.
const SPARE_PIPES: usize = 16;
const COPY_BUFFER: usize = 16 << 10;

/// Serves a connection of a TCP or TLS listener.
pub(super) async fn serve(client: Client, server_name: Option<String>) {
    let connection = client.inner.connection.clone();
    connection.enter(Phase::Tunnel);

    let settings = connection.server.settings();
    let routed = server_name.as_deref().and_then(|name| settings.backend_for_server_name(name));
    let backend = routed.unwrap_or_else(|| connection.listener.backend.borrow().clone());
    drop(settings);

    let mut log = SessionLog::new(&connection, format!("TCP {}", server_name.unwrap_or_default()));
    if let Some((lease, target)) = Box::pin(connect(&connection, &backend, &client)).await {
        log.set_target(&lease);
        // A reset is a normal end for a tunnel.
        let _ = relay(client, Rewind { unread: Bytes::new(), inner: target }, &mut log.sent_bytes)
            .await;
    }
}

/// Writes the access log entry of a connection or UDP session when it is dropped.
pub(super) struct SessionLog<'a> {
    connection: &'a Connection,
    request: String,
    target: Option<std::sync::Arc<str>>,
    started: Instant,
    pub sent_bytes: u64,
}

impl<'a> SessionLog<'a> {
    pub fn new(connection: &'a Connection, request: String) -> Self {
        Self { connection, request, target: None, started: Instant::now(), sent_bytes: 0 }
    }

    pub fn set_target(&mut self, lease: &Lease) {
        self.target = Some(lease.0.name.borrow().clone());
    }
}

impl Drop for SessionLog<'_> {
    fn drop(&mut self) {
        let server = &self.connection.server;
        if server.settings().access_log {
            let record = Record {
                client: self.connection.client.get().ip(),
                request: std::mem::take(&mut self.request),
                status: 0,
                target: self.target.take(),
                sent_bytes: self.sent_bytes,
                started: self.started,
                duration: self.started.elapsed(),
                violation: None,
            };
            server.shared.log.append(record, server.now());
        }
    }
}

/// Connects to a target of the backend, retrying as often as the backend allows.
async fn connect(
    connection: &Connection,
    backend: &Backend,
    client: &Client,
) -> Option<(Lease, TargetStream)> {
    let server = &connection.server;
    let config = backend.config();
    let address = connection.client.get();
    let local = super::accept::canonical(client.inner.socket().local_addr().ok()?);
    let preamble = proxy_protocol::header(config.proxy_protocol, address, local);

    let mut tried = Vec::new();
    for attempt in 0..=config.retries {
        server.statistics.update(|counters| counters.retries += u64::from(attempt > 0));
        let choice = Choice { client: address.ip(), url: "", sticky: None, tried: &tried };
        let lease = backend.wait_for_target(server, &choice).await.ok()?;

        let limit = Duration::from_secs(config.connect_timeout);
        match timeout(limit, lease.0.connect(None, &preamble, backend.tls().as_deref())).await {
            Ok(Ok(stream)) => {
                lease.0.state.record_success();
                return Some((lease, stream));
            }
            // The proxy's own lack of resources must not eject a target.
            Ok(Err(error)) if is_local_error(&error) => return None,
            _ => backend.record_failure(&lease.0, server.now()),
        }
        tried.push(lease.0.hash);
    }
    None
}

/// Copies in both directions until both have ended; each end is passed on as a half-close. Adds the
/// bytes that the client receives to `sent`.
pub(super) async fn relay(
    mut client: Client,
    mut target: Rewind<TargetStream>,
    sent: &mut u64,
) -> io::Result<()> {
    client.inner.connection.enter(Phase::Tunnel);

    // TLS is handled in this process, so its bytes cannot be spliced.
    if matches!(client.inner.transport, Transport::Tls(_))
        || matches!(target.inner, TargetStream::Tls(_))
    {
        let copy = tokio::io::copy_bidirectional_with_sizes(
            &mut client,
            &mut target,
            COPY_BUFFER,
            COPY_BUFFER,
        );
        *sent += Box::pin(copy).await?.1;
        return Ok(());
    }

    // Splicing bypasses the bytes that have already been read.
    target.inner.write_all(&std::mem::take(&mut client.unread)).await?;
    client.write_all(&std::mem::take(&mut target.unread)).await?;

    let connection = &client.inner.connection;
    let socket = client.inner.socket();
    let statistics = &connection.server.statistics;
    let upload = splice_all(connection, socket, target.inner.socket(), |bytes| {
        statistics.update(|counters| counters.received_bytes += bytes);
    });
    let download = splice_all(connection, target.inner.socket(), socket, |bytes| {
        statistics.update(|counters| counters.sent_bytes += bytes);
        *sent += bytes;
    });
    tokio::try_join!(upload, download).map(drop)
}

/// Moves one direction inside the kernel. It holds a pipe only while bytes are in it.
async fn splice_all(
    connection: &Connection,
    from: &TcpStream,
    to: &TcpStream,
    mut count: impl FnMut(u64),
) -> io::Result<()> {
    let pipes = &connection.server.pipes;
    loop {
        from.readable().await?;
        let pipe = pipes.take()?;
        let fill = || splice(from.as_raw_fd(), pipe.write.as_raw_fd(), PIPE_BYTES);
        let filled = from.try_io(Interest::READABLE, fill);

        let mut left = *filled.as_ref().unwrap_or(&0);
        while left > 0 {
            let drain = || splice(pipe.read.as_raw_fd(), to.as_raw_fd(), left);
            let moved = to.async_io(Interest::WRITABLE, drain).await?;
            left -= moved;
            count(moved as u64);
            connection.enter(Phase::Tunnel);
        }
        // Only an empty pipe is reused. An error above drops it, so no other client gets its bytes.
        pipes.put_back(pipe);

        match filled {
            Ok(0) => return socket2::SockRef::from(to).shutdown(Shutdown::Write),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
    }
}

fn splice(from: RawFd, to: RawFd, length: usize) -> io::Result<usize> {
    let flags = libc::SPLICE_F_MOVE | libc::SPLICE_F_NONBLOCK;
    let no_offset = std::ptr::null_mut();
    // SAFETY: the call reads no memory, because both offsets are null.
    let moved = unsafe { libc::splice(from, no_offset, to, no_offset, length, flags) };
    usize::try_from(moved).map_err(|_| io::Error::last_os_error())
}

struct Pipe {
    read: OwnedFd,
    write: OwnedFd,
}

/// Empty pipes.
#[derive(Default)]
pub(super) struct Pipes(RefCell<Vec<Pipe>>);

impl Pipes {
    fn take(&self) -> io::Result<Pipe> {
        if let Some(pipe) = self.0.borrow_mut().pop() {
            return Ok(pipe);
        }

        let mut ends = [0; 2];
        // SAFETY: the call writes two integers.
        if unsafe { libc::pipe2(ends.as_mut_ptr(), libc::O_NONBLOCK | libc::O_CLOEXEC) } != 0 {
            return Err(io::Error::last_os_error());
        }

        // SAFETY: the call takes only integers. If it fails, the pipe keeps its default size.
        unsafe { libc::fcntl(ends[1], libc::F_SETPIPE_SZ, PIPE_BYTES) };
        // SAFETY: both descriptors are new, and nothing else owns them.
        let [read, write] = ends.map(|end| unsafe { OwnedFd::from_raw_fd(end) });
        Ok(Pipe { read, write })
    }

    fn put_back(&self, pipe: Pipe) {
        let mut spare = self.0.borrow_mut();
        if spare.len() < SPARE_PIPES {
            spare.push(pipe);
        }
    }
}
