//! Tests whether the host's firewalls pass the traffic of managed networks.
//!
//! An empty namespace hangs off an uplink of its own. Its probes cross every other chain of the
//! host, and then meet a rule of ours that rejects them with an ICMP code that no firewall uses.
//! So they never leave the host. The namespace and its link end with the daemon.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::time::Duration;

use novacron_model::{Error, Result};

use super::nftables::{Definition, base_chain};
use super::overlay::HOST_ADDRESS;
use super::{lines, link_names};
use crate::namespace::Namespace;

pub(super) const LINK: &str = "ncu-probe";
/// The address of a network's DNS forwarder, in the one block that no network has.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(255, 255, 0, 1);
/// Stands for the internet. The address is the dummy of RFC 7600, which no host has.
pub(super) const OUTSIDE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(192, 0, 0, 8), 443);
/// The kernel sends one ICMP error a second after a burst, so the attempts span more than that.
const ATTEMPTS: usize = 3;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(600);

/// The chains that end the probes. Their priority puts them after those of any firewall.
pub(super) fn chains() -> [Definition; 2] {
    let rule =
        [format!("iifname \"{LINK}\" meta l4proto udp reject with icmp type prot-unreachable")];
    ["forward", "input"].map(|hook| {
        base_chain(&format!("probe_{hook}"), &format!("filter hook {hook} priority 100000"), &rule)
    })
}

pub(super) struct Probe {
    namespace: Namespace,
}

impl Probe {
    pub fn create() -> Result<Self> {
        let namespace = Namespace::create().map_err(|error| {
            Error::unavailable(format!("cannot create a network namespace: {error}"))
        })?;
        Ok(Self { namespace })
    }

    /// Creates the link if it is missing, and sets its addresses and routes.
    pub fn connect(&self) -> Result<()> {
        if !link_names(&self.namespace)?.iter().any(|name| name == "up0") {
            disconnect();
            let pid = std::process::id();
            let create = format!("link add up0 type veth peer name {LINK} netns {pid}");
            self.namespace.batch("ip", &[], &[create])?;
        }

        let on_host = format!(
            "link set {LINK} alias novacron:probe up
             address replace {HOST_ADDRESS}/32 dev {LINK} scope link
             route replace {ADDRESS}/32 dev {LINK} src {HOST_ADDRESS}"
        );
        Namespace::HOST.batch("ip", &[], &lines(&on_host))?;

        let inside = format!(
            "link set up0 up
             address replace {ADDRESS}/32 dev up0
             route replace default via {HOST_ADDRESS} dev up0 onlink"
        );
        self.namespace.batch("ip", &[], &lines(&inside))
    }

    /// Whether a packet to this destination passes the host's firewalls.
    pub fn passes(&self, destination: SocketAddrV4) -> bool {
        let attempt = || {
            let socket = UdpSocket::bind((ADDRESS, 0))?;
            // If our table has just been flushed, the packet ends at the host's next router.
            socket.set_ttl(2)?;
            Ok(send(&socket, destination.into(), ATTEMPT_TIMEOUT))
        };

        (0..ATTEMPTS).any(|_| {
            let error = self.namespace.enter(attempt).ok().and_then(Result::err);
            error.is_some_and(|error| error.raw_os_error() == Some(libc::ENOPROTOOPT))
        })
    }
}

/// Deletes the link. The kernel would do so too, but some time after its namespace was closed.
pub(super) fn disconnect() {
    // The link may not exist.
    let _ = Namespace::HOST.run("ip", &["link", "delete", LINK], "");
}

/// Whether a resolver listens on an address of this host. The datagram is no query, so the resolver
/// cannot forward it.
pub(super) fn is_listening(address: IpAddr) -> bool {
    let sent = UdpSocket::bind((address, 0))
        .and_then(|socket| send(&socket, (address, 53).into(), Duration::from_millis(50)));
    sent.map_or_else(|error| error.kind() == ErrorKind::WouldBlock, |()| true)
}

/// Sends one byte, and waits for a reply or an ICMP error.
fn send(socket: &UdpSocket, destination: SocketAddr, timeout: Duration) -> io::Result<()> {
    socket.connect(destination)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.send(&[0])?;
    socket.recv(&mut [0]).map(drop)
}
