//! Disks of other hypervisors: valid ones become qcow2; invalid ones and those that reference other
//! files are rejected.

use std::fs;
use std::path::Path;

use novacron_model::Code;
use novacron_model::storage::image::{ImageFormat, ImageKind};
use novacron_model::units::Bytes;
use uuid::Uuid;

use crate::hostile::{assert_refused, refusal};
use crate::image::{content, importer, quiet, upload};
use crate::tool::{fixture, info, noise, qemu_img};

/// 3 MiB: noise, a hole, noise.
pub fn disk() -> Vec<u8> {
    let mut disk = noise(3 << 20);
    disk[1 << 20..2 << 20].fill(0);
    disk
}

pub fn made(dir: &Path, format: &str, options: &str) -> Vec<u8> {
    let (raw, to) = (dir.join("raw"), dir.join("disk.made"));
    fs::write(&raw, disk()).unwrap();
    let paths = [raw.to_str().unwrap(), to.to_str().unwrap()];
    qemu_img(&[&["convert", "-f", "raw", "-O", format, "-o", options][..], &paths].concat());
    fs::read(to).unwrap()
}

/// Adds a footer that overrides the header, as `VMware` does.
fn with_footer(stream: &[u8]) -> Vec<u8> {
    let mut out = stream.to_vec();
    out[56..64].fill(0xff);
    let mut marker = [0; 512];
    marker[0] = 1;
    marker[12] = 3;
    out.extend(marker);
    out.extend(&stream[..512]);
    out.extend([0; 512]);
    out
}

#[tokio::test]
async fn vmdk_and_vhdx_disks_become_qcow2() {
    let fixture = fixture().await;
    let dir = fixture.dir.path();
    let stream = made(dir, "vmdk", "subformat=streamOptimized");
    let files = [
        made(dir, "vmdk", "subformat=monolithicSparse"),
        with_footer(&stream),
        stream,
        made(dir, "vhdx", "subformat=dynamic"),
        made(dir, "vhdx", "subformat=fixed"),
    ];
    let formats = [[ImageFormat::Vmdk; 3].as_slice(), &[ImageFormat::Vhdx; 2]].concat();
    for (n, file) in files.into_iter().enumerate() {
        let length = Bytes(file.len() as u64);
        let files = importer(&fixture).import(Uuid::now_v7(), upload(file), None, &quiet).await;
        let files = files.unwrap_or_else(|error| panic!("file {n}: {error}"));
        let found = (files.kind, files.size, files.virtual_size);
        assert_eq!(found, (ImageKind::Disk, length, Bytes::mib(3)), "file {n}");
        assert!(content(&fixture, &files) == disk(), "file {n}");
        assert_eq!(files.format, Some(formats[n]), "the source format is recorded");
        assert_eq!(info(&files.disk.unwrap().path, "qcow2").get("backing-filename"), None);
    }
}

