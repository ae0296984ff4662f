//! Checks whether this process may create taps and attach them to bridges.

use std::fs;

use novacron_model::network::bridge::BRIDGES_NEED_ROOT;

/// `CAP_NET_ADMIN` of `linux/capability.h`.
const NET_ADMIN: u32 = 12;

/// Describes the missing requirement, if there is one.
pub fn missing_privilege() -> Option<&'static str> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    if !has_net_admin(&status) {
        return Some(BRIDGES_NEED_ROOT);
    }
    super::tap::open().err().map(|_| "bridge networks need /dev/net/tun, which cannot be opened")
}

fn has_net_admin(status: &str) -> bool {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let bits = effective.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok());
    bits.is_some_and(|bits| bits & (1 << NET_ADMIN) != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn net_admin_is_read_from_effective_capabilities() {
        assert!(has_net_admin("Name:\tx\nCapEff:\t000001ffffffffff\n"));
        assert!(has_net_admin("CapEff:\t0000000000001000\n"));
        assert!(!has_net_admin("CapPrm:\t000001ffffffffff\nCapEff:\t0000000000000fff\n"));
        assert!(!has_net_admin(""));
    }
}
