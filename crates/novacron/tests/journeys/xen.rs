//! VMs on real Xen, with the daemon in the dom0 of the nested test host.

use std::path::Path;
use std::time::Duration;

use novacron_lab::{RootFs, TestHost, TestHostConfig};
use serde_json::Value;

use crate::support::daemon::guest;

/// Shell functions for every script. The test host has at most one guest at a time.
const PRELUDE: &str = r#"
eventually() {
    until eval "$1" &> last.log; do
        [ $SECONDS -lt 90 ] || { cat last.log; tail -n 20 server.log $serial_log; exit 1; }
        sleep 2
    done
}
serial_log='/var/lib/novacron/xen/*/serial.log'
printed() { eventually "grep -aE '$1' $serial_log"; }
start_daemon() {
    : > server.log
    novacron server --config /run/novacron.toml &>> server.log &
    echo $! > /run/novacron.pid
    eventually 'grep " ready " server.log'
}
# Types a command into the console of a VM, and waits for a pattern in the output.
type_in() {
    echo "$2" | novacron console "$1" --replay 0 &> console.log &
    eventually "grep -aE '$3' console.log"
    kill $!
}
"#;

fn run(host: &mut TestHost, script: &str) -> String {
    println!("{script}");
    host.run(&format!("{PRELUDE}{script}")).unwrap_or_else(|error| panic!("{error}"))
}

/// A column of the guest's line in `xl list`, counted from 1.
fn listed(host: &mut TestHost, column: u8) -> String {
    run(host, &format!("xl list | awk '/^novacron-/ {{ print ${column} }}'")).trim().to_owned()
}

/// Fetches the guest's page from the namespace of its network.
fn fetch_page(host: &mut TestHost) {
    let fetch = "nsenter --net=$(echo /var/lib/novacron/networks/*/ns) curl -sm 5 10.10.0.5";
    run(host, &format!("eventually '{fetch} | grep \"xen guest\"'"));
}

#[test]
fn xen_vms_go_through_their_whole_lifecycle() {
    let xen = guest("xen");
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    (config.xen, config.timeout) = (Some(xen.clone()), Duration::from_mins(30));
    let host = &mut TestHost::start(config).unwrap();
    let binary = env!("CARGO_BIN_EXE_novacron");
    let setup = format!(
        "ln -sf '{binary}' /usr/local/bin/novacron
        mkdir -p /var/lib/novacron
        mount -t tmpfs tmpfs /var/lib/novacron
        printf '[xen]\\nenabled = true\\n' > /run/novacron.toml
        start_daemon"
    );
    run(host, &setup);
    launch_from_bundle(host, &xen.join("guest.tar"));
    check_metrics(host);
    resize(host);
    restart_daemon_and_guest(host);
    stop_and_delete(host);
    boot_from_disk_on_bridge(host, &xen.join("guest.raw"));
}

fn launch_from_bundle(host: &mut TestHost, bundle: &Path) {
    run(host, &format!("novacron image import '{}' --name small", bundle.display()));
    run(
        host,
        "novacron network create lan --subnet 10.10.0.0/24
        novacron volume create data --size 64MiB
        novacron launch small web --driver xen --cpus 1 --memory 192MiB --volume data \
            --network lan --ip 10.10.0.5
        printed 'guest is up: boot 1, 2 disks'",
    );
    assert!(run(host, "novacron logs web").contains("xen guest is up"));
    // The second disk has the cloud-init data.
    run(host, "type_in web 'grep -a hostname /dev/xvdb' 'local-hostname: .web'");
    fetch_page(host);
    let refused = host.output("novacron snapshot create web before").unwrap();
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("driver xen does not support snapshots"), "{error}");
}

fn check_metrics(host: &mut TestHost) {
    let counters = ["cpu_seconds", "disk_written_bytes", "network_received_bytes"];
    let rising = counters.map(|name| format!("novacron_vm_{name}_total > 0")).join(" and ");
    let query = format!("novacron_vm_memory_bytes == 192 * 1024 * 1024 and {rising}");
    run(host, &format!("eventually \"novacron metrics query '{query}' | grep web\""));
}

fn resize(host: &mut TestHost) {
    run(host, "novacron set web --cpus 3 --memory 384MiB; printed 'cpus=3 memory=3[0-9][0-9]'");
    run(host, "novacron set web --cpus 2 --memory 320MiB; printed 'cpus=2 memory=2[0-9][0-9]'");
    assert_eq!([listed(host, 3), listed(host, 4)], ["320", "2"]);
}

fn restart_daemon_and_guest(host: &mut TestHost) {
    let domain = listed(host, 2);
    run(host, "kill -9 $(cat /run/novacron.pid); sleep 1; start_daemon; novacron pause web");
    assert_eq!(listed(host, 2), domain);
    assert!(listed(host, 5).contains('p'));

    // The new domain has the same disk, network and size.
    run(host, &format!("novacron resume web; xl reboot {domain}; printed 'guest is up: boot 2'"));
    fetch_page(host);
    assert_eq!([listed(host, 3), listed(host, 4)], ["320", "2"]);
}

fn stop_and_delete(host: &mut TestHost) {
    run(host, "novacron stop web");
    let vm: Value = serde_json::from_str(&run(host, "novacron -o json show web")).unwrap();
    assert_eq!(vm["status"]["state"], "stopped", "{vm}");
    assert_eq!(listed(host, 2), "");
    run(host, "novacron delete web --yes");
    assert_eq!(run(host, "ls /var/lib/novacron/xen"), "");
}

fn boot_from_disk_on_bridge(host: &mut TestHost, disk: &Path) {
    run(host, &format!("novacron image import '{}' --name disk", disk.display()));
    run(
        host,
        "ip link add br0 up type bridge
        ip address add 192.0.2.1/24 dev br0
        novacron network create office --bridge br0
        novacron launch disk db --driver xen --cpus 1 --memory 256MiB --network office
        printed 'guest is up: boot 1'
        type_in db 'ip address add 192.0.2.2/24 dev eth0; echo status $?' 'status 0'
        eventually 'curl -sm 5 192.0.2.2 | grep \"xen guest\"'
        novacron delete db --force --yes",
    );
    assert_eq!(listed(host, 2), "");
}
