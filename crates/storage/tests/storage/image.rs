//! Image import from uploads and URLs is atomic.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes as Chunk;
use futures::StreamExt;
use novacron_model::compute::guest::Boot;
use novacron_model::storage::image::{ImageFormat, ImageKind};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::task::Live;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error};
use novacron_storage::cloud_init::iso;
use novacron_storage::image::{ImageFiles, ImageInput, Importer, Limits};
use novacron_storage::{DirPool, QemuImg, VolumeRequest};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::tool::{TestPool, fixture, info, names, noise, qemu_img};
use crate::web::{State, Web};

pub fn importer(fixture: &TestPool) -> Importer {
    Importer::new(fixture.pool.clone(), QemuImg::default(), Limits::default())
}

pub fn upload(content: impl Into<Vec<u8>>) -> ImageInput {
    let content = content.into();
    let length = Some(content.len() as u64);
    let chunks: Vec<_> = content.chunks(64 << 10).map(|part| Ok(part.to_vec().into())).collect();
    ImageInput::Upload { length, content: futures::stream::iter(chunks).boxed() }
}

pub fn quiet(_: Live) {}

/// Asserts that the pool has no image files, published or staged.
pub fn assert_untouched(fixture: &TestPool) {
    for dir in ["images", "incoming"] {
        assert_eq!(names(&fixture.path.join(dir)), Vec::<String>::new(), "{dir}");
    }
}

pub fn sha256(content: &[u8]) -> String {
    let hex = |text, byte| format!("{text}{byte:02x}");
    Sha256::digest(content).iter().fold(String::new(), hex)
}

/// What a guest would read from an image's disk.
pub fn content(fixture: &TestPool, files: &ImageFiles) -> Vec<u8> {
    let out = fixture.dir.path().join("content");
    let disk = files.disk.as_ref().unwrap();
    let (path, out_path) = (disk.path.to_str().unwrap(), out.to_str().unwrap());
    qemu_img(&["convert", "-f", disk.format.as_str(), "-O", "raw", path, out_path]);
    fs::read(out).unwrap()
}

/// A qcow2 file with 1 MiB of noise, and the noise.
pub fn qcow2(dir: &Path, options: &[&str]) -> (Vec<u8>, Vec<u8>) {
    let (raw, disk) = (dir.join("raw"), dir.join("qcow2"));
    fs::write(&raw, noise(1 << 20)).unwrap();
    let paths = [raw.to_str().unwrap(), disk.to_str().unwrap()];
    qemu_img(&[&["convert", "-f", "raw", "-O", "qcow2"], options, &paths].concat());
    (fs::read(disk).unwrap(), noise(1 << 20))
}

#[tokio::test]
async fn a_clean_qcow2_is_kept_as_it_is() {
    let fixture = fixture().await;
    let (file, noise) = qcow2(fixture.dir.path(), &[]);
    let image = Uuid::now_v7();
    let sum = sha256(&file);
    let files = importer(&fixture).import(image, upload(&*file), Some(&sum), &quiet).await.unwrap();
    assert_eq!((files.kind, &files.boot), (ImageKind::Disk, &Boot::Firmware));
    assert_eq!((files.size, files.virtual_size), (Bytes(file.len() as u64), Bytes::mib(1)));
    assert_eq!(files.format, Some(ImageFormat::Qcow2));
    assert!(files.stored >= Bytes::mib(1) && files.stored < Bytes::mib(2), "{}", files.stored);
    assert_eq!(files.sha256, sum);
    assert!(fs::read(&files.disk.as_ref().unwrap().path).unwrap() == file);
    assert!(content(&fixture, &files) == noise);
    assert!(names(&fixture.path.join("incoming")).is_empty());
    assert_eq!(ImageFiles::open(&fixture.pool, image).unwrap(), Some(files));
}

/// An ISO with one file of this size.
pub fn cd(bytes: usize) -> Vec<u8> {
    iso::image("SETUP", &[("setup", &noise(bytes))])
}

