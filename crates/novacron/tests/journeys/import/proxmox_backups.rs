//! Proxmox's `.vma` backups.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::support::boot_sector::disk_that_prints;
use crate::support::daemon::{Daemon, run_on_host};

const CLUSTER: usize = 64 << 10;
const UUID: [u8; 16] = [5; 16];
const CONFIGURATION: &str = "boot: order=scsi1\nmemory: 64\nname: ledger\n\
    net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\nscsihw: virtio-scsi-pci\n\
    scsi0: local-lvm:vm-100-disk-0,size=1M\nscsi1: local-lvm:vm-100-disk-1,size=4M\n\
    scsi2: local-lvm:vm-100-disk-2,backup=0,size=1G\n\
    #qmdump#map:scsi0:drive-scsi0:local-lvm:raw:\n#qmdump#map:scsi1:drive-scsi1:local-lvm:raw:\n";

/// Stores the MD5 sum of a header in it.
fn with_checksum(mut header: Vec<u8>, at: usize) -> Vec<u8> {
    let mut md5 =
        Command::new("md5sum").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    md5.stdin.take().unwrap().write_all(&header).unwrap();
    let hex = String::from_utf8(md5.wait_with_output().unwrap().stdout).unwrap();
    let sum = u128::from_str_radix(&hex[..32], 16).unwrap();
    header[at..at + 16].copy_from_slice(&sum.to_be_bytes());
    header
}

fn header(drives: &[(&str, &[u8])]) -> Vec<u8> {
    let (mut header, mut blobs) = (vec![0; 12 << 10], vec![0]);
    let mut put = |at: usize, bytes: &[u8]| header[at..at + bytes.len()].copy_from_slice(bytes);
    let mut blob = |text: &str| {
        let at = u32::try_from(blobs.len()).unwrap();
        blobs.extend([&u16::try_from(text.len()).unwrap().to_le_bytes(), text.as_bytes()].concat());
        at.to_be_bytes()
    };
    put(0, &[&b"VMA\0\0\0\0\x01"[..], &UUID].concat());
    put(48, &[12_u32 << 10, 4 << 10, 16 << 10].map(u32::to_be_bytes).concat());
    put(2044, &blob("qemu-server.conf\0"));
    put(3068, &blob(CONFIGURATION));
    for (position, (name, data)) in drives.iter().enumerate() {
        put(4128 + 32 * position, &blob(&format!("drive-{name}\0")));
        put(4136 + 32 * position, &(data.len() as u64).to_be_bytes());
    }
    header.extend(blobs);
    header.resize(16 << 10, 0);
    with_checksum(header, 32)
}

/// The header and the extents. The clusters come in descending order.
fn archive(drives: &[(&str, &[u8])]) -> Vec<Vec<u8>> {
    let clusters = drives.iter().zip(1_u8..).flat_map(|((_, data), id)| {
        data.chunks(CLUSTER).zip(0_u32..).map(move |(cluster, number)| (id, number, cluster))
    });
    let mut clusters: Vec<_> = clusters.collect();
    clusters.reverse();
    let extent = |clusters: &[(u8, u32, &[u8])]| {
        let (mut header, mut data) = ([&b"VMAE\0\0\0\0"[..], &UUID, &[0; 16]].concat(), Vec::new());
        for (id, number, cluster) in clusters {
            let mut mask = 0_u16;
            for (bit, block) in cluster
                .chunks(4096)
                .enumerate()
                .filter(|(_, block)| block.iter().any(|byte| *byte != 0))
            {
                mask |= 1 << bit;
                data.extend(block);
            }
            header.extend([&mask.to_be_bytes()[..], &[0, *id], &number.to_be_bytes()].concat());
        }
        header.resize(512, 0);
        header[6..8].copy_from_slice(&u16::try_from(data.len() / 4096).unwrap().to_be_bytes());
        [with_checksum(header, 24), data].concat()
    };
    std::iter::once(header(drives)).chain(clusters.chunks(59).map(extent)).collect()
}

#[test]
fn a_backup_becomes_a_vm_unless_it_is_incomplete() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let data: Vec<u8> = (0..1_u32 << 20).map(|at| u8::try_from(at / 4096 % 3).unwrap()).collect();
    let boot = disk_that_prints("the backup has booted");
    let parts = archive(&[("efidisk0", &vec![1; 128 << 10]), ("scsi0", &data), ("scsi1", &boot)]);
    let path = dir.path().join("vzdump-qemu-100.vma");
    let file = path.to_str().unwrap();

    fs::write(file, parts[..parts.len() - 1].concat()).unwrap();
    assert!(daemon.fails_with(2, &["import", file]).contains("truncated"));
    assert_eq!(daemon.json(&["list"]), json!([]));

    fs::write(file, parts.concat()).unwrap();
    run_on_host("zstd", &["-q", file]);
    let compressed = format!("{file}.zst");
    let plan = daemon.run(&["import", &compressed, "--dry-run"]);
    assert!(plan.contains("scsi2: the backup does not have this disk"), "{plan}");
    daemon.run(&["import", &compressed]);
    let exported = dir.path().join("data.raw");
    daemon.run(&[
        "volume",
        "export",
        "ledger-disk0",
        exported.to_str().unwrap(),
        "--format",
        "raw",
    ]);
    assert!(fs::read(exported).unwrap() == data);
    assert_eq!(daemon.vm("ledger")["spec"]["nics"][0]["mac"], "bc:24:11:00:00:01");
    daemon.run(&["start", "ledger"]);
    daemon.wait_for_serial("ledger", "the backup has booted", 1);
}
