//! Compressed images, tar archives, VMDK descriptors with extents, and OVA files.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use novacron_model::Code;
use novacron_model::compute::vm::{Firmware, Preset};
use novacron_model::storage::image::{ImageFormat, ImageKind};
use novacron_model::units::Bytes;
use novacron_storage::QemuImg;
use novacron_storage::image::{ImageFiles, Importer, Limits};
use uuid::Uuid;

use crate::foreign_formats::{disk, made};
use crate::hostile::{FILE, assert_refused, tar};
use crate::image::{assert_untouched, content, importer, qcow2, quiet, sha256, upload};
use crate::tool::{TestPool, fixture, noise};

type Compressor = fn(&[u8]) -> Vec<u8>;

const COMPRESSORS: [Compressor; 4] = [gzip, xz, zstandard, bzip];

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

fn xz(data: &[u8]) -> Vec<u8> {
    liblzma::encode_all(data, 0).unwrap()
}

/// Starts with a skippable frame, as `pzstd` does.
fn zstandard(data: &[u8]) -> Vec<u8> {
    [b"\x50\x2a\x4d\x18\x04\0\0\0size".to_vec(), zstd::encode_all(data, 1).unwrap()].concat()
}

fn bzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

async fn import(fixture: &TestPool, file: Vec<u8>) -> ImageFiles {
    importer(fixture).import(Uuid::now_v7(), upload(file), None, &quiet).await.unwrap()
}

/// The output of the `tar` program for a directory.
fn system_tar(dir: &Path, options: &[&str]) -> Vec<u8> {
    let output = Command::new("tar").args(options).arg("-cC").arg(dir).arg(".").output().unwrap();
    assert!(output.status.success());
    output.stdout
}

#[tokio::test]
async fn every_stream_of_a_compressed_disk_is_read() {
    let fixture = fixture().await;
    let raw = noise(64 << 10);
    for compress in COMPRESSORS {
        let file = [compress(&raw[..1000]), compress(&raw[1000..])].concat();
        let files = import(&fixture, file.clone()).await;
        assert!(content(&fixture, &files) == raw);
        assert_eq!((files.sha256, files.unconverted), (sha256(&file), false));
    }
    let (file, raw) = qcow2(fixture.dir.path(), &[]);
    assert!(content(&fixture, &import(&fixture, zstandard(&file)).await) == raw);
}

#[tokio::test]
async fn compression_hides_neither_truncation_nor_size_nor_a_backing_file() {
    let fixture = fixture().await;
    for compress in COMPRESSORS {
        let file = compress(&noise(64 << 10));
        assert_refused(&fixture, file[..file.len() - 5].to_vec(), "cannot be decompressed").await;
    }
    let (mut overlay, _) = qcow2(fixture.dir.path(), &[]);
    overlay[15] = 200;
    assert_refused(&fixture, zstandard(&overlay), "backing file").await;
    assert_refused(&fixture, gzip(&gzip(b"twice")), "still compressed").await;
    let small = Bytes::mib(1);
    for (limits, byte) in [
        (Limits { virtual_size: small, ..Limits::default() }, 0),
        (Limits { size: small, ..Limits::default() }, 7),
    ] {
        let limited = Importer::new(fixture.pool.clone(), QemuImg::default(), limits);
        let source = upload(zstandard(&vec![byte; 32 << 20]));
        let error = limited.import(Uuid::now_v7(), source, None, &quiet).await.unwrap_err();
        assert!(error.code == Code::TooLarge && error.message.contains("unpacks to"), "{error}");
        assert_untouched(&fixture);
    }
}

