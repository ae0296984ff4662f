//! VLAN tags, and a managed network on Debian's kernel, on the nested test host.

use novacron_lab::{RootFs, TestHost, TestHostConfig};

use crate::support::daemon::guest;

/// `attach VM NETWORK ADDRESS` creates a stopped VM, and a namespace that takes its guest's place.
const ATTACH: &str = r#"
attach() {
    novacron create $1 --cpus 1 --memory 32MiB --network $2 --ip $3
    port=$(novacron -o json port list | jq -c ".[].spec | select(.vm == \"$1\")")
    field() { echo "$port" | jq -r .$1; }
    inside="nsenter --net=/var/lib/novacron/networks/$(field network_uid)/ns"
    tap=nc$(field vm_uid | cut -d- -f5)0
    for attempt in $(seq 60); do $inside ip link show br0 && break; sleep 1; done
    novacron network show $2
    ip netns add $1
    $inside ip link add $tap master br0 up type veth peer name eth0 netns $1
    ip -n $1 link set eth0 address $(field mac) up
    ip -n $1 address add $3/24 dev eth0
}
"#;

#[test]
fn a_tagged_network_reaches_only_its_vlan() {
    let mut host =
        TestHost::start(TestHostConfig::new(guest("hostkernel"), RootFs::Outer)).unwrap();
    host.run(&format!(
        "ln -sf '{}' /usr/local/bin/novacron
        mkdir -p /var/lib/novacron
        mount -t tmpfs tmpfs /var/lib/novacron
        ip link add br-lan up type bridge
        ip address add 10.20.0.1/24 dev br-lan
        ip link add tagged link br-lan up type vlan id 100
        ip address add 10.20.0.2/24 dev tagged
        ip route add 10.20.0.5 dev tagged
        echo 1 > /proc/sys/net/ipv4/conf/all/arp_ignore
        novacron server &> server.log &
        until novacron project list; do kill -0 $! || {{ cat server.log; exit 1; }}; sleep 1; done",
        env!("CARGO_BIN_EXE_novacron")
    ))
    .unwrap();
    let reaches = |host: &mut TestHost, vm: &str, address: &str, seconds: u32| {
        host.run(&format!("ip netns exec {vm} busybox ping -c 1 -w {seconds} {address}")).is_ok()
    };
    let filter = "--filter --guest-addresses 10.20.0.4/30";
    host.run(&format!("novacron network create dmz --bridge br-lan --vlan 100 {filter}")).unwrap();
    host.run(&format!("{ATTACH} attach web dmz 10.20.0.5")).unwrap();
    assert!(reaches(&mut host, "web", "10.20.0.2", 30), "the tagged interface");
    assert!(!reaches(&mut host, "web", "10.20.0.1", 3), "the untagged interface");

    host.run("ip link set br-lan type bridge vlan_filtering 1").unwrap();
    host.run("bridge vlan add dev br-lan vid 100 self").unwrap();
    assert!((0..30).any(|_| reaches(&mut host, "web", "10.20.0.2", 3)), "a VLAN-aware bridge");

    host.run("novacron network create app --subnet 10.10.0.0/24 --subnet fd10::/64").unwrap();
    host.run(&format!("{ATTACH} attach db app 10.10.0.5")).unwrap();
    host.run("ip netns exec db busybox udhcpc -i eth0 -nq -t 60 -T 1 -s /bin/true").unwrap();
}
