//! Tests of copying a file that its owner modifies, truncates or abandons at a chosen moment.

use std::fs;
use std::io::Write;

use tempfile::TempDir;

use super::*;

const MIB: usize = 1 << 20;
/// Three steps.
const SIZE: usize = 24 * MIB;

struct Fixture {
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), vec![7; SIZE]).unwrap();
        Self { dir }
    }

    fn file(&self) -> File {
        File::options().read(true).write(true).open(self.dir.path().join("file")).unwrap()
    }

    /// Copies the file; `reached` is called on the way.
    fn copy(&self, hash: bool, reached: Reached<'_>) -> Result<Option<String>> {
        let file = self.file();
        let before = regular_file_metadata(&file)?;
        Copy::begin(file, before, &self.dir.path().join("copy"), hash)?.run(reached)
    }

    fn copied(&self) -> Vec<u8> {
        fs::read(self.dir.path().join("copy")).unwrap()
    }
}

#[test]
fn checksum_covers_the_copy() {
    let fixture = Fixture::new();
    // The owner changes a part that was already read, and restores the mtime.
    let at = fixture.file().metadata().unwrap().modified().unwrap();
    let swap = |_| {
        fixture.file().write_all(b"other").unwrap();
        fixture.file().set_modified(at).unwrap();
        true
    };
    let sum = fixture.copy(true, &swap).unwrap().unwrap();
    assert!(fixture.copied() == vec![7; SIZE]);
    assert_eq!(sum, hex(&Sha256::digest(vec![7; SIZE])));
}

#[test]
fn file_truncated_during_copy_is_rejected() {
    let fixture = Fixture::new();
    let cut = |_| fixture.file().set_len(9 * MIB as u64).is_ok();
    let refused = fixture.copy(false, &cut).unwrap_err();
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (Code::Conflict, changed().message.as_str())
    );
}

#[test]
fn a_file_that_is_written_or_grows_while_it_is_read_is_refused() {
    let fixture = Fixture::new();
    let write = |_| {
        // Set a future mtime, because the file system's clock is coarse.
        let later = std::time::SystemTime::now() + std::time::Duration::from_secs(1);
        fixture.file().write_all(b"other").unwrap();
        fixture.file().set_modified(later).is_ok()
    };
    assert_eq!(fixture.copy(false, &write).unwrap_err().code, Code::Conflict);
    let fixture = Fixture::new();
    let grow = |_| fixture.file().set_len(SIZE as u64 + 1).is_ok();
    assert_eq!(fixture.copy(false, &grow).unwrap_err().code, Code::Conflict);
}

#[test]
fn copy_stops_when_cancelled() {
    let fixture = Fixture::new();
    let refused = fixture.copy(true, &|_| false).unwrap_err();
    assert_eq!(refused.code, Code::Unavailable);
    assert!(fixture.copied().len() <= SIZE / 2);
}

#[test]
fn copy_is_sparse() {
    let dir = tempfile::tempdir().unwrap();
    let mut content = vec![0; SIZE];
    content[5 * MIB..6 * MIB].fill(7);
    content[10 * MIB + 3..10 * MIB + 9].fill(8);
    // Test a sparse file and one with explicitly written zeros.
    let path = dir.path().join("file");
    for holes in [true, false] {
        let file = File::create(&path).unwrap();
        if holes {
            file.set_len(SIZE as u64).unwrap();
            file.write_all_at(&content[5 * MIB..6 * MIB], 5 * MIB as u64).unwrap();
            file.write_all_at(&content[10 * MIB..11 * MIB], 10 * MIB as u64).unwrap();
        } else {
            fs::write(&path, &content).unwrap();
        }
        let file = File::open(&path).unwrap();
        let before = regular_file_metadata(&file).unwrap();
        let copy = dir.path().join(if holes { "one" } else { "two" });
        let sum = Copy::begin(file, before, &copy, true).unwrap().run(&|_| true).unwrap();
        assert!(fs::read(&copy).unwrap() == content);
        assert_eq!(sum.unwrap(), hex(&Sha256::digest(&content)));
        assert!(fs::metadata(&copy).unwrap().blocks() * SECTOR <= 2 * MIB as u64);
    }
}
