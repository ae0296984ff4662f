//! Files are listed and downloaded from a backup, through the confined reader process.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::support::daemon::Daemon;

#[test]
fn a_file_and_a_directory_are_downloaded_from_a_backup() {
    let daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let shell = |script: &str| {
        let script = format!("PATH=$PATH:/usr/sbin:/sbin; {script}");
        assert!(
            Command::new("sh").args(["-ec", &script]).current_dir(&dir).status().unwrap().success()
        );
    };
    shell(
        "mkdir -p tree/etc; echo web >tree/etc/hostname; head -c 3M /dev/urandom >'tree/etc/a b'
        echo odd >'tree/etc/#1 ü%20+&?=\"x\\;'
        truncate -s 24M disk.raw; (echo ,19M; echo ,) | sfdisk -q disk.raw
        mkfs.ext4 -q -d tree -E offset=1048576 disk.raw 19M",
    );
    daemon.run(&["image", "import", &path("disk.raw"), "--name", "disk"]);
    daemon.run(&["vm", "create", "web", "--image", "disk"]);
    daemon.run(&["repository", "create", "vault", "--path", &path("vault")]);
    daemon.run(&["backup", "create", "web", "--name", "monday"]);

    let files = |words: &[&str]| daemon.run(&[&["backup", "files", "monday"], words].concat());
    assert!(files(&[]).contains("root") && files(&["/root"]).contains("part1  ext4"));
    assert_eq!(files(&["/root/part1/etc/hostname", "-"]), "web\n");
    assert_eq!(files(&["/root/part1/etc/#1 ü%20+&?=\"x\\;", "-"]), "odd\n");
    let listing = daemon.graphql(r#"{ backupFiles(name: "monday", path: "/root") { total } }"#);
    assert_eq!(listing, json!({"backupFiles": {"total": 2}}));
    daemon.run(&["delete", "web", "--yes"]);
    files(&["/root/part1/etc", &path("etc.tar")]);
    shell("tar -xf etc.tar; diff -r etc tree/etc");

    daemon.fails_with(3, &["backup", "files", "monday", "/root/part1/absent"]);
    let unreadable = daemon.fails_with(4, &["backup", "files", "monday", "/root/part2"]);
    assert!(unreadable.contains(" backup attach monday`"), "{unreadable}");
    daemon.fails_with(2, &["backup", "files", "monday", "/root/part1/etc", &path("disk.raw")]);
    assert_eq!(fs::metadata(path("disk.raw")).unwrap().len(), 24 << 20);

    // Most of the pack is the large file, whose download has begun when it reaches the damage.
    let pack = super::recovery::packs(&dir.path().join("vault")).remove(0);
    let mut bytes = fs::read(&pack).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(pack, bytes).unwrap();
    assert_eq!(daemon.json(&["backup", "show", "monday"])["status"]["state"], "ready");
    let damaged =
        daemon.fails_with(1, &["backup", "files", "monday", "/root/part1/etc/a b", &path("large")]);
    assert!(damaged.contains("is damaged"), "{damaged}");
    assert_eq!(daemon.json(&["backup", "show", "monday"])["status"]["state"], "damaged");
}
