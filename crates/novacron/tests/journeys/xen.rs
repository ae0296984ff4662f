//! A VM on real Xen, with the daemon in the dom0 of the nested test host.

use novacron_lab::{RootFs, TestHost, TestHostConfig};
use serde_json::Value;

use crate::support::daemon::guest;

/// Shell functions for every script.
const PRELUDE: &str = r#"
eventually() {
    until eval "$1" &> last.log; do
        [ $SECONDS -lt 180 ] || { cat last.log; novacron logs web; tail -20 server.log; exit 1; }
        sleep 2
    done
}
start_daemon() {
    novacron server --config /run/novacron.toml &>> server.log &
    echo $! > /run/novacron.pid
    until novacron project list &> /dev/null; do
        kill -0 $! || { cat server.log; exit 1; }
        sleep 2
    done
}
printed() { eventually "grep -aE '$1' /var/lib/novacron/xen/*/serial.log"; }
"#;

fn run(host: &mut TestHost, script: &str) -> String {
    host.run(&format!("{PRELUDE}{script}")).unwrap_or_else(|error| panic!("{error}"))
}

fn refusal(host: &mut TestHost, command: &str) -> String {
    let output = host.output(command).unwrap();
    assert!(!output.status.success(), "{command}");
    String::from_utf8(output.stderr).unwrap()
}

/// Fetches the guest's page from the namespace of its network.
fn fetch_page(host: &mut TestHost) {
    let fetch = "nsenter --net=$(echo /var/lib/novacron/networks/*/ns) curl -sm 5 10.10.0.5";
    run(host, &format!("eventually '{fetch} | grep \"xen guest\"'"));
}

#[test]
fn a_xen_vm_goes_through_its_whole_lifecycle() {
    let xen = guest("xen");
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    config.xen = Some(xen.clone());
    let host = &mut TestHost::start(config).unwrap();
    let (binary, bundle) = (env!("CARGO_BIN_EXE_novacron"), xen.join("guest.tar"));
    let setup = format!(
        "ln -sf '{binary}' /usr/local/bin/novacron
        mkdir -p /var/lib/novacron
        mount -t tmpfs tmpfs /var/lib/novacron
        printf '[xen]\\nenabled = true\\n' > /run/novacron.toml
        start_daemon
        novacron image import '{}' --name small
        novacron network create lan --subnet 10.10.0.0/24
        novacron volume create data --size 64MiB",
        bundle.display()
    );
    run(host, &setup);
    run(
        host,
        "novacron launch small web --driver xen --cpus 1 --memory 192MiB --volume data \
            --network lan --ip 10.10.0.5
        printed 'guest is up: boot 1, 2 disks'",
    );
    assert!(run(host, "novacron logs web").contains("xen guest is up"));
    fetch_page(host);
    let error = refusal(host, "novacron snapshot create web before");
    assert!(error.contains("driver xen does not support snapshots"), "{error}");

    run(host, "novacron set web --cpus 2 --memory 384MiB; printed 'cpus=2 memory=3[0-9][0-9]'");
    let domain = run(host, "xl list | awk '/^novacron-/ { print $2 }'");
    run(host, "kill -9 $(cat /run/novacron.pid); sleep 1; start_daemon; novacron pause web");
    let listed = run(host, "xl list | awk '/^novacron-/ { print $2, $5 }'");
    assert!(listed.starts_with(domain.trim()) && listed.contains('p'), "{listed}");

    // The new domain has the same disk, network and size.
    run(host, "novacron resume web; xl reboot $(xl list | awk '/^novacron-/ { print $2 }')");
    run(host, "printed 'guest is up: boot 2'");
    fetch_page(host);
    assert_eq!(run(host, "xl list | awk '/^novacron-/ { print $3 }'"), "384\n");
    run(host, "eventually \"novacron top | grep 'web.*384'\"");

    run(host, "novacron stop web");
    let vm: Value = serde_json::from_str(&run(host, "novacron -o json show web")).unwrap();
    assert_eq!(vm["status"]["state"], "stopped", "{vm}");
    assert!(!run(host, "xl list").contains("novacron-"));
    run(host, "novacron delete web --yes");
    assert_eq!(run(host, "ls /var/lib/novacron/xen"), "");
}
