//! Binds listening sockets.

use std::collections::BTreeMap;
use std::io;

use socket2::{Domain, Socket, Type};

use crate::Error;
use crate::config::{Config, SocketId};

/// The kernel caps it at `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;

pub(super) type Sockets = BTreeMap<SocketId, Socket>;

/// The sockets of a configuration. Those in `existing` are shared, so their queues are kept.
pub(super) fn open(config: &Config, existing: &Sockets) -> Result<Sockets, Error> {
    let mut sockets = Sockets::new();
    for id in config.listeners.iter().map(|listener| config.socket_id(listener)) {
        let socket = match existing.get(&id) {
            Some(socket) => socket.try_clone()?,
            None => replace(id, config.floating, existing).map_err(|error| refusal(id, &error))?,
        };
        sockets.insert(id, socket);
    }
    Ok(sockets)
}

pub(super) fn is_bound_to(socket: &Socket, id: SocketId) -> bool {
    let address = socket.local_addr().ok().and_then(|address| address.as_socket());
    address == Some(id.address) && socket.r#type().is_ok_and(|it| (it == Type::DGRAM) == id.udp)
}

/// Binds a socket. It may overlap one of `existing` when the address changes from or to a wildcard.
fn replace(id: SocketId, floating: bool, existing: &Sockets) -> io::Result<Socket> {
    let same_port = |old: &SocketId| old.udp == id.udp && old.address.port() == id.address.port();
    let Some((_, old)) = existing.iter().find(|(old, _)| same_port(old)) else {
        return bind(id, floating, false);
    };
    old.set_reuse_port(true)?;
    let socket = bind(id, floating, true);
    old.set_reuse_port(false)?;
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
    let (address, port) = (id.address.ip(), id.address.port());
    Error::Refused(match error.kind() {
        io::ErrorKind::AddrInUse => format!("port {port} on {address} is used by another program"),
        io::ErrorKind::AddrNotAvailable => format!("{address} is not an address of this host"),
        io::ErrorKind::PermissionDenied => format!("port {port} needs a daemon that runs as root"),
        _ => format!("cannot listen on {}: {error}", id.address),
    })
}
