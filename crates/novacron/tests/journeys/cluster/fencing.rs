//! Whether a VM ever runs twice, told by its guest: it keeps a journal on a disk that all QEMUs have open,
//! without the locks that would keep a second one out.

use std::fs::{self, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::support::cluster::Ground;
use crate::support::daemon::{Daemon, eventually};

/// The guest: a boot sector, which says what an entry is.
const SCRIBE: &[u8] = include_bytes!("scribe/scribe.bin");
const MARK: u32 = 0x6c6e_726a;
const SECTOR: usize = 512;
const SIZE: u64 = 64 << 20;

struct Journal {
    disk: PathBuf,
    /// QEMU, which has the journal as a disk beside all others and boots from it.
    qemu: PathBuf,
}

impl Journal {
    fn begin(dir: &Path) -> Self {
        let (disk, qemu) = (dir.join("journal"), dir.join("qemu-with-journal"));
        fs::write(&disk, SCRIBE).unwrap();
        fs::File::options().write(true).open(&disk).unwrap().set_len(SIZE).unwrap();
        let file = json!({"driver": "file", "filename": disk, "locking": "off"});
        let block = json!({"driver": "raw", "node-name": "journal", "file": file});
        let device = "virtio-blk-pci,drive=journal,share-rw=on,bootindex=0";
        let script = format!(
            "#!/bin/sh\nexec qemu-system-x86_64 \"$@\" -blockdev '{block}' -device {device}\n"
        );
        write_program(&qemu, &script);
        Self { disk, qemu }
    }

    /// The boots that have written, one for each entry.
    fn entries(&self) -> Vec<Entry> {
        let disk = fs::File::open(&self.disk).unwrap();
        let read = |sector: u64| {
            let mut bytes = [0; SECTOR];
            disk.read_exact_at(&mut bytes, sector * SECTOR as u64).unwrap();
            let word = |at| u32::from_le_bytes(*bytes[at..].first_chunk().unwrap());
            (word(0) == MARK).then(|| Entry { boot: word(4), count: word(8) })
        };
        (1..).map_while(read).collect()
    }

    /// Waits for more entries, which are of no further boot than so many.
    fn goes_on(&self, boots: usize) {
        let written = self.entries().len();
        eventually("more entries", || self.entries().len() > written + 20);
        assert_eq!(runs(&self.entries()), Ok(boots));
    }

    /// Waits until so many boots have written.
    fn reaches(&self, boots: usize) {
        eventually(&format!("boot {boots} of the guest"), || match runs(&self.entries()) {
            Ok(seen) => seen >= boots,
            Err(why) => panic!("{why}"),
        });
    }
}

fn write_program(path: &Path, script: &str) {
    fs::write(path, script).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    boot: u32,
    count: u32,
}

/// How many boots have written one after the other. None may write once another has taken over, nor miss an
/// entry of its own, which another has then written over.
fn runs(entries: &[Entry]) -> Result<usize, String> {
    let (mut boots, mut next) = (Vec::new(), 0);
    for (at, entry) in entries.iter().enumerate() {
        if boots.last() != Some(&entry.boot) {
            if boots.contains(&entry.boot) {
                return Err(format!("the guest ran twice: entry {at} is of one that was over"));
            }
            boots.push(entry.boot);
            next = 0;
        }
        if entry.count != next {
            return Err(format!("the guest ran twice: something is missing before entry {at}"));
        }
        next += 1;
    }
    Ok(boots.len())
}

#[test]
fn a_guest_that_migrates_and_fails_over_never_finds_another_in_its_journal() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Journal::begin(dir.path());
    let mut ground = Ground::with_settings(&format!("[qemu]\nbinary = {:?}\n", journal.qemu));
    let a = ground.node("a");
    a.run(&["vm", "create", "web", "--cpus", "1", "--memory", "32MiB", "--ha", "restart"]);
    a.run(&["start", "web"]);
    journal.reaches(1);
    for mode in ["pre-copy", "post-copy"] {
        a.run(&["migrate", "web", "--mode", mode, "--max-downtime", "5s"]);
        journal.goes_on(1);
    }
    a.vm_until("web", "at rest", |vm| vm["status"]["left"][0].is_null());

    let home = node_of(&a);
    ground.lab().cut(&[&home]).unwrap();
    journal.reaches(2);
    ground.lab().heal().unwrap();

    let there = ground.node(&home);
    let next = there.until(&["vm", "show", "web"], "elsewhere", |vm| node(vm) != home);
    let next = node(&next).to_owned();
    ready(&there, &home);
    ground.lab().pause(&next).unwrap();
    journal.reaches(3);
    ground.lab().start(&next).unwrap();
    ready(&there, &next);
    journal.goes_on(3);
}

fn node(vm: &Value) -> &str {
    vm["status"]["placement"]["node"].as_str().unwrap()
}

fn node_of(through: &Daemon) -> String {
    node(&through.vm("web")).to_owned()
}

fn ready(seen_by: &Daemon, node: &str) {
    seen_by.until(&["node", "show", node], "ready", |node| node["status"]["state"] == "ready");
}

/// Ends with the test.
struct Guest(Child);

impl Guest {
    fn start(journal: &Journal) -> Self {
        let mut qemu = Command::new(&journal.qemu);
        qemu.args(["-nodefaults", "-display", "none", "-m", "16", "-accel", "tcg"]);
        Self(qemu.stdin(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let _gone = self.0.kill();
        let _status = self.0.wait();
    }
}

#[test]
fn a_guest_that_is_started_twice_is_found_out() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Journal::begin(dir.path());
    let first = Guest::start(&journal);
    journal.reaches(1);
    drop(first);
    let _second = Guest::start(&journal);
    journal.reaches(2);
    assert_eq!(runs(&journal.entries()), Ok(2), "one after the other is as it should be");
    let _third = Guest::start(&journal);
    eventually("found out", || runs(&journal.entries()).is_err());
}
