//! A guest named `web` whose disk has a shadow copy in memory, and a repository named `vault`.

use std::path::Path;

use serde_json::Value;

use crate::support::daemon::Daemon;

pub const BLOCK: usize = 4096;
pub const MIB: usize = 1 << 20;

pub struct ShadowDisk(pub Vec<u8>);

impl ShadowDisk {
    /// Launches the guest with an empty 32 MiB volume named `data`.
    pub fn launch(daemon: &Daemon, format: &str, more: &[&str]) -> Self {
        daemon.import_micro();
        daemon.run(&["volume", "create", "data", "--size", "32MiB", "--format", format]);
        let launch = ["launch", "micro", "web", "--memory", "256MiB", "--volume", "data"];
        daemon.run(&[&launch[..], &["--cpus", "1"], more].concat());
        Self(vec![0; 32 * MIB])
    }

    /// Fills blocks with lines of `text`, or with zeros, which QEMU turns into a discard.
    pub fn write(&mut self, daemon: &Daemon, block: usize, blocks: usize, text: Option<&str>) {
        let length = blocks * BLOCK;
        let source = text.map_or("cat /dev/zero".to_owned(), |text| format!("yes {text}"));
        let output = format!("dd of=/dev/vda bs={BLOCK} seek={block} conv=notrunc,fsync");
        daemon.sh("web", &format!("({source} | head -c {length} | {output}) 2>/dev/null"));
        let pattern = text.map_or(vec![0], |text| format!("{text}\n").into_bytes());
        let target = &mut self.0[block * BLOCK..][..length];
        for (byte, value) in target.iter_mut().zip(pattern.iter().cycle()) {
            *byte = *value;
        }
    }
}

/// Waits until the guest `web` has a disk with this serial number, and returns its kernel name.
pub fn device(daemon: &Daemon, serial: &str) -> String {
    let find = format!("grep -lx {serial} /sys/block/vd*/serial");
    let found =
        daemon.sh("web", &format!("for _ in $(seq 600); do {find} && break; sleep 0.1; done"));
    found.split('/').nth(3).expect("the guest has the disk").to_owned()
}

pub fn create_repository(daemon: &Daemon, directory: &Path) {
    daemon.run(&["repository", "create", "vault", "--path", directory.to_str().unwrap()]);
}

/// Backs up `web` and returns the backup's data.
pub fn back_up(daemon: &Daemon, name: &str) -> Value {
    daemon.json(&["backup", "create", "web", "--name", name])["status"]["data"].clone()
}

/// Why the first disk was read in full; empty if it was not.
pub fn rescan_reason(data: &Value) -> &str {
    data["disks"][0]["rescan_reason"].as_str().unwrap_or_default()
}

pub fn volume_content(daemon: &Daemon, volume: &str) -> Vec<u8> {
    let output = daemon.cli(&["volume", "export", volume, "-", "--format", "raw"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

pub fn restored_content(daemon: &Daemon, backup: &str) -> Vec<u8> {
    daemon.run(&["backup", "restore", backup, "--disk", "data", "--as", "restored"]);
    let content = volume_content(daemon, "restored");
    daemon.run(&["volume", "delete", "restored", "--yes"]);
    content
}

#[track_caller]
pub fn assert_same(actual: &[u8], expected: &[u8], what: &str) {
    assert_eq!(actual.len(), expected.len(), "{what}: size");
    if actual != expected {
        let offset = actual.iter().zip(expected).position(|(left, right)| left != right);
        panic!("{what}: first difference at {offset:?}");
    }
}
