//! Listeners: admit TCP connections, perform their handshakes and hand them to a protocol.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rustix::process::Resource;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::backend::Backend;
use super::connection::{Connection, Connections, Phase, Registration};
use super::limits::{Permit, Violation};
use super::stream::{Client, ClientStream, Rewind, Transport};
use super::threads::{Handover, Message};
use super::{Server, TICK, http, proxy_protocol, tunnel, udp};
use crate::config::{self, ListenerProtocol, SocketId};

/// The pause after a failed `accept`, which usually means that descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);
/// How long a full proxy lets new connections queue, in milliseconds. Eviction takes two ticks.
const SPACE_TIMEOUT: u64 = 4 * TICK;
/// The shortest time between two evictions, in milliseconds. Each scans all connections.
const EVICTION_INTERVAL: u64 = 20;
const CLIENT_HELLO_MAX: usize = 64 << 10;
/// The first bytes of an HTTP/2 connection.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2";

pub(super) struct Listener {
    pub id: SocketId,
    pub config: RefCell<config::Listener>,
    pub backend: RefCell<Rc<Backend>>,
    /// The socket and the task that accepts from it, until the listener is closed.
    accepting: RefCell<Option<(OwnedFd, JoinHandle<io::Result<()>>)>>,
}

impl Listener {
    pub fn new(id: SocketId, config: config::Listener, backend: Rc<Backend>) -> Rc<Self> {
        let accepting = RefCell::default();
        Rc::new(Self {
            id,
            config: RefCell::new(config),
            backend: RefCell::new(backend),
            accepting,
        })
    }

    pub fn accept_from(self: &Rc<Self>, server: Rc<Server>, socket: OwnedFd) {
        let listener = self.clone();
        let copy = socket.try_clone();
        let task = tokio::task::spawn_local(async move {
            if listener.id.udp {
                udp::run(server, listener, copy?).await
            } else {
                run(server, listener, copy?).await
            }
        });
        self.accepting.replace(Some((socket, task)));
    }

    pub fn update(&self, config: config::Listener, backend: Rc<Backend>) {
        self.config.replace(config);
        self.backend.replace(backend);
    }

    /// A copy of the socket, unless the listener is closed.
    pub fn socket(&self) -> Option<OwnedFd> {
        self.accepting.borrow().as_ref()?.0.try_clone().ok()
    }

    /// Releases the socket. Accepted connections continue.
    pub async fn close(&self) {
        if let Some((_, task)) = self.accepting.take() {
            task.abort();
            // It ends as cancelled, and has then dropped its copy of the socket.
            let _ = task.await;
        }
    }
}

/// The most open connections: the configured limit, but leaving descriptors for the targets.
pub(super) fn connection_limit(server: &Server, descriptors: usize) -> usize {
    match server.settings.borrow().protection.connections {
        0 => descriptors / 5 * 3,
        limit => (limit as usize).min(descriptors / 5 * 3),
    }
}

