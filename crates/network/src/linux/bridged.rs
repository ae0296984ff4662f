//! The links of a bridge network with a VLAN tag or with filtering: a veth pair joins the bridge in
//! the network's namespace to the operator's bridge.

use std::path::Path;

use novacron_model::Result;
use novacron_model::network::bridge::no_such_bridge;
use uuid::Uuid;

use super::process::Holder;
use super::{lines, link_names};
use crate::namespace::Namespace;

/// The port of the namespace's bridge that leads to the operator's bridge.
pub(super) fn uplink(vlan: Option<u16>) -> &'static str {
    if vlan.is_some() { "vlan0" } else { "lan0" }
}

/// Creates the missing links of a bridge network, and attaches it to the operator's `bridge`.
pub(super) fn ensure(holder: &Holder, uid: Uuid, bridge: &str, vlan: Option<u16>) -> Result<()> {
    let host = &Namespace::HOST;
    let namespace = &holder.namespace;
    let pid = holder.pid;

    let bridges = host.list("ip", &["-details", "link", "show", "type", "bridge"])?;
    let found = bridges.iter().find(|link| link["ifname"] == bridge);
    let found = found.ok_or_else(|| no_such_bridge(bridge))?;
    let mtu = found["mtu"].as_u64().unwrap_or(1500);

    let has_ipv6 = Path::new("/proc/sys/net/ipv6").exists();
    if has_ipv6 {
        namespace.sysctl(&[("ipv6/conf/default/disable_ipv6", "1")])?;
    }

    let existing = link_names(namespace)?;
    let is_missing = |name: &str| existing.iter().all(|link| link != name);
    let veth = format!("ncl{:012x}", uid.as_u128() & 0xffff_ffff_ffff);
    if is_missing("lan0") {
        // A bridge without an address of its own adopts the lowest one among its ports.
        let [.., first, second, third] = uid.into_bytes();
        let options = format!("address fe:6e:63:{first:02x}:{second:02x}:{third:02x} mtu {mtu}");
        let create = format!("link add {veth} {options} type veth peer name lan0 netns {pid}");
        host.batch("ip", &[], &[create])?;
    }
    if has_ipv6 {
        host.sysctl(&[(format!("ipv6/conf/{veth}/disable_ipv6").as_str(), "1")])?;
    }

    let mut inside = vec![format!("link set lan0 mtu {mtu} up")];
    if let Some(tag) = vlan.filter(|_| is_missing("vlan0")) {
        inside.push(format!("link add vlan0 link lan0 type vlan id {tag}"));
    }
    if is_missing("br0") {
        inside.push("link add br0 type bridge mcast_snooping 0".to_owned());
    }
    let port = uplink(vlan);
    inside.extend(lines(&format!(
        "link set {port} mtu {mtu} master br0 up
         link set br0 mtu {mtu} up"
    )));
    namespace.batch("ip", &[], &inside)?;

    // Not in a batch, which would interpret quotes and `#` in the bridge's name.
    let alias = format!("novacron:{uid}");
    let mtu = mtu.to_string();
    let attach = ["link", "set", &veth, "alias", &alias, "mtu", &mtu, "master", bridge, "up"];
    host.run("ip", &attach, "")?;

    match vlan.filter(|_| found["linkinfo"]["info_data"]["vlan_filtering"] == 1) {
        Some(tag) => host.batch("bridge", &[], &[format!("vlan add dev {veth} vid {tag}")]),
        None => Ok(()),
    }
}
