//! Boot tests of real guests, and a policy that runs across a crash of the daemon.

use std::fs;
use std::path::Path;

use super::fixture::{MIB, create_repository};
use crate::support::daemon::Daemon;

/// A disk whose boot loader writes a login prompt to the serial port and the screen.
pub fn bootable_disk(host: &str) -> Vec<u8> {
    let code: [&[u8]; 5] = [
        &[0x31, 0xc0, 0x8e, 0xd8, 0xbe, 0x1b, 0x7c], // ds = 0; si = the text
        &[0xac, 0x84, 0xc0, 0x74, 0x0c],             // load a character; halt at the end
        &[0xba, 0xf8, 0x03, 0xee],                   // write it to COM1
        &[0xb4, 0x0e, 0x31, 0xdb, 0xcd, 0x10, 0xeb, 0xef], // and to the screen; repeat
        &[0xf4, 0xeb, 0xfd],                         // halt
    ];
    let mut disk = code.concat();
    disk.extend(format!("\r\n{host} login: ").bytes());
    disk.resize(510, 0);
    disk.extend([0x55, 0xaa]);
    disk.extend((0..100_000_u32).flat_map(u32::to_le_bytes));
    disk.resize(4 * MIB, 0);
    disk
}

/// Creates a stopped VM with the label `tier=db` and this content on its disk.
pub fn create_vm(daemon: &Daemon, directory: &Path, name: &str, disk: &[u8], more: &[&str]) {
    let image = directory.join(format!("{name}.raw"));
    fs::write(&image, disk).unwrap();
    daemon.run(&["image", "import", image.to_str().unwrap(), "--name", name]);
    let size = ["--disk", "4MiB", "--memory", "64MiB", "--cpus", "1", "--label", "tier=db"];
    daemon.run(&[&["create", name, "--image", name][..], &size[..], more].concat());
}

pub fn names(daemon: &Daemon, list: &[&str]) -> Vec<String> {
    let objects = daemon.json(list);
    let objects = objects.as_array().unwrap().iter();
    objects.map(|object| object["meta"]["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_broken_boot_loader_fails_the_boot_test_and_an_intact_one_passes() {
    let (daemon, outside) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, &outside.path().join("vault"));
    let mut broken = bootable_disk("broken");
    broken[..512].fill(0);
    let mut screenshots = Vec::new();
    for (name, disk) in [("intact", bootable_disk("intact")), ("broken", broken)] {
        create_vm(&daemon, outside.path(), name, &disk, &[]);
        daemon.run(&["backup", "create", name, "--name", name]);
        let file = outside.path().join(format!("{name}.png"));
        let test = ["backup", "boot-test", "run", name, "--screenshot", file.to_str().unwrap()];
        if name == "intact" {
            assert!(daemon.run(&test).contains("booted: login prompt"));
        } else {
            let message = daemon.fails_with(4, &[&test[..], &["--boot-timeout", "3s"]].concat());
            assert!(message.contains("no guest agent or login prompt"), "{message}");
        }
        screenshots.push(fs::read(file).unwrap());
    }
    let result = |name: &str| daemon.json(&["backup", "show", name])["status"]["boot_test"].clone();
    assert_eq!(result("intact")["state"], "passed");
    assert_eq!(result("broken")["state"], "failed");
    assert!(screenshots.iter().all(|png| png.starts_with(b"\x89PNG")));
    assert_ne!(screenshots[0], screenshots[1]);
    assert_eq!(names(&daemon, &["list"]), ["broken", "intact"]);
}

#[test]
fn a_scheduled_run_survives_crashes_and_boots_a_linux_guest_to_its_agent() {
    let (mut daemon, outside) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, &outside.path().join("vault"));
    daemon.import_micro();
    daemon.run(&["volume", "create", "data", "--size", "8MiB"]);
    daemon.run(&["create", "web", "--image", "micro", "--memory", "256MiB", "--volume", "data"]);
    daemon.run(&["backup", "policy", "create", "often", "--every", "1m"]);
    let show = ["backup", "policy", "show", "often"];
    daemon.until(&show, "a run", |policy| policy["status"]["run"].is_object());
    daemon.run(&["backup", "policy", "set", "often", "--paused"]);
    daemon.kill();
    daemon.up();
    let tests = ["backup", "boot-test", "list"];
    daemon.until(&tests, "a booting guest", |tests| tests[0]["status"]["location"].is_object());
    daemon.kill();
    daemon.up();
    let policy = daemon.until(&show, "the end", |policy| policy["status"]["run"].is_null());
    assert_eq!(policy["status"]["last_run"]["errors"], serde_json::json!([]));
    assert_eq!(names(&daemon, &["backup", "list"]).len(), 1);
    assert_eq!(daemon.json(&tests)[0]["status"]["probe"]["signal"], "guest_agent");
    assert_eq!(names(&daemon, &["list"]), ["web"]);
}
