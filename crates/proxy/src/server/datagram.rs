//! Receives and sends datagrams with their local address. A socket that is bound to all addresses
//! would otherwise respond from the address of its route, which the client ignores.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};

use socket2::{MaybeUninitSlice, MsgHdr, MsgHdrMut, SockAddr, SockRef};

/// The size of `cmsghdr`, after which the packet information starts.
const HEADER: usize = size_of::<libc::cmsghdr>();

/// The control message that names the address at which a datagram has arrived.
#[derive(Clone, Copy)]
pub(super) struct LocalAddress {
    bytes: [u8; 48],
    length: usize,
}

/// Makes a socket report the local address of each datagram.
pub(crate) fn report_local_addresses(socket: &impl AsRawFd, is_ipv4: bool) -> io::Result<()> {
    let (level, option) = if is_ipv4 {
        (libc::IPPROTO_IP, libc::IP_PKTINFO)
    } else {
        (libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO)
    };

    let enabled: libc::c_int = 1;
    let value = (&raw const enabled).cast();
    // SAFETY: the value is an integer of four bytes.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, value, 4) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn as_uninit(bytes: &mut [u8]) -> &mut [MaybeUninit<u8>] {
    // SAFETY: both types have the same layout, and the kernel writes only initialized bytes.
    unsafe { &mut *(std::ptr::from_mut(bytes) as *mut [MaybeUninit<u8>]) }
}

pub(super) fn receive(
    socket: &impl AsFd,
    buffer: &mut [u8],
) -> io::Result<(usize, SocketAddr, LocalAddress)> {
    let mut peer = SockAddr::from(SocketAddr::from(([0_u16; 8], 0)));
    let mut local = LocalAddress { bytes: [0; 48], length: 0 };
    let mut buffers = [MaybeUninitSlice::new(as_uninit(buffer))];
    let message = MsgHdrMut::new().with_addr(&mut peer).with_buffers(&mut buffers);
    let mut message = message.with_control(as_uninit(&mut local.bytes));
    let length = SockRef::from(socket).recvmsg(&mut message, 0)?;
    local.length = message.control_len();

    let peer = peer.as_socket().ok_or(io::ErrorKind::InvalidData)?;
    // Without the interface's index, the response follows the routing table.
    let index = if peer.is_ipv4() { HEADER } else { HEADER + size_of::<libc::in6_addr>() };
    local.bytes[index..index + 4].fill(0);
    Ok((length, peer, local))
}

pub(super) fn send(
    socket: &impl AsFd,
    bytes: &[u8],
    peer: SocketAddr,
    local: &LocalAddress,
) -> io::Result<usize> {
    let peer = SockAddr::from(peer);
    let buffers = [IoSlice::new(bytes)];
    let message = MsgHdr::new().with_addr(&peer).with_buffers(&buffers);
    SockRef::from(socket).sendmsg(&message.with_control(&local.bytes[..local.length]), 0)
}