#[tokio::test]
async fn an_iso_is_kept_as_it_is_and_is_no_disk() {
    let fixture = fixture().await;
    let mut hybrid = cd(100_000);
    // A hybrid ISO: a partition table at the start and extra data at the end.
    hybrid[510..512].copy_from_slice(&[0x55, 0xaa]);
    hybrid.extend(noise(70_000));
    for file in [cd(1 << 20), hybrid] {
        let image = Uuid::now_v7();
        let files = importer(&fixture).import(image, upload(&*file), None, &quiet).await.unwrap();
        assert_eq!((files.kind, &files.boot), (ImageKind::Iso, &Boot::Firmware));
        assert_eq!(files.format, Some(ImageFormat::Iso));
        assert_eq!((files.size, files.virtual_size), (Bytes(file.len() as u64), Bytes(0)));
        assert_eq!(files.disk, None);
        let path = files.iso.clone().unwrap();
        assert!(fs::read(&path).unwrap() == file);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o444);
        assert!(names(&fixture.path.join("incoming")).is_empty());
        assert_eq!(ImageFiles::open(&fixture.pool, image).unwrap(), Some(files));
    }
}

#[tokio::test]
async fn raw_image_is_stored_unconverted() {
    let fixture = fixture().await;
    let mut mbr = noise(1 << 20);
    mbr[510..512].copy_from_slice(&[0x55, 0xaa]);
    // 100 bytes more than whole sectors: the last one is filled with zeros
    for raw in [mbr, noise(12_388), b"hello".to_vec()] {
        let files =
            importer(&fixture).import(Uuid::now_v7(), upload(&*raw), None, &quiet).await.unwrap();
        let mut expected = raw.clone();
        expected.resize(raw.len().next_multiple_of(512), 0);
        assert_eq!(files.virtual_size.0, expected.len() as u64);
        assert_eq!((files.size.0, &files.sha256), (raw.len() as u64, &sha256(&raw)));
        let disk = files.disk.as_ref().unwrap();
        assert_eq!(disk.format, DiskFormat::Raw);
        assert_eq!(files.format, Some(ImageFormat::Raw));
        assert!(fs::read(&disk.path).unwrap() == expected);
        assert_eq!(fs::metadata(&disk.path).unwrap().permissions().mode() & 0o777, 0o444);
    }
}

#[tokio::test]
async fn raw_image_is_stored_sparse() {
    let fixture = fixture().await;
    // Zero ranges at the start, middle and end, not all aligned to the 64 KiB blocks and chunks.
    let zeros = |kib: usize| vec![0; kib << 10];
    let noise = |kib: usize| noise(kib << 10);
    let raw = [zeros(512), noise(100), zeros(2000), noise(3), zeros(61), noise(64), zeros(1024)];
    let raw = raw.concat();
    let files =
        importer(&fixture).import(Uuid::now_v7(), upload(&*raw), None, &quiet).await.unwrap();
    let disk = files.disk.unwrap().path;
    assert!(fs::read(&disk).unwrap() == raw);
    let used = fs::metadata(&disk).unwrap().blocks() * 512;
    assert!((167 << 10..512 << 10).contains(&used), "{used} bytes are used");
}

#[tokio::test]
async fn raw_image_can_back_volumes() {
    let fixture = fixture().await;
    let raw = noise(1 << 20);
    let files =
        importer(&fixture).import(Uuid::now_v7(), upload(&*raw), None, &quiet).await.unwrap();
    for format in [DiskFormat::Qcow2, DiskFormat::Raw] {
        let size = Bytes::mib(2);
        let wanted = VolumeRequest {
            uid: Uuid::now_v7(),
            format,
            size,
            base: files.disk.clone(),
            key: None,
            cluster_size: None,
        };
        let volume = fixture.pool.ensure_volume(&wanted).await.unwrap();
        let out = fixture.dir.path().join("volume");
        let paths = [volume.to_str().unwrap(), out.to_str().unwrap()];
        qemu_img(&[&["convert", "-f", format.as_str(), "-O", "raw"], &paths[..]].concat());
        let read = fs::read(out).unwrap();
        assert!(read[..1 << 20] == raw && read[1 << 20..] == vec![0; 1 << 20], "{format:?}");
        if format == DiskFormat::Qcow2 {
            assert_eq!(info(&volume, "qcow2")["backing-filename-format"], "raw");
        }
    }
}