#[tokio::test]
async fn vmdk_disks_that_name_other_files_are_refused() {
    let fixture = fixture().await;
    let dir = fixture.dir.path();
    let valid = made(dir, "vmdk", "subformat=monolithicSparse");
    let with = |from: &str, to: &str| {
        let text = String::from_utf8_lossy(&valid[512..1024]).into_owned();
        assert!(text.contains(from), "{text}");
        let mut text = text.replace(from, to).into_bytes();
        text.truncate(text.len().min(10_240));
        let mut file = valid.clone();
        file[512..512 + text.len()].copy_from_slice(&text);
        file
    };
    let hint = "parentFileNameHint=\"/etc/shadow\"\nparentCID=ffffffff";
    let extent = "RW 6144 SPARSE \"disk.made\"";
    for (file, expected) in [
        (with("parentCID=ffffffff", hint), "parent disk"),
        (with("parentCID=ffffffff", "parentCID=12345678"), "parent disk"),
        (with("monolithicSparse", "monolithicFlat"), "monolithicFlat"),
        (with("monolithicSparse", "vmfsRawDeviceMap"), "vmfsRawDeviceMap"),
        (with("createType=\"monolithicSparse\"", ""), "has type"),
        (with(extent, "RW 6144 FLAT \"/etc/shadow\" 0"), "other files"),
        (with(extent, "RW 6144 SPARSE \"/etc/shadow\""), "other files"),
        (with(extent, &format!("{extent}\n{extent}")), "not a single file"),
        (with(extent, ""), "not a single file"),
        (with(extent, "RW 6145 SPARSE \"disk.made\""), "different size"),
    ] {
        assert_refused(&fixture, file, expected).await;
    }
    // The keyword is rejected even after the end of the descriptor text.
    let mut hidden = valid.clone();
    hidden[9000..9019].copy_from_slice(b"parentFileNameHint=");
    assert_refused(&fixture, hidden, "parent disk").await;
    // A child disk created by QEMU.
    let (base, child) = (dir.join("base.vmdk"), dir.join("child.vmdk"));
    fs::write(&base, &valid).unwrap();
    let paths = [base.to_str().unwrap(), child.to_str().unwrap()];
    qemu_img(&["create", "-q", "-f", "vmdk", "-F", "vmdk", "-b", paths[0], paths[1]]);
    assert_refused(&fixture, fs::read(&child).unwrap(), "parent disk").await;
    // Separate descriptor files, and one extent of a split disk.
    let flat = dir.join("flat.vmdk");
    let create = ["create", "-q", "-f", "vmdk", "-o"];
    for kind in ["subformat=monolithicFlat", "subformat=twoGbMaxExtentSparse"] {
        let _ = fs::remove_file(&flat);
        qemu_img(&[&create[..], &[kind, flat.to_str().unwrap(), "1M"]].concat());
        assert_refused(&fixture, fs::read(&flat).unwrap(), "its descriptor").await;
    }
    let part = fs::read(dir.join("flat-s001.vmdk")).unwrap();
    assert_refused(&fixture, part, "one part of").await;
}

#[tokio::test]
async fn invalid_vmdk_headers_are_rejected() {
    let fixture = fixture().await;
    let dir = fixture.dir.path();
    let valid = made(dir, "vmdk", "subformat=monolithicSparse");
    let corruptions: [(&str, usize, &[u8]); 14] = [
        ("version", 4, &[9]),
        ("disk is empty", 12, &[0; 8]),
        ("grain directory", 12, &[0xff; 6]),
        ("grains of", 20, &[0; 8]),
        ("grains of", 20, &[0xff; 8]),
        ("grains of", 20, &[127]),
        ("descriptor is not", 28, &[2]),
        ("descriptor is not", 36, &[0; 8]),
        ("descriptor is not", 36, &[0xff; 8]),
        ("tables of", 44, &[0xff; 4]),
        ("grain directory", 48, &[0xff; 7]),
        ("grain directory", 56, &[0; 8]),
        ("truncated", 64, &[0xff; 8]),
        ("compression", 77, &[7]),
    ];
    for (expected, at, bytes) in corruptions {
        let mut corrupted = valid.clone();
        corrupted[at..at + bytes.len()].copy_from_slice(bytes);
        assert_refused(&fixture, corrupted, expected).await;
    }
    let stream = with_footer(&made(dir, "vmdk", "subformat=streamOptimized"));
    let end = stream.len();
    let footers: [(&str, usize, &[u8]); 4] = [
        ("footer is missing", end - 1536 + 12, &[9]),
        ("no footer", end - 1024, b"COWD"),
        ("points at itself", end - 1024 + 56, &[0xff; 8]),
        ("disk is empty", end - 1024 + 12, &[0; 8]),
    ];
    for (expected, at, bytes) in footers {
        let mut corrupted = stream.clone();
        corrupted[at..at + bytes.len()].copy_from_slice(bytes);
        assert_refused(&fixture, corrupted, expected).await;
    }
    for cut in [1, 512, 1024, 2000] {
        assert_refused(&fixture, stream[..end - cut].to_vec(), "").await;
    }
}

