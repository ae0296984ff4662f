//! Passes a network's bridged packets through connection tracking, which security groups need.
//!
//! Loading `br_netfilter` sends the frames of all the host's bridges through iptables, where a
//! firewall drops those of other programs' guests. If this daemon loads the module, it therefore
//! turns that off for the host. A module that was loaded already keeps its settings.

use std::fs;
use std::path::Path;

use novacron_model::Result;

use super::io_failed;
use crate::namespace::Namespace;

/// Exists once the module is loaded.
const SETTINGS_DIR: &str = "/proc/sys/net/bridge";

const HOST_SETTINGS: [(&str, &str); 3] = [
    ("bridge/bridge-nf-call-iptables", "0"),
    ("bridge/bridge-nf-call-ip6tables", "0"),
    ("bridge/bridge-nf-call-arptables", "0"),
];

const NETWORK_SETTINGS: [(&str, &str); 3] = [
    ("bridge/bridge-nf-call-iptables", "1"),
    ("bridge/bridge-nf-call-ip6tables", "1"),
    // A node sees only part of a connection whose guest migrates.
    ("netfilter/nf_conntrack_tcp_be_liberal", "1"),
];

/// `marker` is a path that does not outlast a reboot. It exists from before the module is loaded
/// until the host's settings are restored, so that the next daemon finishes after a crash.
pub(super) fn enable(namespace: &Namespace, marker: &Path) -> Result<()> {
    let mut loaded = Ok(());
    if !Path::new(SETTINGS_DIR).exists() {
        fs::write(marker, "").map_err(|error| io_failed(marker, &error))?;
        loaded = modprobe("br_netfilter");
    }

    restore_host_settings(marker)?;
    loaded?;

    if namespace.sysctl(&NETWORK_SETTINGS).is_ok() {
        return Ok(());
    }
    modprobe("nf_conntrack")?;
    namespace.sysctl(&NETWORK_SETTINGS)
}

fn restore_host_settings(marker: &Path) -> Result<()> {
    if !marker.exists() {
        return Ok(());
    }

    if Path::new(SETTINGS_DIR).exists() {
        Namespace::HOST.sysctl(&HOST_SETTINGS)?;
    }
    fs::remove_file(marker).map_err(|error| io_failed(marker, &error))
}

fn modprobe(module: &str) -> Result<()> {
    Namespace::HOST.run("modprobe", &[module], "").map(drop)
}
