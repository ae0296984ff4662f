//! No image makes a parser of headers panic, hang or exceed its memory limit.

mod archives;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use novacron_fuzz::Fuzzer;
use novacron_model::storage::image::descriptor;
use tempfile::NamedTempFile;

use super::detect::{Detected, detect};
use super::{sparse, vmfs_sparse};
use crate::cloud_init::iso;
use crate::qcow2;

const FUZZER: Fuzzer = Fuzzer { cases: 2000, input_max: 16 << 20, memory_max: 64 << 20 };
const SE_SPARSE_MAGIC: u64 = 0xcafe_babe;

fn run(program: &str, args: &[&str], disk: &Path) {
    let done = Command::new(program).args(args).arg(disk).output().unwrap();
    assert!(done.status.success(), "{program} {args:?}: {done:?}");
}

/// A disk with one block of data. Zeros keep the mutations on the header and the tables.
fn disk_of(format: &str, options: &str) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("disk");
    run("qemu-img", &["create", "-f", format, "-o", &format!("size=1M{options}")], &path);
    run("qemu-io", &["-f", format, "-c", "write -P 0 0 64k"], &path);
    if format == "qcow2" {
        run("qemu-img", &["snapshot", "-c", "first"], &path);
    }
    std::fs::read(path).unwrap()
}

/// Replaces the content of a file. It ends with zeros if `length` exceeds the input.
fn fill(file: &File, input: &[u8], length: u64) {
    file.set_len(0).unwrap();
    sparse::write_at(file, input, 0).unwrap();
    file.set_len(length).unwrap();
}

fn fuzz_files(fuzzer: Fuzzer, samples: &[Vec<u8>], parse: impl Fn(&NamedTempFile, u64) -> bool) {
    let file = NamedTempFile::new_in("/dev/shm").or_else(|_| NamedTempFile::new()).unwrap();
    fuzzer.run(samples, |input| {
        fill(file.as_file(), input, input.len() as u64);
        parse(&file, input.len() as u64)
    });
}

fn is_recognized(file: &NamedTempFile, _length: u64) -> bool {
    detect(file.path()).is_ok_and(|detected| !matches!(detected, Detected::Raw(_)))
}

/// A file of `length` bytes with little-endian numbers at these offsets.
fn with_numbers(length: usize, numbers: &[(usize, u64)]) -> Vec<u8> {
    let mut bytes = vec![0; length];
    for (at, number) in numbers {
        bytes[*at..at + 8].copy_from_slice(&number.to_le_bytes());
    }
    bytes
}

#[test]
fn damaged_disks_are_detected_or_refused() {
    let samples = [
        disk_of("qcow2", ",cluster_size=512"),
        disk_of("qcow2", ",compat=0.10"),
        disk_of("qcow", ""),
        disk_of("qed", ""),
        disk_of("parallels", ",cluster_size=64k"),
        disk_of("vdi", ""),
        disk_of("vmdk", ",subformat=monolithicSparse"),
        disk_of("vmdk", ",subformat=streamOptimized"),
        disk_of("vpc", ",subformat=dynamic"),
        disk_of("vpc", ",subformat=fixed"),
        iso::image("cd", &[("a", b"b")]),
    ];
    fuzz_files(FUZZER, &samples, is_recognized);
}

/// The smallest VHDX disk has several MiB, which makes each case slow.
#[test]
fn damaged_vhdx_disks_are_detected_or_refused() {
    let samples = [disk_of("vhdx", ",block_size=1M")];
    fuzz_files(Fuzzer { cases: 300, ..FUZZER }, &samples, is_recognized);
}

#[test]
fn damaged_esxi_snapshots_are_checked_or_refused() {
    let cowd = with_numbers(1024, &[(0, u64::from_le_bytes(*b"COWD\x01\0\0\0")), (12, 8), (28, 2)]);
    let header = [(0, SE_SPARSE_MAGIC), (16, 8), (128, 1), (136, 1), (144, 2), (192, 66)];
    let tables = [(512, 1 << 60), (1024, 3 << 60)];
    let se_sparse = with_numbers(74 * 512, &[&header[..], &tables].concat());
    fuzz_files(FUZZER, &[cowd, se_sparse], |file, length| {
        vmfs_sparse::check_cowd(file.as_file(), length).is_ok()
            || vmfs_sparse::check_se_sparse(file.as_file(), length).is_ok()
    });
}

