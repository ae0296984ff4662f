//! The throughput of the encrypted overlay, against VXLAN over WireGuard set up by hand.

use std::net::Ipv4Addr;

use anyhow::Result;
use novacron_lab::{Lab, Netns};

use super::{ROUNDS, guest, run, transfer, wait_for_datagram};
use crate::bench::report::{Report, median};

pub(super) fn measure(report: &mut Report, lab: &mut Lab) -> Result<()> {
    run(lab, "security-group create open --allow udp:9")?;
    run(lab, "cluster set --encrypt-overlay true")?;
    let (client, server) = (guest(lab, "a", 5)?, guest(lab, "b", 6)?);
    run(lab, "set on-b --security-group web --security-group open")?;
    wait_for_datagram(&client, &server, 9)?;
    lab.add("d")?;
    lab.add("e")?;
    let keys = [lab.shell("d", "wg genkey")?, lab.shell("e", "wg genkey")?];
    let by_hand = [
        guest_by_hand(lab, "d", [4, 5], [&keys[0], &keys[1]])?,
        guest_by_hand(lab, "e", [5, 4], [&keys[1], &keys[0]])?,
    ];
    let (mut ours, mut peer) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        ours.push(transfer(&client.netns, &server.netns, server.address)?);
        peer.push(transfer(&by_hand[0], &by_hand[1], Ipv4Addr::new(10, 11, 0, 5))?);
    }
    let (ours, peer) = (median(&mut ours), median(&mut peer));
    let has_module = std::path::Path::new("/sys/module/wireguard").exists();
    let implementation = if has_module { "the kernel's WireGuard" } else { "wireguard-go" };
    let details =
        format!("{ours:.2} against {peer:.2} Gbit/s with {implementation}; medians of {ROUNDS}");
    let title = "TCP throughput of the encrypted overlay, against VXLAN over WireGuard by hand";
    report.with_runs(ROUNDS).at_least(title, ours / peer, 0.9, "×", &details);
    Ok(())
}

/// A namespace on a VXLAN bridge over WireGuard, with the largest MTU that needs no fragments. The
/// pairs hold the numbers and the private keys of this machine and of the other.
fn guest_by_hand(lab: &Lab, node: &str, [own, peer]: [u8; 2], keys: [&str; 2]) -> Result<Netns> {
    let netns = Netns::create()?;
    let (name, link) = (netns.name(), format!("ncw{:x}{own}", std::process::id()));
    let [own_key, peer_key] = keys.map(str::trim);
    let script = format!(
        "ip link add {link} type wireguard || wireguard-go {link} > /dev/null 2>&1
         peer=$(echo {peer_key} | wg pubkey)
         echo {own_key} | wg set {link} listen-port 51820 private-key /dev/stdin \
             peer $peer endpoint 10.89.0.{peer}:51820 allowed-ips 10.12.0.{peer}/32
         ip link set {link} mtu 1440 up
         ip address add 10.12.0.{own}/24 dev {link}
         ip link add plain up type bridge nf_call_iptables 0
         ip link add plain-vx master plain up type vxlan id 7 dstport 4790 remote 10.12.0.{peer}
         ip link add plain-tap master plain up type veth peer name eth0 netns {name}"
    );
    lab.shell(node, &script)?;
    netns
        .run(&format!("ip link set eth0 mtu 1390 up; ip address add 10.11.0.{own}/24 dev eth0"))?;
    Ok(netns)
}
