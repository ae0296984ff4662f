//! VMDK disks that consist of a base disk and the changes since its snapshots.

use std::fs;
use std::path::Path;

use crate::support::daemon::{Daemon, run_on_host};

const SECTOR: usize = 512;
const SIZE: usize = 4 << 20;

/// Imports a `.vmx` whose disk is `file`, and returns the content of its volume.
fn import(daemon: &Daemon, dir: &Path, file: &str, name: &str) -> Result<Vec<u8>, String> {
    let vmx = dir.join("vm.vmx");
    let text =
        format!("memSize = \"64\"\nscsi0:0.present = \"TRUE\"\nscsi0:0.fileName = \"{file}\"\n");
    fs::write(&vmx, text).unwrap();
    let output = daemon.cli(&["import", vmx.to_str().unwrap(), name]);
    if !output.status.success() {
        return Err(String::from_utf8(output.stderr).unwrap());
    }
    let raw = dir.join(format!("{name}.exported"));
    daemon.run(&[
        "volume",
        "export",
        &format!("{name}-root"),
        raw.to_str().unwrap(),
        "--format",
        "raw",
    ]);
    Ok(fs::read(raw).unwrap())
}

fn shell(dir: &Path, script: &str) {
    run_on_host("sh", &["-ec", &format!("cd \"$0\"\n{script}"), dir.to_str().unwrap()]);
}

#[test]
fn a_chain_of_workstation_snapshots_is_merged() {
    let daemon = Daemon::start();
    for (name, subformat) in [("one", "monolithicSparse"), ("split", "twoGbMaxExtentSparse")] {
        let dir = tempfile::tempdir().unwrap();
        let create = format!("qemu-img create -q -f vmdk -o subformat={subformat}");
        let script = format!(
            "{create} d.vmdk 4M; qemu-io -f vmdk -c 'write -P 1 0 3M' d.vmdk
            {create} -F vmdk -b d.vmdk d-000001.vmdk; qemu-io -f vmdk -c 'write -P 2 1M 1M' d-000001.vmdk
            {create} -F vmdk -b \"$PWD/d-000001.vmdk\" d-000002.vmdk
            qemu-io -f vmdk -c 'write -P 3 1536k 1M' d-000002.vmdk"
        );
        shell(dir.path(), &script);
        let expected = [
            vec![1; 1 << 20],
            vec![2; 1 << 19],
            vec![3; 1 << 20],
            vec![1; 1 << 19],
            vec![0; 1 << 20],
        ];
        assert!(import(&daemon, dir.path(), "d-000002.vmdk", name).unwrap() == expected.concat());

        shell(dir.path(), "qemu-io -f vmdk -c 'write -P 9 0 1M' d.vmdk");
        let refusal = import(&daemon, dir.path(), "d-000002.vmdk", "changed").unwrap_err();
        assert!(refusal.contains("has changed since"), "{refusal}");
        fs::remove_file(dir.path().join("d.vmdk")).unwrap();
        let refusal = import(&daemon, dir.path(), "d-000002.vmdk", "missing").unwrap_err();
        assert!(refusal.contains("d.vmdk"), "{refusal}");
    }
}

fn put(file: &mut [u8], at: usize, bytes: &[u8]) {
    file[at..at + bytes.len()].copy_from_slice(bytes);
}

/// A `vmfsSparse` extent in which sector 1 has changed: a header, a directory, a table and a grain.
fn vmfs_sparse() -> Vec<u8> {
    let mut file = vec![0; 38 * SECTOR];
    put(&mut file, 0, b"COWD");
    put(&mut file, 4, &[1_u32, 3, 8192, 1, 4, 2, 38].map(u32::to_le_bytes).concat());
    put(&mut file, 4 * SECTOR, &5_u32.to_le_bytes());
    put(&mut file, 5 * SECTOR + 4, &37_u32.to_le_bytes());
    put(&mut file, 37 * SECTOR, &[7; SECTOR]);
    file
}

/// A `seSparse` extent in which sectors 8 to 15 have changed.
fn se_sparse() -> Vec<u8> {
    let mut file = vec![0; 88 * SECTOR];
    let header = [
        0xcafe_babe,
        0x2_0000_0001,
        8192,
        8,
        64,
        0,
        0,
        0,
        0,
        0,
        1,
        1,
        2,
        2,
        4,
        4,
        8,
        8,
        16,
        64,
        0,
        0,
        0,
        0,
        80,
        8,
    ];
    put(&mut file, 0, &header.map(u64::to_le_bytes).concat());
    put(&mut file, SECTOR, &0xcafe_cafe_u64.to_le_bytes());
    put(&mut file, 8 * SECTOR, &(1_u64 << 60).to_le_bytes());
    put(&mut file, 16 * SECTOR + 8, &(3_u64 << 60).to_le_bytes());
    put(&mut file, 80 * SECTOR, &[7; 8 * SECTOR]);
    file
}

#[test]
fn the_snapshots_of_esxi_are_merged_unless_they_are_truncated() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let write = |name: &str, content: &[u8]| fs::write(dir.path().join(name), content).unwrap();
    let descriptor = |lines: &str| format!("# Disk DescriptorFile\nversion=1\n{lines}\n");
    write("d-flat.vmdk", &vec![1; SIZE]);
    write(
        "d.vmdk",
        descriptor("CID=0a1b2c3d\nparentCID=ffffffff\nRW 8192 VMFS \"d-flat.vmdk\"").as_bytes(),
    );
    for (kind, extent, changed) in
        [("vmfssparse", vmfs_sparse(), 1..2), ("sesparse", se_sparse(), 8..16)]
    {
        let lines = format!(
            "CID=11112222\nparentCID=0a1b2c3d\nparentFileNameHint=\"/vmfs/volumes/5f/vm/d.vmdk\"\n\
             RW 8192 {} \"d-000001-delta.vmdk\"",
            kind.to_uppercase()
        );
        write("d-000001.vmdk", descriptor(&lines).as_bytes());
        write("d-000001-delta.vmdk", &extent);
        let mut expected = vec![1; SIZE];
        expected[changed.start * SECTOR..changed.end * SECTOR].fill(7);
        assert!(import(&daemon, dir.path(), "d-000001.vmdk", kind).unwrap() == expected, "{kind}");

        write("d-000001-delta.vmdk", &extent[..extent.len() - SECTOR]);
        let refusal = import(&daemon, dir.path(), "d-000001.vmdk", "cut").unwrap_err();
        assert!(refusal.contains("truncated"), "{refusal}");
    }
}