#[tokio::test]
async fn record_without_disk_format_defaults_to_qcow2() {
    let fixture = fixture().await;
    let (file, noise) = qcow2(fixture.dir.path(), &[]);
    let image = Uuid::now_v7();
    importer(&fixture).import(image, upload(&*file), None, &quiet).await.unwrap();
    let record = fixture.path.join(format!("images/{image}/image.json"));
    let text = fs::read_to_string(&record).unwrap().replace(r#""disk":"qcow2","#, "");
    fs::remove_file(&record).unwrap();
    fs::write(&record, text).unwrap();
    let files = ImageFiles::open(&fixture.pool, image).unwrap().unwrap();
    assert!(content(&fixture, &files) == noise);
}

#[tokio::test]
async fn snapshots_and_bitmaps_inside_an_image_are_left_out() {
    let fixture = fixture().await;
    let (file, noise) = qcow2(fixture.dir.path(), &[]);
    let path = fixture.dir.path().join("busy.qcow2");
    let text = path.to_str().unwrap();
    for args in [["snapshot", "-c", "s1", text], ["bitmap", "--add", text, "b1"]] {
        fs::write(&path, &file).unwrap();
        qemu_img(&args);
        let source = upload(fs::read(&path).unwrap());
        let files = importer(&fixture).import(Uuid::now_v7(), source, None, &quiet).await.unwrap();
        assert!(content(&fixture, &files) == noise);
        let info = info(&files.disk.unwrap().path, "qcow2");
        assert_eq!(info.get("snapshots"), None);
        assert_eq!(info["format-specific"]["data"].get("bitmaps"), None);
    }
}

#[tokio::test]
async fn a_wrong_checksum_leaves_nothing() {
    let fixture = fixture().await;
    let sum = sha256(b"another");
    let source = upload(noise(4096));
    let error =
        importer(&fixture).import(Uuid::now_v7(), source, Some(&sum), &quiet).await.unwrap_err();
    assert_eq!((error.code, error.field.as_deref()), (Code::Invalid, Some("spec.sha256")));
    assert!(error.message.contains(&sum) && error.message.contains(&sha256(&noise(4096))));
    assert_untouched(&fixture);
}

#[tokio::test]
async fn an_upload_that_ends_early_or_fails_leaves_nothing() {
    let fixture = fixture().await;
    let short = futures::stream::iter([Ok(Chunk::from_static(b"half"))]).boxed();
    let cut = futures::stream::iter([
        Ok(Chunk::from_static(b"half")),
        Err(Error::unavailable("the client disconnected")),
    ]);
    let cases = [
        (ImageInput::Upload { length: Some(8), content: short }, Code::Invalid),
        (ImageInput::Upload { length: None, content: cut.boxed() }, Code::Unavailable),
        (upload([]), Code::Invalid),
    ];
    for (source, code) in cases {
        let error =
            importer(&fixture).import(Uuid::now_v7(), source, None, &quiet).await.unwrap_err();
        assert_eq!(error.code, code, "{error}");
        assert_untouched(&fixture);
    }
}

#[tokio::test]
async fn received_source_survives_crash() {
    let fixture = fixture().await;
    let image = Uuid::now_v7();
    let received =
        importer(&fixture).receive(image, upload(noise(8192)), None, &quiet).await.unwrap();
    let TestPool { pool, path, dir } = fixture;
    drop(pool);
    let pool = Arc::new(DirPool::open(&path, QemuImg::default()).await.unwrap());
    let fixture = TestPool { pool, path, dir };
    assert_eq!(importer(&fixture).received_source(image).unwrap(), Some(received));
    let files = importer(&fixture).finish(image, &quiet).await.unwrap();
    assert!(content(&fixture, &files) == noise(8192));
    // Finishing is idempotent.
    assert_eq!(importer(&fixture).finish(image, &quiet).await.unwrap(), files);
}

#[tokio::test]
async fn a_dropped_upload_leaves_nothing() {
    let fixture = fixture().await;
    let endless = futures::stream::repeat_with(|| Ok(Chunk::from_static(&[7; 4096])));
    let paced = endless.then(|chunk| async {
        tokio::task::yield_now().await;
        chunk
    });
    let source = ImageInput::Upload { length: None, content: paced.boxed() };
    let (importer, image) = (importer(&fixture), Uuid::now_v7());
    let begun = tokio::sync::Notify::new();
    let progress = |_| begun.notify_one();
    tokio::select! {
        result = importer.import(image, source, None, &progress) => panic!("{result:?}"),
        () = begun.notified() => (),
    }
    assert_untouched(&fixture);
    // The import can be retried.
    importer.import(image, upload(noise(512)), None, &quiet).await.unwrap();
}

#[tokio::test]
async fn concurrent_imports_of_one_image_conflict() {
    let fixture = fixture().await;
    let (importer, image) = (importer(&fixture), Uuid::now_v7());
    let never = ImageInput::Upload { length: None, content: futures::stream::pending().boxed() };
    let first = importer.import(image, never, None, &quiet);
    let second = importer.import(image, upload(noise(512)), None, &quiet);
    let both = async { tokio::join!(first, second).1 };
    let second = tokio::select! {
        biased;
        second = both => second,
        () = tokio::time::sleep(Duration::from_secs(1)) => Err(Error::conflict("refused at once")),
    };
    assert_eq!(second.unwrap_err().code, Code::Conflict);
}

#[tokio::test]
async fn a_broken_download_is_resumed() {
    let fixture = fixture().await;
    let (file, noise) = qcow2(fixture.dir.path(), &[]);
    let state = State { cut: Some(300 << 10), ..State::new(file.clone()) };
    let web = Web::start(state).await;
    let seen = Mutex::new(Vec::new());
    let progress = |live: Live| seen.lock().unwrap().push(live);
    let source = ImageInput::Url(web.url("/away"));
    let sum = sha256(&file);
    let files =
        importer(&fixture).import(Uuid::now_v7(), source, Some(&sum), &progress).await.unwrap();
    assert!(content(&fixture, &files) == noise);
    assert!(web.partial() >= 3, "{}", web.partial());
    let seen = seen.into_inner().unwrap();
    let downloads: Vec<_> = seen.iter().filter(|live| live.step == "downloading").collect();
    assert!(downloads.is_sorted_by_key(|live| live.done));
    assert_eq!(downloads.last().unwrap().done, file.len() as u64);
    assert!(downloads.iter().all(|live| live.total == file.len() as u64));
}

#[tokio::test]
async fn download_restarts_if_changed_or_not_resumable() {
    let raw = noise(600 << 10);
    let cut = Some(400 << 10);
    let changed: Vec<u8> = raw.iter().map(|byte| !byte).collect();
    let fixture = fixture().await;

    // The download restarts every time and never passes the cut. Cancelling it leaves no files.
    for state in [
        State { cut, ranges: false, ..State::new(raw.clone()) },
        State { cut, etag: false, ..State::new(raw.clone()) },
    ] {
        let web = Web::start(state).await;
        let source = ImageInput::Url(web.url("/image"));
        let import = importer(&fixture);
        let import = import.import(Uuid::now_v7(), source, None, &quiet);
        let few = async {
            while web.requests() < 3 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            result = import => panic!("{result:?}"),
            () = few => assert_eq!(web.partial(), 0),
        }
        assert_untouched(&fixture);
    }

    // The file changes before the reconnect; the two versions must not be mixed.
    let state = State { cut, change_at: Some(1), ..State::new(raw) };
    let web = Web::start(state).await;
    let source = ImageInput::Url(web.url("/image"));
    let files = importer(&fixture).import(Uuid::now_v7(), source, None, &quiet).await.unwrap();
    assert_eq!(files.sha256, sha256(&changed));
    assert!(content(&fixture, &files) == changed);
}

#[tokio::test]
async fn download_retries_503_but_not_404() {
    let fixture = fixture().await;
    let web = Web::start(State { busy: 2, ..State::new(noise(512)) }).await;
    let source = ImageInput::Url(web.url("/image"));
    importer(&fixture).import(Uuid::now_v7(), source, None, &quiet).await.unwrap();
    assert_eq!(web.requests(), 3);

    let web = Web::start(State::new(noise(512))).await;
    let source = ImageInput::Url(web.url("/secret-token"));
    let error = importer(&fixture).import(Uuid::now_v7(), source, None, &quiet).await.unwrap_err();
    assert_eq!((error.code, web.requests()), (Code::Unavailable, 1));
    assert!(error.message.contains("404") && !error.message.contains("secret-token"), "{error}");
}

#[tokio::test]
async fn redirect_loops_and_file_redirects_fail() {
    let fixture = fixture().await;
    let web = Web::start(State::new(noise(512))).await;
    for path in ["/loop", "/file"] {
        let source = ImageInput::Url(web.url(path));
        let error =
            importer(&fixture).import(Uuid::now_v7(), source, None, &quiet).await.unwrap_err();
        assert_eq!(error.code, Code::Unavailable, "{path}: {error}");
        assert!(web.requests() < 10);
        assert_untouched(&fixture);
    }
}

#[tokio::test]
async fn only_http_urls_are_fetched() {
    let fixture = fixture().await;
    for url in ["file:///etc/passwd", "ftp://host/x", "/etc/passwd", "http://", "nbd:unix:/x"] {
        let source = ImageInput::Url(url.into());
        let error =
            importer(&fixture).import(Uuid::now_v7(), source, None, &quiet).await.unwrap_err();
        assert_eq!(error.field.as_deref(), Some("spec.source.url"), "{url}: {error}");
        assert_untouched(&fixture);
    }
}

#[tokio::test]
async fn an_image_that_is_too_large_is_refused_early() {
    let fixture = fixture().await;
    let limits = Limits { size: Bytes(1000), ..Limits::default() };
    let importer = Importer::new(fixture.pool.clone(), QemuImg::default(), limits);
    let web = Web::start(State::new(noise(2000))).await;
    let endless = futures::stream::repeat_with(|| Ok(Chunk::from_static(&[7; 100]))).boxed();
    for source in [
        ImageInput::Url(web.url("/image")),
        upload(noise(2000)),
        ImageInput::Upload { length: None, content: endless },
    ] {
        let error = importer.import(Uuid::now_v7(), source, None, &quiet).await.unwrap_err();
        assert_eq!(error.code, Code::TooLarge);
        assert_untouched(&fixture);
    }
}

#[tokio::test]
async fn a_descriptor_and_its_files_share_the_size_limit() {
    let fixture = fixture().await;
    // The server has only one file, so the descriptor names itself as its extent.
    let descriptor = "# Disk DescriptorFile\nversion=1\nparentCID=ffffffff\n\
                      createType=\"monolithicFlat\"\nRW 1 FLAT \"image\" 0\n";
    let web = Web::start(State::new(descriptor.into())).await;
    let limits = Limits { size: Bytes(descriptor.len() as u64 + 1), ..Limits::default() };
    let importer = Importer::new(fixture.pool.clone(), QemuImg::default(), limits);

    let source = ImageInput::Url(web.url("/image"));
    let error = importer.import(Uuid::now_v7(), source, None, &quiet).await.unwrap_err();
    assert_eq!(error.code, Code::TooLarge, "{error}");
    assert_untouched(&fixture);
}

#[tokio::test]
async fn deleting_image_aborts_import() {
    let fixture = fixture().await;
    let image = Uuid::now_v7();
    importer(&fixture).receive(image, upload(noise(512)), None, &quiet).await.unwrap();
    fixture.pool.delete_image(image).await.unwrap();
    let error = importer(&fixture).finish(image, &quiet).await.unwrap_err();
    assert_eq!(error.code, Code::Conflict);
    assert_untouched(&fixture);
}