#[tokio::test]
async fn the_disk_in_a_tar_archive_is_found() {
    let fixture = fixture().await;
    let two = tar(&[("a.img", FILE, b"a"), ("b.img", FILE, b"b")]);
    assert_refused(&fixture, two, "several disks: a.img, b.img").await;
    assert_refused(&fixture, tar(&[("README", FILE, b"text")]), "no disk image").await;
    let link = tar(&[("disk.raw", tar::EntryType::Symlink, b"")]);
    assert_refused(&fixture, link, "no disk image").await;
    let whole = tar(&[("disk.raw", FILE, &noise(8192))]);
    assert_refused(&fixture, whole[..4096].to_vec(), "cannot be read").await;

    let dir = fixture.dir.path().join("packed");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("README"), "text").unwrap();
    fs::write(dir.join("disk.raw"), noise(8192)).unwrap();
    let sparse = fs::File::options().append(true).open(dir.join("disk.raw")).unwrap();
    sparse.set_len(1 << 20).unwrap();
    (&sparse).write_all(&noise(4096)).unwrap();
    sparse.set_len(2 << 20).unwrap();
    for format in ["--format=oldgnu", "--format=posix"] {
        let files = import(&fixture, gzip(&system_tar(&dir, &["--sparse", format]))).await;
        assert!(content(&fixture, &files) == fs::read(dir.join("disk.raw")).unwrap(), "{format}");
    }
}

#[tokio::test]
async fn a_vmdk_descriptor_is_joined_with_its_extents() {
    let fixture = fixture().await;
    for kind in ["monolithicFlat", "twoGbMaxExtentFlat", "twoGbMaxExtentSparse"] {
        let dir = fixture.dir.path().join(kind);
        fs::create_dir(&dir).unwrap();
        made(&dir, "vmdk", &format!("subformat={kind}"));
        fs::rename(dir.join("disk.made"), dir.join("disk.vmdk")).unwrap();
        let files = import(&fixture, system_tar(&dir, &[])).await;
        assert_eq!(files.format, Some(ImageFormat::Vmdk));
        assert!(content(&fixture, &files) == disk(), "{kind}");
    }
    let text = b"version=1\nRW 1 FLAT \"a\" 1\nRW 2 ZERO\nRW 1 VMFS \"a\"\n";
    let extent = noise(1024);
    let files = import(&fixture, tar(&[("d/d.vmdk", FILE, text), ("d/a", FILE, &extent)])).await;
    assert!(content(&fixture, &files) == [&extent[512..], &[0; 1024], &extent[..512]].concat());
}

#[tokio::test]
async fn a_descriptor_reaches_only_the_files_of_its_archive() {
    let fixture = fixture().await;
    let outside = fixture.dir.path().join("outside");
    fs::write(&outside, noise(512)).unwrap();
    for (extent, expected) in [
        (format!("1 FLAT \"{}\" 0", outside.display()), "outside its directory"),
        ("1 FLAT \"source\" 0".to_owned(), "is missing"),
        ("2 FLAT \"a\" 0".to_owned(), "does not have the size"),
        ("1 SPARSE \"a\"".to_owned(), "not sparse"),
    ] {
        let text = format!("version=1\nRW {extent}\n");
        let file = tar(&[("d.vmdk", FILE, text.as_bytes()), ("a", FILE, &[1; 512])]);
        assert_refused(&fixture, file, expected).await;
    }
}

const OVF: &str = r#"<?xml version="1.0"?>
<Envelope xmlns:ovf="o" xmlns:rasd="r" xmlns:vmw="v">
  <References><File ovf:id="f" ovf:href="My VM.vmdk.gz" ovf:compression="gzip"/></References>
  <DiskSection>
    <Disk ovf:diskId="data" ovf:capacity="2" ovf:capacityAllocationUnits="byte * 2^20"/>
    <Disk ovf:diskId="os" ovf:fileRef="f"/>
  </DiskSection>
  <VirtualSystem ovf:id="My VM">
    <OperatingSystemSection vmw:osType="windows9_64Guest"/>
    <VirtualHardwareSection>
      <Item><rasd:ResourceType>3</rasd:ResourceType>
        <rasd:VirtualQuantity>4</rasd:VirtualQuantity></Item>
      <Item><rasd:AllocationUnits>MegaBytes</rasd:AllocationUnits>
        <rasd:ResourceType>4</rasd:ResourceType>
        <rasd:VirtualQuantity>512</rasd:VirtualQuantity></Item>
      <Item><rasd:HostResource>ovf:/disk/os</rasd:HostResource></Item>
      <Item><rasd:HostResource>ovf:/disk/data</rasd:HostResource></Item>
      <vmw:Config vmw:key="firmware" vmw:value="efi"/>
    </VirtualHardwareSection>
  </VirtualSystem>