pub(super) fn descriptor_limit() -> usize {
    let limit = rustix::process::getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// IPv4 clients of an IPv6 socket have mapped addresses.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Accepts TCP connections until the listener is closed, and resets those that exceed a limit.
async fn run(server: Rc<Server>, listener: Rc<Listener>, socket: OwnedFd) -> io::Result<()> {
    let socket = TcpListener::from_std(socket.into())?;
    let descriptors = descriptor_limit();
    let mut full_since = None;

    loop {
        let Ok((stream, peer)) = socket.accept().await else {
            make_space(&server, server.open_connections());
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };

        let peer = canonical(peer);
        let now = server.now();
        let is_proxy =
            listener.config.borrow().trusted_proxies.iter().any(|proxy| proxy.contains(peer.ip()));
        // Behind a trusted proxy, the client is admitted once the PROXY header has named it.
        let permit = (!is_proxy).then(|| server.limiter.admit(peer.ip(), true, now)).transpose();
        let permit = match permit {
            Ok(_) if !find_space(&server, descriptors, &mut full_since).await => {
                Err(Violation::Connections)
            }
            permit => permit,
        };

        match permit {
            Ok(permit) => dispatch(&server, &listener, stream, peer, permit),
            Err(violation) => {
                server.record_rejection(peer.ip(), violation, 0);
                // A reset leaves no socket in the kernel; a normal close works too.
                let _ = stream.set_zero_linger();
            }
        }
    }
}

/// Serves a connection on the thread that has the fewest.
fn dispatch(
    server: &Rc<Server>,
    listener: &Rc<Listener>,
    socket: TcpStream,
    client: SocketAddr,
    permit: Option<Permit>,
) {
    let least_busy = server.threads().iter().min_by_key(|thread| thread.open_connections());
    match least_busy.filter(|thread| thread.open_connections() <= server.connections.count()) {
        Some(thread) => {
            let Ok(socket) = socket.into_std() else { return };
            thread.hand_over(Handover { listener: listener.id, socket, client, permit });
        }
        None => spawn_connection(server, listener, socket, client, permit),
    }
}

/// Serves a connection on this thread.
pub(super) fn spawn_connection(
    server: &Rc<Server>,
    listener: &Rc<Listener>,
    socket: TcpStream,
    client: SocketAddr,
    permit: Option<Permit>,
) {
    let origin = (client, permit, socket.as_raw_fd());
    Connections::spawn(server, listener, origin, |registration| serve(registration, socket));
}

/// Whether another connection fits under `limit`. At the limit, the twentieth of the connections
/// that has waited longest for its clients is closed, so that a flood of slow connections from many
/// sources does not lock others out.
pub(super) fn make_space(server: &Server, limit: usize) -> bool {
    if server.open_connections() < limit {
        return true;
    }

    let now = server.now();
    if now < server.next_eviction.get() {
        return false;
    }
    server.next_eviction.set(now + EVICTION_INTERVAL);

    let per_thread = limit.div_ceil(20 * (1 + server.threads().len()));
    server.threads().iter().for_each(|thread| thread.send(Message::Evict(per_thread)));
    server.connections.evict(per_thread)
}

/// Whether another connection fits. It waits until a burst of slow connections is old enough to be
/// evicted, so that other clients queue in the kernel instead of being reset. `full_since` is when
/// the listener began to wait.
async fn find_space(server: &Server, descriptors: usize, full_since: &mut Option<u64>) -> bool {
    let limit = connection_limit(server, descriptors);
    while !make_space(server, limit) {
        let since = *full_since.get_or_insert_with(|| server.now());
        if server.now() > since + SPACE_TIMEOUT {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(EVICTION_INTERVAL)).await;
    }

    *full_since = None;
    true
}

/// The task of a connection. An idle HTTP/1 connection keeps only this future, which would be
/// twice as large as an `async fn`.
fn serve(registration: Registration, socket: TcpStream) -> impl Future<Output = ()> {
    let connection = registration.0.clone();
    let mut active: Option<Pin<Box<dyn Future<Output = Option<Client>>>>> =
        Some(Box::pin(async move { start(&connection, socket).await.ok().flatten() }));
    let mut parked: Option<Client> = None;

    poll_fn(move |context| {
        // The connection stays listed for as long as this closure exists.
        let _ = &registration;
        loop {
            if let Some(future) = &mut active {
                parked = ready!(future.as_mut().poll(context));
                active = None;
            }

            let Some(client) = &parked else { return Poll::Ready(()) };
            if client.unread.is_empty()
                && ready!(client.inner.socket().poll_read_ready(context)).is_err()
            {
                return Poll::Ready(());
            }

            if let Some(client) = parked.take() {
                active = Some(Box::pin(http::serve_http1(client, false)));
            }
        }
    })
}

/// Serves a connection until it ends, or returns it as an idle HTTP/1 connection.
async fn start(connection: &Rc<Connection>, mut socket: TcpStream) -> io::Result<Option<Client>> {
    let unread = identify_client(connection, &mut socket).await?;
    let protocol = connection.listener.config.borrow().protocol;
    let wrap = |transport, unread| {
        let connection = connection.clone();
        Rewind { unread, inner: ClientStream { transport, connection, is_http1: false } }
    };

    // A connection that never sends anything must not count as one with slow headers. On a TCP
    // listener, the target may speak first.
    if protocol != ListenerProtocol::Tcp && unread.is_empty() {
        socket.peek(&mut [0]).await?;
    }
    connection.begin_headers();

    let (mut client, server_name) = match protocol {
        ListenerProtocol::Https | ListenerProtocol::Tls => {
            let tls = connection.server.settings().tls.clone().ok_or(io::ErrorKind::NotFound)?;
            let acceptor = if protocol == ListenerProtocol::Https { tls.http } else { tls.tcp };
            let stream = Box::pin(acceptor.accept(Rewind { unread, inner: socket })).await?;
            let name = stream.get_ref().1.server_name().map(str::to_owned);
            connection.enter(Phase::New);
            (wrap(Transport::Tls(Box::new(stream)), Bytes::new()), name)
        }
        ListenerProtocol::TlsPassthrough => {
            let (name, hello) = Box::pin(read_client_hello(&mut socket, unread)).await?;
            (wrap(Transport::Plain(socket), hello), name)
        }
        _ => (wrap(Transport::Plain(socket), unread), None),
    };

    if !matches!(protocol, ListenerProtocol::Http | ListenerProtocol::Https) {
        Box::pin(tunnel::serve(client, server_name)).await;
        return Ok(None);
    }
    if is_http2(&mut client).await? {
        Box::pin(http::serve_http2(client)).await;
        return Ok(None);
    }
    Ok(Box::pin(http::serve_http1(client, true)).await)
}

/// Reads the PROXY protocol header of a trusted proxy, and admits the client that it names.
/// Returns the bytes after the header.
async fn identify_client(connection: &Connection, socket: &mut TcpStream) -> io::Result<Bytes> {
    if connection.permit.borrow().is_some() {
        return Ok(Bytes::new());
    }

    let (client, unread) = Box::pin(proxy_protocol::read(socket)).await?;
    let Some(client) = client.map(canonical) else { return Ok(unread) };

    let server = &connection.server;
    let permit = server.limiter.admit(client.ip(), true, server.now()).map_err(|violation| {
        server.record_rejection(client.ip(), violation, 0);
        io::ErrorKind::PermissionDenied
    })?;

    connection.client.set(client);
    connection.permit.replace(Some(permit));
    Ok(unread)
}

/// Reads just enough to recognize the HTTP/2 preface, and puts it back.
async fn is_http2(client: &mut Client) -> io::Result<bool> {
    if let Transport::Tls(stream) = &client.inner.transport {
        return Ok(stream.get_ref().1.alpn_protocol() == Some(b"h2"));
    }

    let mut buffer = BytesMut::with_capacity(1024);
    buffer.extend_from_slice(&std::mem::take(&mut client.unread));
    while buffer.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&buffer) {
        if client.read_buf(&mut buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }

    client.unread = buffer.freeze();
    Ok(client.unread.starts_with(HTTP2_PREFACE))
}

/// Returns the server name in a TLS `ClientHello`, and all bytes that were read.
async fn read_client_hello(
    socket: &mut TcpStream,
    unread: Bytes,
) -> io::Result<(Option<String>, Bytes)> {
    let mut buffer = BytesMut::from(unread);
    let mut parsed = 0;
    let mut acceptor = rustls::server::Acceptor::default();

    while buffer.len() <= CLIENT_HELLO_MAX {
        buffer.reserve(2048);
        if parsed == buffer.len() && socket.read_buf(&mut buffer).await? == 0 {
            break;
        }

        parsed += acceptor.read_tls(&mut &buffer[parsed..])?;
        match acceptor.accept() {
            Ok(None) => {}
            Ok(Some(accepted)) => {
                let name = accepted.client_hello().server_name().map(str::to_owned);
                return Ok((name, buffer.freeze()));
            }
            // The target may support a handshake that this library does not.
            Err(_) => return Ok((None, buffer.freeze())),
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}
