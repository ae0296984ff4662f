//! Hot-plug and unplug of CPUs, memory, NICs and disks, and migration afterwards.

use novacron_lab::{RootFs, TestHost, TestHostConfig};
use serde_json::json;

use crate::cluster::membership::three_voters;
use crate::migration::live::node_of;
use crate::release::test_host::{exec_in_guest, launch_under_kvm};
use crate::support::daemon::{Daemon, eventually, guest, pid_of};

/// Prints the guest's online CPUs, online memory in MiB, NICs and disks. Contains no single quote.
const SIZE: &str = "echo $(nproc) $((128 * $(cat /sys/devices/system/memory/memory*/online | \
    grep -c 1))) $(ls /sys/class/net | grep -c eth) $(ls /sys/block | grep -c ^[sv]d)";

fn launch(daemon: &Daemon) {
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--cpus", "1", "--memory", "256MiB"]);
    wait_for_size(daemon, "1 256 1 1");
}

fn wait_for_size(daemon: &Daemon, size: &str) {
    eventually(&format!("a guest of size {size}"), || {
        let output = daemon.cli(&["exec", "web", "--", "sh", "-c", SIZE]);
        String::from_utf8_lossy(&output.stdout).trim() == size
    });
}

/// Changes the VM and returns the changes that wait for a restart.
fn set(daemon: &Daemon, args: &[&str]) -> String {
    let output = daemon.cli(&[&["set", "web"], args].concat());
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).trim().to_owned()
}

fn attach(daemon: &Daemon, volume: &str) {
    daemon.run(&["volume", "create", volume, "--size", "1MiB"]);
    daemon.run(&["volume", "attach", volume, "web"]);
}

#[test]
fn a_guest_grows_and_shrinks_while_it_runs_and_migrates_after_each_change() {
    let (_dir, [a, _b, _c]) = three_voters();
    launch(&a);
    a.sh("web", "echo running > /tmp/marker");
    let migrate = || {
        let from = node_of(&a);
        a.run(&["migrate", "web"]);
        assert_ne!(node_of(&a), from);
    };
    assert_eq!(set(&a, &["--cpus", "2", "--memory", "512MiB", "--add-nic", "user"]), "");
    attach(&a, "first");
    attach(&a, "second");
    wait_for_size(&a, "2 512 2 3");
    let disk = "/dev/$(grep -l second /sys/block/*/serial | cut -d/ -f4)";
    a.sh("web", &format!("echo data | dd of={disk} conv=fsync"));
    migrate();
    wait_for_size(&a, "2 512 2 3");

    assert_eq!(set(&a, &["--cpus", "3", "--memory", "256MiB", "--remove-nic", "1"]), "");
    a.run(&["volume", "detach", "first", "web"]);
    wait_for_size(&a, "3 256 1 2");
    migrate();
    wait_for_size(&a, "3 256 1 2");
    let read = format!("cat /tmp/marker; echo 3 > /proc/sys/vm/drop_caches; head -n 1 {disk}");
    assert_eq!(a.sh("web", &read).trim(), "running\ndata");
    assert_eq!(a.vm("web")["status"]["pending"], json!([]));
}

#[test]
fn memory_that_was_added_before_the_guest_booted_is_released_at_the_first_attempt() {
    let daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--cpus", "1", "--memory", "256MiB"]);

    daemon.run(&["pause", "web"]);
    assert_eq!(set(&daemon, &["--memory", "512MiB"]), "");
    daemon.run(&["resume", "web"]);
    wait_for_size(&daemon, "1 512 1 1");

    assert_eq!(set(&daemon, &["--memory", "256MiB"]), "");
    wait_for_size(&daemon, "1 256 1 1");
    let events = daemon.run(&["events"]);
    assert!(!events.contains("did not release"), "{events}");
}

#[test]
fn acpi_events_reach_a_hot_plugged_cpu_after_a_restore_and_a_migration() {
    let (_dir, [a, _b, _c]) = three_voters();
    launch(&a);
    let generation_events = || {
        let counter = a.sh("web", "cat /sys/firmware/acpi/interrupts/gpe05");
        counter.split_whitespace().next().unwrap().to_owned()
    };
    // Linux moves an interrupt to another CPU only when it next occurs, which a new NIC causes.
    let route_acpi_to_last_cpu = |cpus: u32| {
        assert_eq!(set(&a, &["--cpus", &cpus.to_string()]), "");
        wait_for_size(&a, &format!("{cpus} 256 1 1"));

        let last = cpus - 1;
        a.sh("web", &format!("echo {last} > /proc/irq/9/smp_affinity_list"));
        assert_eq!(set(&a, &["--add-nic", "user"]), "");
        assert_eq!(set(&a, &["--remove-nic", "1"]), "");
        assert_eq!(a.sh("web", "cat /proc/irq/9/effective_affinity_list"), format!("{last}\n"));
    };

    route_acpi_to_last_cpu(2);
    a.run(&["snapshot", "create", "web", "live", "--memory"]);
    a.run(&["snapshot", "restore", "web", "live", "--yes", "--stop"]);
    eventually("the event of the restore", || generation_events() == "1");
    a.run(&["snapshot", "delete", "web", "live", "--yes"]);

    route_acpi_to_last_cpu(3);
    a.run(&["migrate", "web"]);
    eventually("the event of the migration", || generation_events() == "2");
    assert_eq!(set(&a, &["--memory", "512MiB"]), "");
    wait_for_size(&a, "3 512 1 1");
}

