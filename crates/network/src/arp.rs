//! Gratuitous ARP, which announces to a LAN that a floating IP is now on this node.

use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;

use novacron_model::{Error, Result};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use serde_json::Value;

use crate::namespace::Namespace;

/// Announces each address on the links whose subnets contain it. A routed address has none.
pub(crate) fn announce(addresses: &[Ipv4Addr]) -> Result<()> {
    for link in Namespace::HOST.list("ip", &["address", "show", "up"])? {
        let index = link["ifindex"].as_i64().and_then(|index| i32::try_from(index).ok());
        let (Some(index), Some(mac)) = (index, mac_of(&link)) else { continue };
        for address in addresses.iter().filter(|address| is_on_link(&link, **address)) {
            send(index, &frame(mac, *address)).map_err(|error| {
                Error::unavailable(format!("cannot announce floating IP {address}: {error}"))
            })?;
        }
    }
    Ok(())
}

fn mac_of(link: &Value) -> Option<[u8; 6]> {
    let bytes = link["address"].as_str()?.split(':').map(|byte| u8::from_str_radix(byte, 16).ok());
    bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
}

fn is_on_link(link: &Value, address: Ipv4Addr) -> bool {
    link["addr_info"].as_array().into_iter().flatten().any(|info| {
        let own = info["local"].as_str().and_then(|text| text.parse::<Ipv4Addr>().ok());
        let prefix = info["prefixlen"].as_u64().filter(|prefix| (1..32).contains(prefix));
        own.zip(prefix)
            .is_some_and(|(own, prefix)| (own.to_bits() ^ address.to_bits()) >> (32 - prefix) == 0)
    })
}

/// A broadcast ARP request whose sender and target are the address (RFC 5227).
fn frame(mac: [u8; 6], address: Ipv4Addr) -> Vec<u8> {
    const REQUEST: [u8; 10] = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4, 0, 1];
    let address = address.octets();
    [&[0xff; 6][..], &mac, &REQUEST, &mac, &address, &[0; 6], &address].concat()
}

fn send(link: i32, frame: &[u8]) -> io::Result<()> {
    let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    let destination = libc::sockaddr_ll {
        sll_family: AddressFamily::PACKET.as_raw(),
        sll_protocol: 0x0806_u16.to_be(),
        sll_ifindex: link,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: [0xff; 8],
    };

    let length = libc::socklen_t::try_from(size_of_val(&destination)).unwrap_or_default();
    let data = frame.as_ptr().cast();
    let to = (&raw const destination).cast();
    // SAFETY: the socket is open, and both pointers are valid for the given lengths.
    let sent = unsafe { libc::sendto(socket.as_raw_fd(), data, frame.len(), 0, to, length) };
    if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