</Envelope>"#;

#[tokio::test]
async fn an_ova_becomes_a_vm_with_all_its_disks() {
    let fixture = fixture().await;
    assert_refused(&fixture, tar(&[("vm.ovf", FILE, OVF.as_bytes())]), "is missing").await;
    let stream = gzip(&made(fixture.dir.path(), "vmdk", "subformat=streamOptimized"));
    // Some producers do not put the descriptor first.
    let ova = tar(&[("My VM.vmdk.gz", FILE, &stream), ("vm.ovf", FILE, OVF.as_bytes())]);
    let files = import(&fixture, ova).await;
    assert_eq!((files.kind, files.format), (ImageKind::Bundle, Some(ImageFormat::Ova)));
    assert!(content(&fixture, &files) == disk());
    let machine = files.machine.unwrap();
    assert_eq!((machine.name.as_str(), machine.cpus), ("my-vm", 4));
    assert_eq!((machine.memory, machine.firmware), (Bytes::mib(512), Firmware::Uefi));
    assert_eq!(machine.preset, Preset::Windows);
    let disks: Vec<_> = machine.disks.iter().map(|disk| (disk.name.as_str(), disk.size)).collect();
    assert_eq!(disks, [("root", Bytes::mib(3)), ("disk1", Bytes::mib(2))]);
}

#[tokio::test]
async fn the_disks_of_a_plain_ova_are_checked_and_converted_in_place() {
    let fixture = fixture().await;
    let ovf = OVF.replace("My VM.vmdk.gz", "os.vmdk");
    let ovf = ovf.replace(r#"ovf:diskId="data""#, r#"ovf:diskId="data" ovf:fileRef="f""#);
    let mut stream = made(fixture.dir.path(), "vmdk", "subformat=streamOptimized");
    let ova = |disk: &[u8]| {
        tar(&[("vm.ovf", FILE, ovf.as_bytes()), ("vm.mf", FILE, b"x"), ("os.vmdk", FILE, disk)])
    };
    let files = import(&fixture, ova(&stream)).await;
    assert_eq!((files.kind, files.format), (ImageKind::Bundle, Some(ImageFormat::Ova)));
    assert!(content(&fixture, &files) == disk());
    let sizes: Vec<_> = files.machine.unwrap().disks.iter().map(|disk| disk.size).collect();
    assert_eq!(sizes, [Bytes::mib(3); 2]);

    let parent = b"parentFileNameHint=\"other.vmdk\"\n";
    stream[2048..2048 + parent.len()].copy_from_slice(parent);
    assert_refused(&crate::tool::fixture().await, ova(&stream), "names a parent disk").await;
}

#[tokio::test]
async fn the_disks_of_an_ova_may_be_in_a_subdirectory() {
    let fixture = fixture().await;
    let ovf = OVF.replace("My VM.vmdk.gz", "disks/%C3%BC.vmdk");
    let ova = |disk: &[u8]| tar(&[("vm.ovf", FILE, ovf.as_bytes()), ("disks/ü.vmdk", FILE, disk)]);
    assert_refused(&fixture, ova(b""), "which its descriptor names, is empty").await;
    assert_refused(&fixture, ova(b"version=1\nRW 1 ZERO\n"), "extents in a subdirectory").await;
    let stream = made(fixture.dir.path(), "vmdk", "subformat=streamOptimized");
    assert!(content(&fixture, &import(&fixture, ova(&stream)).await) == disk());
}
