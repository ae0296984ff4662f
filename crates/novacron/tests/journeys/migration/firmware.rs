//! UEFI variables and TPM state follow a VM through migration, snapshots, exports and failover.

use std::fs;
use std::time::Duration;

use crate::cluster::failover::wait_for_failover;
use crate::cluster::membership::three_voters;
use crate::migration::live::node_of;
use crate::support::daemon::{Daemon, eventually};

/// TPM 2.0 commands on the non-volatile index 0x01500001, authorized by the empty owner password.
const DEFINE_INDEX: &str =
    "80020000002d0000012a40000001000000094000000900000000000000000e01500001000b0006000600000008";
pub const UNDEFINE_INDEX: &str = "80020000001f00000122400000010150000100000009400000090000000000";
pub const READ_INDEX: &str = "80010000000e0000016901500001";

/// Sends a command to the guest's TPM and returns whether it succeeded.
pub fn tpm(daemon: &Daemon, vm: &str, command: &str) -> bool {
    let script = format!(
        "exec 3<>/dev/tpm0; echo {command} | xxd -r -p >&3; \
         dd bs=512 count=1 <&3 2>/dev/null | xxd -p -l 10"
    );
    let header = daemon.sh(vm, &script);
    assert_eq!(header.trim().len(), 20, "{header}");
    header.trim().ends_with("00000000")
}

pub fn launch(daemon: &Daemon, more: &[&str]) {
    daemon.import_micro();
    let launch = ["launch", "micro", "web", "--cpus", "1", "--memory", "512MiB", "--tpm"];
    daemon.run(&[&launch[..], more].concat());
    assert!(!tpm(daemon, "web", READ_INDEX) && tpm(daemon, "web", DEFINE_INDEX));
}

#[test]
fn tpm_and_uefi_state_are_part_of_migrations_snapshots_and_exports() {
    let (dir, nodes) = three_voters();
    let a = &nodes[0];
    launch(a, &["--firmware", "uefi", "--disk", "64MiB"]);
    a.run(&["snapshot", "create", "web", "sealed"]);
    a.run(&["migrate", "web"]);
    assert!(tpm(a, "web", READ_INDEX), "after a live migration");
    assert!(tpm(a, "web", UNDEFINE_INDEX));
    a.run(&["stop", "web", "--force"]);

    let uid = a.vm("web")["meta"]["uid"].as_str().unwrap().to_owned();
    let files = || {
        let node = nodes.iter().find(|node| node.data().ends_with(node_of(a))).unwrap();
        let state = node.data().join("vms").join(&uid);
        ["variables.fd", "tpm/tpm2-00.permall"].map(|name| fs::read(state.join(name)).ok())
    };
    let before = files();
    assert!(before.iter().all(Option::is_some));
    a.run(&["migrate", "web"]);
    eventually("the same state on the new node", || files() == before);

    a.run(&["snapshot", "restore", "web", "sealed", "--yes"]);
    let bundle = dir.path().join("web.tar");
    a.run(&["export", "web", bundle.to_str().unwrap()]);
    a.run(&["image", "import", bundle.to_str().unwrap(), "--name", "exported"]);
    a.run(&["launch", "exported", "copy"]);
    assert!(tpm(a, "copy", READ_INDEX), "in a VM exported after the snapshot was restored");
}

#[test]
fn a_vm_keeps_its_tpm_state_when_it_fails_over() {
    let (_dir, nodes) = three_voters();
    let mut nodes = Vec::from(nodes);
    launch(&nodes[0], &["--ha", "restart"]);
    // The guest boots its image's kernel, so the other nodes need a copy of the image.
    for to in ["a", "b", "c"] {
        if node_of(&nodes[0]) != to {
            nodes[0].run(&["migrate", "web", "--to", to]);
        }
    }
    // The store gets the state within ten seconds.
    std::thread::sleep(Duration::from_secs(10));
    let (before, node) = (nodes[0].vm("web"), node_of(&nodes[0]));
    let host = nodes.iter().position(|it| it.data().ends_with(&node)).unwrap();
    let mut host = nodes.remove(host);
    host.lose_power();
    wait_for_failover(&nodes[0], &before);
    assert!(tpm(&nodes[0], "web", READ_INDEX));
}
