//! The network configuration that cloud-init gets for a VM with several NICs. By itself, it
//! configures only the first.

use novacron_driver::NicPort;
use novacron_model::network::addressing::format_mac;

/// A `network-config` with DHCP on the first NIC and on those of managed networks; `None` if that
/// is only the first. On another network there may be no DHCP server, and the boot would wait.
pub(super) fn config(nics: &[NicPort], is_managed: impl Fn(usize) -> bool) -> Option<String> {
    let selected = nics.iter().enumerate().filter(|(index, _)| *index == 0 || is_managed(*index));
    let entries: Vec<String> = selected.map(|(index, nic)| entry(index, nic)).collect();
    (entries.len() > 1).then(|| format!("version: 2\nethernets:\n{}", entries.concat()))
}

/// Earlier NICs have the preferred routes. The boot does not wait for a later one, which may have
/// been removed.
fn entry(index: usize, nic: &NicPort) -> String {
    format!(
        "  nic{index}:\n    match: {{macaddress: \"{}\"}}\n    dhcp4: true\n    \
         dhcp4-overrides: {{route-metric: {}}}\n    optional: {}\n",
        format_mac(nic.mac),
        100 * (index + 1),
        index > 0
    )
}
