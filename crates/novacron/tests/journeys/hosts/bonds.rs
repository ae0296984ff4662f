//! Bonds and VLANs, on the nested test host. Its kernel also plays the switch and the office.

use novacron_lab::{RootFs, TestHost, TestHostConfig};
use novacron_model::network::uplink::{link_id, segment_name};

use crate::support::daemon::guest;

/// An LACP group of two ports, with an office machine on VLAN 20 and another on VLAN 30.
const SWITCH: &str = "
    ip netns add office
    office() { ip netns exec office \"$@\"; }
    office ip link add lag0 type bond mode 802.3ad miimon 100 lacp_rate fast
    for number in 2 3; do
        ip link add eno$number type veth peer name port$number netns office
        office ip link set port$number master lag0
    done
    office ip link set lag0 up
    for tag in 20 30; do
        office ip link add link lag0 name vlan$tag up type vlan id $tag
        office ip address add 10.77.$tag.1/24 dev vlan$tag
    done
    office dnsmasq --user=root --conf-file=/dev/null --pid-file= --port=0 --leasefile-ro --no-ping \
        --dhcp-range=10.77.20.100,10.77.20.100,1h
";
const PING_GUEST: &str = "SECONDS=0
    until ip netns exec office busybox ping -c 1 -w 2 10.77.20.100 > /dev/null; do
        [ $SECONDS -lt 150 ] || { novacron logs web | tail; exit 1; }
    done";

/// A host with a daemon, and with these further arguments for its QEMU.
pub fn start_host(qemu_args: &[&str], before_daemon: &str) -> TestHost {
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    config.qemu_args.extend(qemu_args.iter().map(ToString::to_string));
    let mut host = TestHost::start(config).unwrap();
    let release = std::env::var("NOVACRON_RELEASE_BIN");
    let program = release.as_deref().unwrap_or(env!("CARGO_BIN_EXE_novacron"));
    host.run(&format!(
        "ln -sf '{program}' /usr/local/bin/novacron
        mkdir -p /var/lib/novacron
        mount -t tmpfs tmpfs /var/lib/novacron
        {before_daemon}
        novacron server --name a &> server.log &
        until novacron project list; do kill -0 $! || {{ cat server.log; exit 1; }}; sleep 1; done"
    ))
    .unwrap();
    host
}

/// Waits until a command's output has this text.
pub fn wait_for(host: &mut TestHost, command: &str, text: &str) {
    let script = format!(
        "until {command} > shown && grep -qF '{text}' shown; do
             [ $SECONDS -lt 120 ] || {{ cat shown; tail server.log; exit 1; }}; sleep 1
         done"
    );
    host.run(&script).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn a_guest_on_a_vlan_answers_the_office_while_a_bond_member_is_down() {
    let mut host = start_host(&[], SWITCH);
    let micro = guest("micro");
    let launch = format!(
        "novacron uplink create lan --nics eno2,eno3 --bond lacp
         novacron network create office --uplink lan --vlan 20
         novacron image import '{}' --name micro
         novacron launch micro web --cpus 1 --memory 128MiB --disk 16MiB --network office
         {PING_GUEST}",
        micro.display()
    );
    host.run(&launch).unwrap_or_else(|error| panic!("{error}"));
    wait_for(&mut host, "novacron uplink show lan", "a: up, bridge on eno2, eno3");
    // udev replaces a bond's address unless it was set explicitly, which is type 3.
    let id = link_id("lan");
    assert_eq!(host.run(&format!("cat /sys/class/net/ncb{id}/addr_assign_type")).unwrap(), "3\n");
    for number in [2, 3] {
        host.run(&format!("ip -n office link set port{number} down")).unwrap();
        wait_for(&mut host, "novacron uplink show lan", &format!("NIC eno{number} has no link"));
        host.run(PING_GUEST).unwrap();
        host.run(&format!("ip -n office link set port{number} up")).unwrap();
        wait_for(&mut host, "novacron uplink show lan", "a: up");
    }

    // A port on the untagged bridge, as a guest has, cannot tag its way into another VLAN.
    let bridge = segment_name("lan", None);
    host.run(&format!(
        "ip netns add intruder
         ip link add tap9 master {bridge} up type veth peer name eth0 netns intruder
         ip -n intruder link set eth0 up
         ip -n intruder link add link eth0 name tagged up type vlan id 30
         ip -n intruder address add 10.77.30.9/24 dev tagged"
    ))
    .unwrap();
    assert!(host.run("ip netns exec intruder busybox ping -c 1 -w 3 10.77.30.1").is_err());
    assert_eq!(host.run("ip -n office neighbor show dev vlan30").unwrap(), "");

    // The guest stays attached while the links below its bridge are replaced.
    let flat = "ip -n office link set port2 nomaster; ip -n office link set port3 nomaster
        ip -n office link set lag0 down; ip -n office link set lag0 type bond mode active-backup
        ip -n office link set port2 master lag0; ip -n office link set lag0 up
        for tag in 20 30; do ip -n office link set vlan$tag up; done";
    host.run(flat).unwrap();
    wait_for(&mut host, "novacron uplink show lan", "the switch does not answer LACP");
    host.run(&format!("novacron uplink set lan --bond active-backup --mtu 1400; {PING_GUEST}"))
        .unwrap();
    let mtus = format!("cd /sys/class/net; cat eno[23]/mtu nc?{id}*/mtu | sort -u");
    assert_eq!(host.run(&mtus).unwrap(), "1400\n");

    // With the host's address on its only NIC, the same network uses macvtap.
    let shared = format!(
        "ip link add eno1 up type veth peer name port1 netns office
         ip address add 10.77.0.2/24 dev eno1
         ip -n office link set port1 master lag0; ip -n office link set port2 nomaster
         novacron uplink set lan --nics eno1
         novacron restart web --force --timeout 0s
         {PING_GUEST}"
    );
    host.run(&shared).unwrap_or_else(|error| panic!("{error}"));
    wait_for(&mut host, "novacron uplink show lan", "a: up, macvtap on eno1");
}