#[tokio::test]
async fn invalid_vhdx_headers_are_rejected() {
    let fixture = fixture().await;
    let valid = made(fixture.dir.path(), "vhdx", "subformat=dynamic");
    let find = |what: &[u8]| valid.windows(what.len()).position(|window| window == what).unwrap();
    let metadata = find(b"metadata");
    // Look up the offset of each value in the metadata table.
    let item = |id: &[u8]| {
        let at = metadata + valid[metadata..].windows(4).position(|four| four == id).unwrap() + 16;
        metadata + u32::from_le_bytes(valid[at..at + 4].try_into().unwrap()) as usize
    };
    let (parameters, size, sector) =
        (item(b"\x37\x67\xa1\xca"), item(b"\x24\x42\xa5\x2f"), item(b"\x1d\xbf\x41\x81"));
    let (first, second) = (64 << 10, 128 << 10);
    let corruptions: [(&str, usize, &[u8]); 11] = [
        ("parent disk", parameters + 4, &[2]),
        ("blocks of", parameters, &[0; 4]),
        ("blocks of", parameters, &[0, 0, 0, 0x20]),
        ("size is impossible", size, &[0; 8]),
        ("size is impossible", size, &[1]),
        ("size is impossible", size, &[0xff; 8]),
        ("table is too small", size, &[0, 0, 0, 0, 0, 0x20]),
        ("sectors of", sector, &[0; 4]),
        ("region table", 192 << 10, b"xxxx"),
        ("too many regions", (192 << 10) + 8, &[0xff; 4]),
        ("not where it should be", (192 << 10) + 16 + 16, &[0xff; 8]),
    ];
    for (expected, at, bytes) in corruptions {
        let mut corrupted = valid.clone();
        corrupted[at..at + bytes.len()].copy_from_slice(bytes);
        assert_refused(&fixture, corrupted, expected).await;
    }
    let mut dirty = valid.clone();
    dirty[first + 48] = 7;
    dirty[second + 48] = 7;
    assert_refused(&fixture, dirty, "closed properly").await;
    let mut headless = valid.clone();
    headless[first..first + 4].fill(0);
    headless[second..second + 4].fill(0);
    assert_refused(&fixture, headless, "no header").await;
    let mut child = valid.clone();
    let locator = [0x2d, 0x5f, 0xd3, 0xa8, 0x0b, 0xb3, 0x4d, 0x45, 0xab, 0xf7, 0xd3, 0xd8];
    let at = metadata + 32 + 4 * 32;
    child[at..at + 12].copy_from_slice(&locator);
    child[at + 12..at + 16].copy_from_slice(&[0x48, 0x34, 0xab, 0x0c]);
    assert_refused(&fixture, child, "").await;
    for length in [8, 70 << 10, 200 << 10, 1 << 20, 2 << 20] {
        assert_refused(&fixture, valid[..length].to_vec(), "").await;
    }
}

#[tokio::test]
async fn foreign_disks_with_damaged_content_leave_nothing() {
    let fixture = fixture().await;
    let dir = fixture.dir.path();
    let stream = made(dir, "vmdk", "subformat=streamOptimized");
    // Corrupt the compressed data.
    let mut torn = stream.clone();
    let middle = torn.len() / 2;
    torn[middle - 100_000..middle + 100_000].fill(0x55);
    assert_refused(&fixture, torn, "cannot be read").await;
    let too_large = made_empty(dir, "vmdk", "subformat=streamOptimized", "9T");
    assert_eq!(refusal(&fixture, too_large).await.code, Code::TooLarge);
    let too_large = made_empty(dir, "vhdx", "subformat=dynamic,block_size=268435456", "9T");
    assert_eq!(refusal(&fixture, too_large).await.code, Code::TooLarge);
}

fn made_empty(dir: &Path, format: &str, options: &str, size: &str) -> Vec<u8> {
    let path = dir.join("empty.made");
    let _ = fs::remove_file(&path);
    qemu_img(&["create", "-q", "-f", format, "-o", options, path.to_str().unwrap(), size]);
    fs::read(path).unwrap()
}

