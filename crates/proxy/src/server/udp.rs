//! UDP listeners. Each client address and port has a session with its own socket to one target.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::{Rc, Weak};
use std::time::Duration;

use socket2::{Domain, SockRef, Socket, Type};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use super::Server;
use super::accept::{Listener, canonical, connection_limit, descriptor_limit, make_space};
use super::backend::Choice;
use super::connection::{Connection, Connections, Phase, Registration};
use super::datagram::{self, LocalAddress};
use super::limits::Violation;
use super::target::{Lease, Target};
use super::tunnel::SessionLog;
use crate::config::TargetMode;

const DATAGRAM_MAX: usize = 65_536;
/// How long a session whose target is draining waits for a last response.
const LINGER: Duration = Duration::from_secs(1);

/// The state that a listener's task shares with its sessions.
struct Shared {
    socket: UdpSocket,
    sessions: RefCell<HashMap<SocketAddr, Rc<Session>>>,
    buffer: RefCell<Box<[u8]>>,
}

struct Session {
    connection: Rc<Connection>,
    socket: UdpSocket,
    lease: Lease,
    /// The target's mode when it was chosen.
    mode: TargetMode,
    /// Where the client's last datagram has arrived.
    local: Cell<Option<LocalAddress>>,
}

impl Session {
    /// Whether the client's next datagram should go to a newly chosen target.
    fn is_stale(&self) -> bool {
        let target = &self.lease.0;
        target.mode.get() != self.mode || !target.state.is_healthy(self.connection.server.now())
    }
}

/// Forwards each client's datagrams through its session, until the listener is closed.
pub(super) async fn run(
    server: Rc<Server>,
    listener: Rc<Listener>,
    socket: OwnedFd,
) -> io::Result<()> {
    let socket = UdpSocket::from_std(socket.into())?;
    let buffer = RefCell::new(vec![0; DATAGRAM_MAX].into());
    let shared = Rc::new(Shared { socket, sessions: RefCell::default(), buffer });
    let mut buffer = vec![0; DATAGRAM_MAX];
    let descriptors = descriptor_limit();

    loop {
        let receive = || datagram::receive(&shared.socket, &mut buffer);
        let received = shared.socket.async_io(Interest::READABLE, receive).await;
        let Ok((length, peer, local)) = received else { continue };
        server.statistics.update(|counters| counters.received_bytes += length as u64);

        let known =
            shared.sessions.borrow().get(&peer).filter(|session| !session.is_stale()).cloned();
        let session = known.or_else(|| open(&server, &listener, &shared, peer, descriptors));
        let Some(session) = session else { continue };

        let permit = session.connection.permit.borrow();
        if permit
            .as_ref()
            .is_some_and(|permit| server.limiter.admit_request(None, permit, server.now()))
        {
            session.connection.enter(Phase::Udp);
            session.local.set(Some(local));
            // A datagram that does not fit in the socket's buffer is lost, as on any other hop.
            let _ = SockRef::from(&session.socket).send(&buffer[..length]);
        } else {
            server.record_rejection(canonical(peer).ip(), Violation::RequestRate, 0);
        }
    }
}

/// Starts a session for `peer`; `None` if it is rejected or no target can be used.
fn open(
    server: &Rc<Server>,
    listener: &Rc<Listener>,
    shared: &Rc<Shared>,
    peer: SocketAddr,
    descriptors: usize,
) -> Option<Rc<Session>> {
    let client = canonical(peer);
    let now = server.now();
    // A datagram's source can be forged, so it is not verified and never causes a ban.
    let permit = server.limiter.admit(client.ip(), false, now).and_then(|permit| {
        let fits = make_space(server, connection_limit(server, descriptors));
        if fits { Ok(permit) } else { Err(Violation::Connections) }
    });
    let permit =
        permit.inspect_err(|violation| server.record_rejection(client.ip(), *violation, 0)).ok()?;

    let choice = Choice { client: client.ip(), url: "", sticky: None, tried: &[] };
    let lease = listener.backend.borrow().choose(&choice, now).ok()?;
    let socket = connect(&lease.0).ok()?;
    let mode = lease.0.mode.get();

    Connections::spawn(
        server,
        listener,
        (client, Some(permit), socket.as_raw_fd()),
        |registration| {
            let session = Rc::new(Session {
                connection: registration.0.clone(),
                socket,
                lease,
                mode,
                local: Cell::default(),
            });
            shared.sessions.borrow_mut().insert(peer, session.clone());
            relay_responses(Entry {
                shared: Rc::downgrade(shared),
                peer,
                session,
                _listed: registration,
            })
        },
    );
    shared.sessions.borrow().get(&peer).cloned()
}

fn connect(target: &Target) -> io::Result<UdpSocket> {
    let endpoint = target.endpoint.as_ref().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let socket =
        Socket::new(Domain::for_address(endpoint.address), Type::DGRAM.nonblocking(), None)?;
    if let Some(device) = &endpoint.device {
        socket.bind_device(Some(device.as_bytes()))?;
    }

    socket.connect(&endpoint.address.into())?;
    UdpSocket::from_std(socket.into())
}

/// Removes a session from its listener when its task ends.
struct Entry {
    shared: Weak<Shared>,
    peer: SocketAddr,
    session: Rc<Session>,
    _listed: Registration,
}

impl Drop for Entry {
    fn drop(&mut self) {
        let Some(shared) = self.shared.upgrade() else { return };
        let mut sessions = shared.sessions.borrow_mut();
        // A newer session may have replaced this one.
        if sessions.get(&self.peer).is_some_and(|listed| Rc::ptr_eq(listed, &self.session)) {
            sessions.remove(&self.peer);
        }
    }
}

/// Sends the target's datagrams to the client, until the listener closes, the target is
/// unreachable, or a stale session falls silent.
async fn relay_responses(entry: Entry) {
    let Session { connection, socket, lease, .. } = &*entry.session;
    let mut log = SessionLog::new(connection, "UDP".to_owned());
    log.set_target(lease);

    loop {
        let ready = socket.ready(Interest::READABLE | Interest::ERROR);
        let ready = tokio::time::timeout(LINGER, ready).await;
        let Some(shared) = entry.shared.upgrade() else { return };
        match ready {
            Err(_) if entry.session.is_stale() => return,
            Err(_) => continue,
            Ok(Ok(ready)) if !ready.is_error() => {}
            // The target has responded with ICMP "port unreachable".
            Ok(_) => {
                let backend = connection.listener.backend.borrow();
                return backend.record_failure(&lease.0, connection.server.now());
            }
        }

        let mut buffer = shared.buffer.borrow_mut();
        let Ok(length) = socket.try_recv(&mut buffer) else { continue };
        lease.0.state.record_success();
        connection.enter(Phase::Udp);

        let Some(local) = entry.session.local.get() else { continue };
        if datagram::send(&shared.socket, &buffer[..length], entry.peer, &local).is_ok() {
            log.sent_bytes += length as u64;
            connection.server.statistics.update(|counters| counters.sent_bytes += length as u64);
        }
    }
}
