//! Completes the UDP checksums of a network's DHCP and DNS replies.
//!
//! Linux leaves the checksum to the NIC, and vhost-net hands such a packet to the guest as it is.
//! Clients that read raw frames, such as the `dhclient` of the BSDs, drop it. Turning the bridge's
//! offload off would also end the segmentation offload of all routed traffic, and not every kernel
//! has the `csum` action of tc. So only the replies take a detour through a veth pair that has no
//! offload, where the kernel completes them.

use std::io;
use std::os::fd::AsRawFd;

use novacron_model::network::MTU_MAX;
use novacron_model::{Error, Result};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use serde_json::Value;

use super::lines;
use crate::namespace::{BRIDGE, Namespace};

const ENTRY: &str = "sum0";
const EXIT: &str = "sum1";
/// The alias of [`ENTRY`] once everything is set up.
const COMPLETE: &str = "novacron:checksums";
/// From `linux/ethtool.h`.
const ETHTOOL_STXCSUM: u32 = 0x17;

/// Sets up the detour, unless it is among `existing`, the links of the namespace.
pub(super) fn ensure(namespace: &Namespace, existing: &[Value]) -> Result<()> {
    let find = |name: &str| existing.iter().find(|link| link["ifname"] == name);
    let entry = find(ENTRY);
    // A new bridge has no filters.
    if entry.is_some_and(|link| link["ifalias"] == COMPLETE) && find(BRIDGE).is_some() {
        return Ok(());
    }

    let create = format!("link add {ENTRY} type veth peer name {EXIT}");
    let mut commands = Vec::from_iter(entry.is_none().then_some(create));
    for link in [ENTRY, EXIT] {
        commands.push(format!("link set {link} mtu {MTU_MAX} up"));
    }
    namespace.batch("ip", &[], &commands)?;
    disable_offload(namespace, ENTRY)?;

    if let Err(error) = namespace.batch("tc", &[], &filters()) {
        tracing::warn!(%error, "routed traffic loses its offloads, so that DHCP has checksums");
        disable_offload(namespace, BRIDGE)?;
    }
    namespace.batch("ip", &[], &[format!("link set {ENTRY} alias {COMPLETE}")])
}

fn filters() -> Vec<String> {
    let replies = [(2, "ip", "ip", [67, 53]), (3, "ipv6", "ip6", [547, 53])];
    let mut commands = lines(&format!(
        "qdisc replace dev {BRIDGE} clsact
         qdisc replace dev {EXIT} clsact
         filter delete dev {BRIDGE} egress
         filter delete dev {EXIT} ingress
         filter add dev {BRIDGE} egress pref 1 u32 match u32 0 0 indev {EXIT} classid 1:1"
    ));

    // The filter above lets a packet pass when it returns. The pair's own packets must not return.
    for (preference, protocol, header, ports) in replies {
        for (hook, target) in
            [(format!("{EXIT} ingress"), BRIDGE), (format!("{BRIDGE} egress"), ENTRY)]
        {
            commands.extend(ports.map(|port| {
                format!(
                    "filter add dev {hook} pref {preference} protocol {protocol} u32 \
                     match {header} protocol 17 0xff match {header} sport {port} 0xffff \
                     action mirred egress redirect dev {target}"
                )
            }));
        }
    }
    commands
}

/// Does what `ethtool --offload LINK tx off` does.
fn disable_offload(namespace: &Namespace, link: &str) -> Result<()> {
    let disable = || {
        let (family, flags) = (AddressFamily::INET, SocketFlags::CLOEXEC);
        let socket = rustix::net::socket_with(family, SocketType::DGRAM, flags, None)?;

        // A `struct ethtool_value`: the command and its argument.
        let mut value = [ETHTOOL_STXCSUM, 0];
        let mut request = libc::ifreq {
            ifr_name: [0; libc::IFNAMSIZ],
            ifr_ifru: libc::__c_anonymous_ifr_ifru { ifru_data: value.as_mut_ptr().cast() },
        };
        for (slot, byte) in request.ifr_name.iter_mut().zip(link.bytes()) {
            *slot = byte.cast_signed();
        }

        // SAFETY: the request has a short, NUL-terminated name, and points to a value of the size
        // that this command reads. Both outlive the call, and the socket is open.
        let result =
            unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL, &raw mut request) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };

    namespace.enter(disable).map_err(|error| {
        Error::unavailable(format!("cannot turn off the checksum offload of {link}: {error}"))
    })
}
