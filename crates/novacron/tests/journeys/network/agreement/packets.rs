//! Servers and one-shot clients for each kind of traffic. They work in the calling thread's network
//! namespace.

use std::io::Result;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, socket_with};

use super::topology::PORTS;
use crate::support::daemon::TIMEOUT;

/// How long a blocked probe is watched after all others have been answered.
const SILENCE: Duration = Duration::from_secs(1);
const IPV4_HEADER: usize = 20;

#[derive(Debug, Clone, Copy)]
pub enum Traffic {
    Tcp(u16),
    Udp(u16),
    Ping,
    /// An ICMP request other than a ping.
    Timestamp,
    Other(u8),
}

impl Traffic {
    /// The flags of `network check`.
    pub fn flags(self) -> String {
        match self {
            Self::Tcp(port) => format!("--port {port}"),
            Self::Udp(port) => format!("--protocol udp --port {port}"),
            Self::Ping => String::new(),
            Self::Timestamp => "--icmp-type 13".to_owned(),
            Self::Other(number) => format!("--protocol-number {number}"),
        }
    }
}

/// A probe whose first packet has been sent.
pub enum Sent {
    Stream(TcpStream),
    /// With the length of the IP header that the socket returns, and the start of the reply.
    Datagram(UdpSocket, usize, Vec<Option<u8>>),
}

impl Sent {
    fn is_answered(&self) -> bool {
        match self {
            Self::Stream(stream) => stream.peer_addr().is_ok(),
            Self::Datagram(socket, offset, pattern) => {
                let mut packet = [0; 256];
                while socket.recv(&mut packet).is_ok() {
                    let mut pairs = pattern.iter().zip(&packet[*offset..]);
                    if pairs.all(|(wanted, byte)| wanted.is_none_or(|wanted| wanted == *byte)) {
                        return true;
                    }
                }
                false
            }
        }
    }
}

/// Accepts TCP and echoes UDP on all of [`PORTS`].
pub fn serve_ports() -> Result<()> {
    for port in PORTS {
        let listener = TcpListener::bind(("::", port))?;
        std::thread::spawn(move || listener.incoming().for_each(drop));
        echo(UdpSocket::bind(("::", port))?, 0);
    }
    Ok(())
}

pub fn serve_protocol(number: u8) -> Result<()> {
    echo(raw_socket(true, number, SocketFlags::CLOEXEC)?, IPV4_HEADER);
    echo(raw_socket(false, number, SocketFlags::CLOEXEC)?, 0);
    Ok(())
}

/// Answers `?ID` with `!ID`.
fn echo(socket: UdpSocket, offset: usize) {
    std::thread::spawn(move || {
        let mut packet = [0; 256];
        while let Ok((length, client)) = socket.recv_from(&mut packet) {
            if packet[offset] == b'?' {
                packet[offset] = b'!';
                let _unreachable = socket.send_to(&packet[offset..length], client);
            }
        }
    });
}

/// A raw socket, with the methods of a UDP socket.
fn raw_socket(is_ipv4: bool, number: u8, flags: SocketFlags) -> Result<UdpSocket> {
    let protocol = NonZeroU32::new(number.into()).map(Protocol::from_raw);
    Ok(socket_with(family(is_ipv4), SocketType::RAW, flags, protocol)?.into())
}

fn family(is_ipv4: bool) -> AddressFamily {
    if is_ipv4 { AddressFamily::INET } else { AddressFamily::INET6 }
}

/// Sends the first packet of a new connection. Each has a source port or an ID of its own, so it
/// belongs to no earlier one.
pub fn send(to: IpAddr, traffic: Traffic) -> Result<Sent> {
    static NEXT_ID: AtomicU16 = AtomicU16::new(10_000);
    let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let [high, low] = id.to_be_bytes();
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let any: IpAddr = if to.is_ipv4() { [0_u8; 4].into() } else { [0_u8; 16].into() };
    let header = if to.is_ipv4() { IPV4_HEADER } else { 0 };
    let icmp = |number: u8, request: u8, reply: u8| {
        let mut packet = [0; 20];
        packet[..6].copy_from_slice(&[request, 0, 0, 0, high, low]);
        // The kernel computes the checksum only for ICMPv6.
        let checksum = !(u16::from(request) * 256 + id);
        packet[2..4].copy_from_slice(&checksum.to_be_bytes());
        let socket = raw_socket(to.is_ipv4(), number, flags)?;
        socket.send_to(&packet, (to, 0))?;
        Ok(Sent::Datagram(
            socket,
            header,
            vec![Some(reply), None, None, None, Some(high), Some(low)],
        ))
    };
    match traffic {
        Traffic::Tcp(port) => {
            let socket = socket_with(family(to.is_ipv4()), SocketType::STREAM, flags, None)?;
            rustix::net::bind(&socket, &SocketAddr::new(any, id))?;
            let _in_progress = rustix::net::connect(&socket, &SocketAddr::new(to, port));
            Ok(Sent::Stream(socket.into()))
        }
        Traffic::Udp(port) => {
            let socket = UdpSocket::bind((any, id))?;
            socket.set_nonblocking(true)?;
            socket.send_to(b"?", (to, port))?;
            Ok(Sent::Datagram(socket, 0, vec![Some(b'!')]))
        }
        Traffic::Ping if to.is_ipv4() => icmp(1, 8, 0),
        Traffic::Ping => icmp(58, 128, 129),
        Traffic::Timestamp => icmp(1, 13, 14),
        Traffic::Other(number) => {
            let socket = raw_socket(to.is_ipv4(), number, flags)?;
            socket.send_to(&[b'?', high, low], (to, 0))?;
            Ok(Sent::Datagram(socket, header, [b'!', high, low].map(Some).into()))
        }
    }
}

/// Which probes are answered. `expected` decides only how long to wait for each.
pub fn collect(probes: &[Sent], expected: &[bool]) -> Vec<bool> {
    let mut answered = vec![false; probes.len()];
    let mut deadline = Instant::now() + TIMEOUT / 4;
    while Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
        for (probe, answered) in probes.iter().zip(&mut answered) {
            *answered |= probe.is_answered();
        }
        if answered.iter().zip(expected).all(|(answered, expected)| *answered || !expected) {
            deadline = deadline.min(Instant::now() + SILENCE);
        }
    }
    answered
}
