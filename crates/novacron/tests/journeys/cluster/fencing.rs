//! Checks from inside the guest that a VM never runs twice. The guest keeps a journal on a disk
//! that all QEMU processes open with locking disabled.

use std::fs::{self, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::support::cluster::TestCluster;
use crate::support::daemon::{Daemon, eventually};

/// The guest, a boot sector. Its source describes the entry format.
const JOURNAL_GUEST: &[u8] = include_bytes!("scribe/scribe.bin");
const MARK: u32 = 0x6c6e_726a;
const SECTOR: usize = 512;
const SIZE: u64 = 64 << 20;

pub struct Journal {
    disk: PathBuf,
}

impl Journal {
    /// Installs the guest on a raw disk.
    pub fn on_disk(disk: PathBuf) -> Self {
        let file =
            fs::File::options().write(true).create(true).truncate(false).open(&disk).unwrap();
        file.write_all_at(JOURNAL_GUEST, 0).unwrap();
        file.set_len(SIZE).unwrap();
        Self { disk }
    }

    /// Creates a journal, and a QEMU wrapper that attaches it as an extra disk and boots from it.
    fn start(dir: &Path) -> (Self, PathBuf) {
        let (disk, qemu) = (dir.join("journal"), dir.join("qemu-with-journal"));
        let file = json!({"driver": "file", "filename": disk, "locking": "off"});
        let block = json!({"driver": "raw", "node-name": "journal", "file": file});
        let device = "virtio-blk-pci,drive=journal,share-rw=on,bootindex=0";
        let script = format!(
            "#!/bin/sh\nexec qemu-system-x86_64 \"$@\" -blockdev '{block}' -device {device}\n"
        );
        write_program(&qemu, &script);
        (Self::on_disk(disk), qemu)
    }

    /// Reads all entries written so far.
    fn entries(&self) -> Vec<Entry> {
        let disk = fs::File::open(&self.disk).unwrap();
        let read = |sector: u64| {
            let mut bytes = [0; SECTOR];
            disk.read_exact_at(&mut bytes, sector * SECTOR as u64).unwrap();
            let word = |offset| u32::from_le_bytes(*bytes[offset..].first_chunk().unwrap());
            (word(0) == MARK).then(|| Entry { boot: word(4), count: word(8) })
        };
        (1..).map_while(read).collect()
    }

    /// Waits for more entries, checks that none is missing, and returns their number.
    pub fn check(&self) -> usize {
        let written = self.entries().len();
        eventually("more entries", || self.entries().len() > written);

        let entries = self.entries();
        count_boots(&entries).unwrap();
        entries.len()
    }

    /// Waits for more entries, and checks that the guest has booted exactly `boots` times.
    fn wait_for_progress(&self, boots: usize) {
        let written = self.entries().len();
        eventually("more entries", || self.entries().len() > written + 20);
        assert_eq!(count_boots(&self.entries()), Ok(boots));
    }

    /// Waits until `boots` boots have written entries.
    fn wait_for_boots(&self, boots: usize) {
        eventually(&format!("boot {boots} of the guest"), || match count_boots(&self.entries()) {
            Ok(seen) => seen >= boots,
            Err(why) => panic!("{why}"),
        });
    }
}

pub fn write_program(path: &Path, script: &str) {
    fs::write(path, script).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    boot: u32,
    count: u32,
}

/// Counts the consecutive boots in the journal. Fails if a boot writes after another has taken
/// over, or if one of its entries was overwritten.
fn count_boots(entries: &[Entry]) -> Result<usize, String> {
    let (mut boots, mut next) = (Vec::new(), 0);
    for (offset, entry) in entries.iter().enumerate() {
        if boots.last() != Some(&entry.boot) {
            if boots.contains(&entry.boot) {
                return Err(format!("the guest ran twice: entry {offset} is from an earlier boot"));
            }
            boots.push(entry.boot);
            next = 0;
        }
        if entry.count != next {
            return Err(format!("the guest ran twice: something is missing before entry {offset}"));
        }
        next += 1;
    }
    Ok(boots.len())
}

#[test]
fn a_guest_never_runs_twice_during_migration_and_failover() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, qemu) = Journal::start(dir.path());
    let mut cluster = TestCluster::with_settings(&format!("[qemu]\nbinary = {qemu:?}\n"));
    let a = cluster.node("a");
    a.run(&["vm", "create", "web", "--cpus", "1", "--memory", "32MiB", "--ha", "restart"]);
    a.run(&["start", "web"]);
    journal.wait_for_boots(1);
    for mode in ["pre-copy", "post-copy"] {
        a.run(&["migrate", "web", "--mode", mode, "--max-downtime", "5s"]);
        journal.wait_for_progress(1);
    }
    a.vm_until("web", "source cleaned up", |vm| vm["status"]["left"][0].is_null());

    let old_node = node_of(&a);
    cluster.lab().cut(&[&old_node]).unwrap();
    journal.wait_for_boots(2);
    cluster.lab().heal().unwrap();

    let rejoined = cluster.node(&old_node);
    let next = rejoined.until(&["vm", "show", "web"], "elsewhere", |vm| node(vm) != old_node);
    let next = node(&next).to_owned();
    wait_until_ready(&rejoined, &old_node);
    cluster.lab().pause(&next).unwrap();
    journal.wait_for_boots(3);
    cluster.lab().start(&next).unwrap();
    wait_until_ready(&rejoined, &next);
    journal.wait_for_progress(3);
}

fn node(vm: &Value) -> &str {
    vm["status"]["placement"]["node"].as_str().unwrap()
}

fn node_of(client: &Daemon) -> String {
    node(&client.vm("web")).to_owned()
}

fn wait_until_ready(observer: &Daemon, node: &str) {
    observer.until(&["node", "show", node], "ready", |node| node["status"]["state"] == "ready");
}

/// A QEMU process that is killed on drop.
struct Guest(Child);

impl Guest {
    fn start(program: &Path) -> Self {
        let mut qemu = Command::new(program);
        qemu.args(["-nodefaults", "-display", "none", "-m", "16", "-accel", "tcg"]);
        Self(qemu.stdin(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let _killed = self.0.kill();
        let _status = self.0.wait();
    }
}

#[test]
fn the_journal_detects_a_guest_that_runs_twice() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, qemu) = Journal::start(dir.path());
    let first = Guest::start(&qemu);
    journal.wait_for_boots(1);
    drop(first);
    let _second = Guest::start(&qemu);
    journal.wait_for_boots(2);
    assert_eq!(count_boots(&journal.entries()), Ok(2), "consecutive boots are valid");
    let _third = Guest::start(&qemu);
    eventually("detection of the second guest", || count_boots(&journal.entries()).is_err());
}
