//! Host networking for guests: connects NICs to Linux bridges. Each NIC has a tap that QEMU holds
//! open and that the kernel removes with its last descriptor. No tap outlives its guest, whichever
//! process dies first, so none needs cleanup.
//!
//! * `tap`, `macvtap`: create the device of a NIC.
//! * `links`: queries bridges and taps over netlink, and attaches taps to bridges.
//! * [`privileges`]: checks that this process has the required privileges.
//! * [`driver`], [`linux`], [`namespace`]: managed networks, and bridge networks with ports.
//! * [`file_servers`]: the servers of the host's mounts, which guests must not reach.
//! * [`uplinks`]: the bonds, VLANs and bridges that connect guests to a LAN.
//!
//! This crate changes no link and no table except its own and the unused NICs that an uplink names,
//! and in a [`firewall`] of the host only the rules that it has added.
//!
//! The Linux driver keeps one namespace for each network, with a bridge, VXLAN, nftables and
//! dnsmasq (`docs/decisions/0027-a-namespace-per-network.md`). To the code outside [`uplinks`], a
//! network on an uplink is a bridge network whose bridge has a derived name.

mod arp;
pub mod driver;
pub mod file_servers;
pub mod firewall;
mod links;
pub mod linux;
mod macvtap;
pub mod namespace;
pub mod privileges;
mod tap;
pub mod uplinks;

pub use links::Links;
pub use tap::Tap;

/// The user and group ids of guests. systemd and `useradd` do not allocate them, nor map them to
/// containers.
pub const GUEST_IDS: std::ops::Range<u32> = 0x7000_0000..0x7800_0000;
/// The group of the containers' user-mode networks that release 0.4.0 or an earlier one has started.
pub const SHARED_GUEST_ID: u32 = GUEST_IDS.start;

/// The user and group id of a VM's processes. The node's firewall knows them by the group.
pub fn guest_id(vm: uuid::Uuid) -> u32 {
    let [.., a, b, c, d] = vm.into_bytes();
    GUEST_IDS.start + u32::from_be_bytes([a, b, c, d]) % (GUEST_IDS.end - GUEST_IDS.start)
}

/// Name of a NIC's tap, at most 15 bytes: `nc`, the random tail of the VM's uid, the NIC's index.
pub fn tap_name(vm: uuid::Uuid, index: usize) -> String {
    format!("nc{:012x}{:x}", vm.as_u128() & 0xffff_ffff_ffff, index & 0xf)
}

/// The desired configuration of a tap.
#[derive(Debug, Clone, Copy)]
pub struct Port<'a> {
    pub uid: uuid::Uuid,
    /// The NIC's index in its machine.
    pub index: usize,
    /// The NIC's MAC address in the guest.
    pub mac: [u8; 6],
    pub bridge: &'a str,
}

impl Port<'_> {
    pub fn link_name(&self) -> String {
        tap_name(self.uid, self.index)
    }

    /// The link alias that identifies the tap's owner.
    fn alias(&self) -> String {
        format!("novacron:{}:{}", self.uid, self.index)
    }

    /// The tap's MAC address on the host. It is high because a bridge without its own address
    /// adopts the lowest address among its ports.
    fn host_mac(&self) -> [u8; 6] {
        let mut mac = self.mac;
        mac[0] = 0xfe;
        mac
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn tap_name_fits_and_is_unique_per_nic() {
        let port = |uid, index| Port { uid, index, mac: [0x52, 1, 2, 3, 4, 5], bridge: "br0" };
        let uid = Uuid::from_u128(0x0195_0000_0000_7000_8000_0234_5678_9aff);
        assert_eq!(port(uid, 7).link_name(), "nc023456789aff7");
        assert_eq!(port(Uuid::nil(), 0).link_name().len(), 15);
        assert_ne!(port(uid, 0).link_name(), port(uid, 1).link_name());
        assert_eq!(port(uid, 0).host_mac(), [0xfe, 1, 2, 3, 4, 5]);
    }
}