#[test]
fn a_change_that_the_guest_cannot_take_is_pending_with_its_reason() {
    let daemon = Daemon::start();
    launch(&daemon);
    let pid = pid_of(&daemon.vm("web"));
    for (memory, reason) in [("128MiB", "only to its boot size"), ("300MiB", "steps of 128 MiB")] {
        let pending = set(&daemon, &["--memory", memory]);
        assert!(pending.contains(reason), "{pending}");
    }
    assert_eq!(set(&daemon, &["--memory", "512MiB"]), "");
    // The guest finds its memory module again after a reboot, offline.
    daemon.run(&["reset", "web", "--yes"]);
    daemon.wait_for_serial("web", "guest is up", 2);
    wait_for_size(&daemon, "1 512 1 1");

    daemon.sh("web", "echo 0 > /sys/firmware/acpi/hotplug/memory/enabled");
    let pending = set(&daemon, &["--memory", "256MiB"]);
    assert!(pending.contains("the guest did not release the memory"), "{pending}");
    assert_eq!(
        daemon.vm("web")["status"]["placement"]["memory"],
        (512 + 74) << 20,
        "with QEMU's own"
    );
    daemon.run(&["revert", "web"]);
    assert_eq!(pid_of(&daemon.vm("web")), pid);
}

#[test]
fn a_guest_with_64_hot_plugged_disks_migrates() {
    let (_dir, [a, _b, _c]) = three_voters();
    launch(&a);
    for number in 0..64 {
        attach(&a, &format!("disk{number}"));
    }
    // The cloud-init disk is the 65th.
    wait_for_size(&a, "1 256 1 65");
    a.run(&["volume", "create", "more", "--size", "1MiB"]);
    a.fails_with(2, &["volume", "attach", "more", "web"]);
    a.run(&["volume", "detach", "disk20", "web"]);
    a.run(&["migrate", "web"]);
    wait_for_size(&a, "1 256 1 64");
}

#[test]
fn cpus_memory_and_nics_are_unplugged_under_kvm() {
    let config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    let mut host = TestHost::start(config).unwrap();
    host.run(&format!(
        "ln -sf '{}' /usr/local/bin/novacron
        mkdir -p /var/lib/novacron
        mount -t tmpfs tmpfs /var/lib/novacron
        novacron server &> server.log &
        until novacron project list; do kill -0 $! || {{ cat server.log; exit 1; }}; sleep 1; done",
        env!("CARGO_BIN_EXE_novacron")
    ))
    .unwrap();
    launch_under_kvm(&mut host);
    let grow = ("--cpus 2 --memory 512MiB --add-nic user", "2 512 2 1\n");
    let shrink = ("--cpus 1 --memory 256MiB --remove-nic 1", "1 256 1 1\n");
    for (change, size) in [grow, shrink, grow] {
        let output = host.run(&format!("novacron set web {change} 2>&1")).unwrap();
        assert!(!output.contains("after restart"), "{output}");
        assert_eq!(exec_in_guest(&mut host, &format!("sleep 2; {SIZE}")), size, "{change}");
    }
}

/// Shows the guest agent the directory of CPU 1 without its file `online`, as Linux does for a
/// moment, until two seconds after that CPU has appeared.
const DELAY_CPU_FILES: &str = "set -e
    cpus=/sys/devices/system/cpu
    mkdir -p /tmp/real /tmp/incomplete/cpu0 /tmp/incomplete/cpu1
    cat $cpus/possible > /tmp/incomplete/possible
    mount --bind $cpus /tmp/real
    mount --bind /tmp/incomplete $cpus
    {
        until [ -e /tmp/real/cpu1/online ]; do sleep 0.1; done
        sleep 2
        umount -l $cpus
    } > /dev/null 2>&1 &";

#[test]
fn a_cpu_that_the_guest_registers_slowly_is_brought_online() {
    let daemon = Daemon::start();
    launch(&daemon);
    daemon.sh("web", DELAY_CPU_FILES);

    daemon.run(&["set", "web", "--cpus", "2"]);

    wait_for_size(&daemon, "2 256 1 1");
}
