//! Live migration between QEMU 7.2 and the installed QEMU, which must be newer.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::cluster::membership::{server, token};
use crate::migration::live::{count, node_of, ticks};
use crate::support::daemon::{Daemon, eventually, pid_of};
use crate::support::debs;

/// Writes settings that select QEMU 7.2 with its own BIOS, and returns their path.
pub fn old_qemu_settings(dir: &Path) -> String {
    let packages = ["qemu-system-x86", "qemu-system-common", "qemu-system-data", "seabios"];
    let binary = debs::unpacked("qemu-7.2", &packages).join("usr/bin/qemu-system-x86_64");
    let (wrapper, settings) = (dir.join("qemu"), dir.join("settings.toml"));
    fs::write(&wrapper, format!("#!/bin/sh\nexec '{}' \"$@\"\n", binary.display())).unwrap();
    fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).unwrap();
    fs::write(&settings, format!("[qemu]\nbinary = \"{}\"\n", wrapper.display())).unwrap();
    settings.display().to_string()
}

fn machine_type(node: &Daemon) -> String {
    let vm = node.vm("web");
    vm["status"]["runtime"]["hardware"]["platform"]["machine_type"].as_str().unwrap().to_owned()
}

/// The serial log also holds the first boot, so the count restarts exactly once.
fn assert_counts_in_second_boot(node: &Daemon) {
    let before = ticks(node).len();
    eventually("more ticks", || ticks(node).len() > before + 3);
    let all = ticks(node);
    let gaps: Vec<u64> = all.windows(2).filter(|it| it[1] != it[0] + 1).map(|it| it[1]).collect();
    assert_eq!(gaps, [0], "{all:?}");
}

#[test]
fn a_guest_migrates_between_qemu_7_2_and_a_newer_qemu() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    let mut nodes = ["b", "c"].map(|name| server(dir.path(), name, &["--join", &token(&a, &[])]));
    nodes.iter_mut().for_each(Daemon::up);
    count(&a, dir.path(), "32MiB");
    let newest = machine_type(&a);
    assert_ne!(newest, "pc-q35-7.2", "this test needs QEMU from bookworm-backports");

    nodes[0].stop();
    nodes[0].add_args(&["--config", &old_qemu_settings(dir.path())]);
    nodes[0].up();
    a.until(&["node", "show", "b"], "QEMU 7.2", |node| {
        node["status"]["report"]["hypervisors"][0]["machine_types"][0] == "pc-q35-7.2"
    });
    let message = a.fails_with(4, &["migrate", "web", "--to", "b"]);
    assert!(message.contains(&format!("cannot run machine type {newest}")), "{message}");

    a.run(&["restart", "web", "--timeout", "0s", "--force", "--yes"]);
    assert!(a.run(&["show", "web"]).contains("pc-q35-7.2"));
    assert_counts_in_second_boot(&a);
    for mode in ["pre-copy", "post-copy"] {
        for target in ["b", "a"] {
            a.run(&["migrate", "web", "--to", target, "--mode", mode]);
            assert_eq!((node_of(&a), machine_type(&a)), (target.into(), "pc-q35-7.2".into()));
            let binary = fs::read_link(format!("/proc/{}/exe", pid_of(&a.vm("web")))).unwrap();
            assert_eq!(binary.to_string_lossy().contains("qemu-7.2"), target == "b");
            assert_counts_in_second_boot(&a);
        }
    }

    a.run(&["migrate", "web", "--to", "b"]);
    let message = a.fails_with(4, &["set", "web", "--machine-type", &newest]);
    assert!(message.contains("has no machine type"), "{message}");

    a.run(&["migrate", "web", "--to", "a"]);
    a.run(&["set", "web", "--machine-type", &newest]);
    let message = a.fails_with(4, &["migrate", "web", "--to", "b"]);
    assert!(message.contains("has no machine type"), "{message}");
}
