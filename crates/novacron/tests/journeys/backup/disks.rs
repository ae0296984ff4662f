//! VMs with several disks, a changing set of disks, or firmware state.

use super::fixture::{
    ShadowDisk, assert_same, back_up, create_repository, device, rescan_reason, restored_content,
    volume_content,
};
use crate::migration::firmware::{self, READ_INDEX, UNDEFINE_INDEX, tpm};
use crate::support::daemon::Daemon;

/// The counter at the start of a restored disk.
fn counter(daemon: &Daemon, volume: &str) -> u64 {
    let content = volume_content(daemon, volume);
    String::from_utf8_lossy(&content[..10]).parse().unwrap()
}

#[test]
fn all_disks_show_one_instant_and_are_tracked_separately() {
    let (daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    let mut disk = ShadowDisk::launch(&daemon, "qcow2", &[]);
    disk.write(&daemon, 100, 100, Some("first"));
    back_up(&daemon, "alone");
    daemon.run(&["volume", "create", "log", "--size", "8MiB", "--format", "raw"]);
    daemon.run(&["volume", "attach", "log", "web"]);
    // The first disk's counter is always equal to the second's, or one ahead.
    let write = format!(
        "for disk in vda {}; do \
         printf %010d $n | dd of=/dev/$disk conv=notrunc,fsync 2>/dev/null; done",
        device(&daemon, "log")
    );
    daemon.sh("web", &format!("n=0; {write}"));
    let count = format!("n=0; until [ -e /tmp/end ]; do n=$((n+1)); {write}; done");
    daemon.sh("web", &format!("({count}) </dev/null >/dev/null 2>&1 &"));
    for round in 0..3 {
        let name = format!("round-{round}");
        let data = back_up(&daemon, &name);
        assert_eq!(rescan_reason(&data), "");
        assert_eq!(data["disks"][1]["rescan_reason"].is_string(), round == 0, "{data}");
        daemon.run(&["backup", "restore", &name, "--as", &name]);
        let [first, second] = ["data", "log"].map(|it| counter(&daemon, &format!("{name}-{it}")));
        assert!((second..=second + 1).contains(&first), "{first} and {second}");
    }
    assert!(counter(&daemon, "round-2-log") > counter(&daemon, "round-0-log"));

    daemon.run(&["pause", "web"]);
    assert!(back_up(&daemon, "paused")["crash_reason"].as_str().unwrap().contains("paused"));
    daemon.run(&["stop", "web", "--force"]);
    let log = volume_content(&daemon, "log");
    daemon.run(&["backup", "restore", "alone", "--in-place", "--disk", "data", "--yes"]);
    assert_same(&volume_content(&daemon, "log"), &log, "the other disk");
    assert_eq!(rescan_reason(&back_up(&daemon, "after")), "");
    assert_same(&restored_content(&daemon, "after"), &disk.0, "after one disk was restored");
}

#[test]
fn the_tpm_state_is_restored_as_a_copy_and_in_place() {
    let (daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    firmware::launch(&daemon, &["--disk", "8MiB"]);
    back_up(&daemon, "sealed");
    assert!(tpm(&daemon, "web", UNDEFINE_INDEX));
    daemon.run(&["stop", "web", "--force"]);
    daemon.run(&["backup", "restore", "sealed", "--in-place", "--yes"]);
    daemon.run(&["backup", "restore", "sealed", "--as", "copy", "--instant"]);
    daemon.run(&["start", "web"]);
    assert!(tpm(&daemon, "copy", READ_INDEX), "as a copy");
    assert!(tpm(&daemon, "web", READ_INDEX), "in place");
}
