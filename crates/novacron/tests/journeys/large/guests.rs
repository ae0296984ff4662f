//! Guests with much memory and many devices.

use super::run;
use crate::support::daemon::Daemon;

#[test]
fn a_guest_has_ten_nics_and_address_bits_for_terabytes() {
    let daemon = Daemon::start();
    daemon.import_micro();
    let nics = " --network user".repeat(10);
    run(&daemon, &format!("launch micro web --cpus 1 --memory 256MiB --max-memory 2TiB{nics}"));

    assert_eq!(daemon.sh("web", "ls /sys/class/net | grep -c eth").trim(), "10");
    assert!(daemon.sh("web", "cat /proc/cpuinfo").contains("42 bits physical"));
    let vm = daemon.vm_until("web", "recorded", |vm| {
        vm["status"]["runtime"]["hardware"]["platform"]["address_bits"] == 42
    });

    // A new cluster counts QEMU's own memory.
    assert_eq!(vm["status"]["placement"]["memory"], (256 + 73) << 20);
    assert!(daemon.fails_with(2, &["set", "web", "--cpus", "256"]).contains("255 CPUs"));
}

#[test]
fn a_drain_gives_terabytes_of_memory_their_time() {
    let daemon = Daemon::start_with(&["--sim", "2"]);
    for node in ["n1", "n2"] {
        run(&daemon, &format!("node set {node} --memory-overcommit 64"));
    }
    run(&daemon, "vm create db --cpus 4 --memory 3900GiB --disk 1GiB --node n1");
    run(&daemon, "start db");

    run(&daemon, "node drain n1 --no-wait");
    let vm = daemon.vm_until("db", "migrating", |vm| vm["status"]["migration"].is_object());
    assert!(vm["status"]["migration"]["deadline"].as_u64() >= Some(3900 * 1024 / 50), "{vm}");
}
