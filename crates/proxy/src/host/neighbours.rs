//! Finds the address of a bridged guest by its MAC address.
//!
//! A guest can claim any address, including another tenant's or the host's. An address is used only
//! while the kernel's neighbour table maps it to the guest's own NIC.

use std::io;
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Socket, Type};

/// The discard service; nothing has to listen there.
const DISCARD_PORT: u16 = 9;

/// The IPv4 address that resolves to `mac` on `device`, preferring those in `claimed`. If there is
/// none, the claimed addresses are probed, so a later call may find one.
pub fn resolve(device: &str, mac: &str, claimed: &[IpAddr]) -> io::Result<Option<IpAddr>> {
    let known = addresses_of(&std::fs::read_to_string("/proc/self/net/arp")?, device, mac);
    if let Some(address) = claimed.iter().find(|address| known.contains(address)) {
        return Ok(Some(*address));
    }

    let socket = Socket::new(Domain::IPV4, Type::DGRAM.nonblocking(), None)?;
    socket.bind_device(Some(device.as_bytes()))?;
    for address in claimed.iter().filter(|address| !address.is_multicast()) {
        // The datagram only triggers ARP, and an address that it cannot reach stays unresolved.
        let _ = socket.send_to_with_flags(
            &[],
            &SocketAddr::new(*address, DISCARD_PORT).into(),
            libc::MSG_DONTROUTE,
        );
    }

    Ok(known.into_iter().min())
}

fn addresses_of(table: &str, device: &str, mac: &str) -> Vec<IpAddr> {
    let address = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [address, _, flags, hardware, _, interface]
            if flags != "0x0" && interface == device && hardware.eq_ignore_ascii_case(mac) =>
        {
            address.parse().ok()
        }
        _ => None,
    };
    table.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_entries_of_the_guests_nic_count() {
        let table = "IP address HW type Flags HW address Mask Device\n\
                     192.0.2.1 0x1 0x2 52:00:00:00:00:02 * br0\n\
                     192.0.2.2 0x1 0x2 52:00:00:00:00:01 * br1\n\
                     192.0.2.3 0x1 0x0 52:00:00:00:00:01 * br0\n\
                     192.0.2.4 0x1 0x2 52:00:00:00:00:01 * br0\n";
        let expected: IpAddr = "192.0.2.4".parse().unwrap();
        assert_eq!(addresses_of(table, "br0", "52:00:00:00:00:01"), [expected]);
    }
}