#[tokio::test]
async fn vhd_vdi_qed_qcow_and_parallels_disks_become_qcow2() {
    let fixture = fixture().await;
    for (driver, options, format) in [
        ("vpc", "subformat=dynamic,force_size=on", ImageFormat::Vhd),
        ("vpc", "subformat=fixed,force_size=on", ImageFormat::Vhd),
        ("vdi", "static=off", ImageFormat::Vdi),
        ("vdi", "static=on", ImageFormat::Vdi),
        ("qed", "cluster_size=64k", ImageFormat::Qed),
        ("qcow", "encryption=off", ImageFormat::Qcow),
        ("parallels", "cluster_size=1M", ImageFormat::Parallels),
    ] {
        let file = made(fixture.dir.path(), driver, options);
        let files = importer(&fixture).import(Uuid::now_v7(), upload(file), None, &quiet).await;
        let files = files.unwrap_or_else(|error| panic!("{driver} {options}: {error}"));
        assert_eq!((files.format, files.virtual_size), (Some(format), Bytes::mib(3)));
        assert!(content(&fixture, &files) == disk(), "{driver} {options}");
    }
}

#[tokio::test]
async fn truncated_and_dependent_disks_of_other_hypervisors_are_refused() {
    let fixture = fixture().await;
    for (driver, options, parent_at, parent) in [
        ("vpc", "subformat=dynamic", 63, 4),
        ("vdi", "static=off", 0x4c, 4),
        ("qed", "cluster_size=64k", 16, 1),
        ("qcow", "encryption=off", 15, 48),
    ] {
        let mut file = made(fixture.dir.path(), driver, options);
        file[parent_at] = parent;
        assert_refused(&fixture, file, "disk names a").await;
    }
    for (driver, options) in [
        ("vpc", "subformat=dynamic"),
        ("vdi", "static=off"),
        ("qed", "cluster_size=64k"),
        ("parallels", "cluster_size=1M"),
    ] {
        let mut file = made(fixture.dir.path(), driver, options);
        file.truncate(3 << 19);
        assert!(refusal(&fixture, file).await.hint.unwrap().contains("original"), "{driver}");
    }
}

#[tokio::test]
async fn a_disk_whose_copy_was_cut_off_is_refused() {
    let fixture = fixture().await;
    for (driver, options) in [
        ("vmdk", "subformat=monolithicSparse"),
        ("vmdk", "subformat=streamOptimized"),
        ("qcow", "encryption=off"),
    ] {
        let file = made(fixture.dir.path(), driver, options);
        for length in [3 << 19, file.len() - 4096] {
            assert_refused(&fixture, file[..length].to_vec(), "truncated").await;
        }
    }
}

#[tokio::test]
async fn archives_and_snapshot_files_are_not_taken_for_raw_disks() {
    let fixture = fixture().await;
    for (magic, name) in [
        (&b"VMA\0\0\0\0\x01"[..], "VMA"),
        (b"\xbe\xba\xfe\xca\0\0\0\0", "seSparse"),
        (b"MSWIM\0\0\0", "WIM"),
    ] {
        assert_refused(&fixture, [magic, &noise(1 << 16)].concat(), name).await;
    }
}

#[tokio::test]
async fn a_stated_format_decides_whatever_the_guest_wrote() {
    let fixture = fixture().await;
    let import = async |file: &[u8], format| {
        let (importer, image) = (importer(&fixture), Uuid::now_v7());
        importer.receive(image, upload(file), None, &quiet).await.unwrap();
        importer.finish_as(image, Some(format), &quiet).await
    };
    let qcow2 = made(fixture.dir.path(), "qcow2", "compat=1.1");
    let compressed = zstd::encode_all(&qcow2[..], 1).unwrap();
    for (file, format, expected) in [
        (&qcow2, ImageFormat::Raw, &qcow2),
        (&compressed, ImageFormat::Raw, &compressed),
        (&compressed, ImageFormat::RawCompressed, &qcow2),
    ] {
        let files = import(file, format).await.unwrap();
        assert!(content(&fixture, &files).starts_with(expected), "{format}");
    }
    let error = import(&disk(), ImageFormat::Vmdk).await.unwrap_err();
    assert_eq!(error.message, "its format is raw, but should be vmdk");
}