/// A guest that has taken over its QEMU can write any volume.
#[test]
fn damaged_volumes_are_measured_or_refused() {
    fuzz_files(FUZZER, &[disk_of("qcow2", ",cluster_size=4k")], |file, length| {
        let size = qcow2::snapshot_size(file.as_file(), "first");
        let end = qcow2::device::image_end(file.path());
        assert!(end.iter().all(|end| end.0 <= length));
        qcow2::discard_active(file.path()).is_ok() && size.is_ok() && end.is_ok()
    });
}

#[test]
fn damaged_descriptors_are_read_or_refused() {
    let samples = [
        "# Disk DescriptorFile\nencoding=\"Shift_JIS\"\nCID=1a\nparentCID=2b\n\
         parentFileNameHint=\"/vm/b.vmdk\"\n\
         RW 8 FLAT \"a.vmdk\" 8\nRW 8 ZERO\nRW 8 SESPARSE \"c\"\n",
        "<Envelope><References><File href='disks/a%20&amp;.vmdk'/></References></Envelope>",
    ];
    let fuzzer = Fuzzer { input_max: descriptor::BYTES_MAX.try_into().unwrap(), ..FUZZER };
    fuzzer.run(&samples, |input| {
        let files = descriptor::referenced_files(input).unwrap_or_default();
        for path in files.iter().flat_map(|file| descriptor::candidate_paths(file)) {
            assert!(!path.starts_with('/') && path.split('/').all(|part| part != ".."), "{path}");
        }
        !files.is_empty()
    });
}

#[test]
fn a_large_table_is_not_held_in_memory() {
    // Smaller tables against a smaller limit, because a debug build decodes them slowly.
    let fuzzer = Fuzzer { memory_max: 4 << 20, ..FUZZER };
    let file = NamedTempFile::new().unwrap();
    let length = 1 << 30;
    let mut parallels = with_numbers(512, &[(28, (2 << 20) << 32 | 1), (36, 8)]);
    parallels[..16].copy_from_slice(b"WithoutFreeSpace");
    fill(file.as_file(), &parallels, length);
    fuzzer.check(&parallels, |_| detect(file.path())).unwrap();

    let se_sparse = with_numbers(512, &[(0, SE_SPARSE_MAGIC), (16, 8), (128, 1), (136, 16 << 10)]);
    fill(file.as_file(), &se_sparse, length);
    fuzzer.check(&se_sparse, |_| vmfs_sparse::check_se_sparse(file.as_file(), length)).unwrap();
}

#[test]
fn qcow2_tables_that_cannot_fit_into_the_file_are_refused() {
    const CLUSTER: u64 = 2 << 20;
    let file = NamedTempFile::new().unwrap();
    let put = |at: u64, bytes: &[u8]| file.as_file().write_all_at(bytes, at).unwrap();
    // One table serves as the refcount table and as the snapshot's L1 table. All its entries name
    // the same empty cluster.
    put(0, &qcow2::MAGIC);
    put(20, &21_u32.to_be_bytes());
    put(48, &[CLUSTER, 1 << 32 | 1, 512].map(u64::to_be_bytes).concat());
    put(CLUSTER, &(2 * CLUSTER).to_be_bytes().repeat(1 << 18));
    for (l1_entries, length) in [(1_u32 << 18, 3 * CLUSTER), (u32::MAX, 40 << 30)] {
        put(512, &[&CLUSTER.to_be_bytes()[..], &l1_entries.to_be_bytes()].concat());
        file.as_file().set_len(length).unwrap();
        FUZZER.check(&[], |_| qcow2::snapshot_size(file.as_file(), "")).unwrap_err();
        FUZZER.check(&[], |_| qcow2::device::image_end(file.path())).unwrap_err();
    }
}
