//! Binds listening sockets.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

use crate::Error;
use crate::config::{Config, SocketId};

/// The kernel caps it at `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;

pub(super) type Sockets = BTreeMap<SocketId, Arc<Socket>>;

/// The sockets of all load balancers of this daemon.
static ALL: Mutex<Vec<(SocketId, Weak<Socket>)>> = Mutex::new(Vec::new());

/// The sockets of a configuration. Those in `existing` are shared, so their queues are kept.
pub(super) fn open(config: &Config, existing: &Sockets) -> Result<Sockets, Error> {
    let mut sockets = Sockets::new();
    for id in config.listeners.iter().map(|listener| config.socket_id(listener)) {
        let socket = match existing.get(&id) {
            Some(socket) => Arc::clone(socket),
            None => bind_beside(id, config.floating, existing)
                .map(|socket| register(id, socket))
                .map_err(|error| refusal(id, &error))?,
        };
        sockets.insert(id, socket);
    }
    Ok(sockets)
}

pub(super) fn is_bound_to(socket: &Socket, id: SocketId) -> bool {
    let address = socket.local_addr().ok().and_then(|address| address.as_socket());
    address == Some(id.address) && socket.r#type().is_ok_and(|kind| (kind == Type::DGRAM) == id.udp)
}

/// Takes ownership of a socket, and lists it for [`bind_beside`].
pub(super) fn register(id: SocketId, socket: Socket) -> Arc<Socket> {
    let socket = Arc::new(socket);
    let mut all = ALL.lock();
    all.retain(|(_, socket)| socket.strong_count() > 0);
    all.push((id, Arc::downgrade(&socket)));
    socket
}

/// Binds a socket that may overlap two kinds of others: one of `existing`, when the address changes
/// from or to a wildcard, and another load balancer's, when one of the two has a floating IP. The
/// kernel prefers the exact address. Sharing lasts only for the call, to keep other programs out.
fn bind_beside(id: SocketId, floating: bool, existing: &Sockets) -> io::Result<Socket> {
    let all = ALL.lock();
    let overlaps = |other: &SocketId| {
        other.udp == id.udp && other.address.port() == id.address.port() && *other != id
    };
    let is_allowed = |other: &Arc<Socket>| {
        floating
            || other.freebind_v4().unwrap_or(false)
            || existing.values().any(|own| Arc::ptr_eq(own, other))
    };
    let overlapping = all.iter().filter(|(other, _)| overlaps(other));
    let others: Vec<_> =
        overlapping.filter_map(|(_, socket)| socket.upgrade()).filter(is_allowed).collect();

    let share = |shared| others.iter().try_for_each(|other| other.set_reuse_port(shared));
    let socket = share(true).and_then(|()| bind(id, floating, !others.is_empty()));
    share(false)?;
    socket.and_then(|socket| socket.set_reuse_port(false).map(|()| socket))
}

fn bind(id: SocketId, floating: bool, shared: bool) -> io::Result<Socket> {
    let kind = if id.udp { Type::DGRAM } else { Type::STREAM };
    let socket = Socket::new(Domain::for_address(id.address), kind, None)?;
    socket.set_nonblocking(true)?;
    // For UDP it would allow a second program to bind the same port.
    socket.set_reuse_address(!id.udp)?;
    socket.set_reuse_port(shared)?;
    socket.set_freebind_v4(floating)?;

    socket.bind(&id.address.into())?;
    if id.udp {
        crate::server::datagram::report_local_addresses(&socket, id.address.is_ipv4())?;
    } else {
        // Accepted sockets inherit it.
        socket.set_tcp_nodelay(true)?;
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}

fn refusal(id: SocketId, error: &io::Error) -> Error {
    let address = id.address.ip();
    let port = id.address.port();
    Error::Refused(match error.kind() {
        io::ErrorKind::AddrInUse => format!("port {port} on {address} is used by another program"),
        io::ErrorKind::AddrNotAvailable => format!("{address} is not an address of this host"),
        io::ErrorKind::PermissionDenied => format!("port {port} needs a daemon that runs as root"),
        _ => format!("cannot listen on {}: {error}", id.address),
    })
}
