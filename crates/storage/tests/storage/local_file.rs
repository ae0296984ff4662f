//! Import from a file descriptor produces the same image as an upload.

use std::fs::{self, File};
use std::sync::Arc;

use novacron_model::Code;
use novacron_model::storage::image::ImageKind;
use novacron_model::units::Bytes;
use novacron_storage::image::{ImageFiles, ImageInput};
use novacron_storage::{DirPool, QemuImg};
use uuid::Uuid;

use crate::image::{assert_untouched, cd, content, importer, qcow2, quiet, sha256, upload};
use crate::tool::{TestPool, fixture, names, noise, qemu_img};

fn local_file(fixture: &TestPool, bytes: &[u8]) -> ImageInput {
    let path = fixture.dir.path().join("handed");
    fs::write(&path, bytes).unwrap();
    ImageInput::File(File::open(path).unwrap())
}

fn vmdk(fixture: &TestPool) -> Vec<u8> {
    let (raw, vmdk) = (fixture.dir.path().join("raw"), fixture.dir.path().join("vmdk"));
    fs::write(&raw, noise(1 << 20)).unwrap();
    let paths = [raw.to_str().unwrap(), vmdk.to_str().unwrap()];
    qemu_img(&[&["convert", "-f", "raw", "-O", "vmdk"], &paths[..]].concat());
    fs::read(vmdk).unwrap()
}

#[tokio::test]
async fn local_file_and_upload_produce_same_image() {
    let fixture = fixture().await;
    let importer = importer(&fixture);
    let mut raw = noise((3 << 20) + 100);
    raw[70_000..1_500_000].fill(0);
    for bytes in [raw, qcow2(fixture.dir.path(), &[]).0, vmdk(&fixture), cd(1 << 20)] {
        let image = Uuid::now_v7();
        let from_file =
            importer.import(image, local_file(&fixture, &bytes), None, &quiet).await.unwrap();
        let from_upload =
            importer.import(Uuid::now_v7(), upload(&*bytes), None, &quiet).await.unwrap();
        assert_eq!((from_file.kind, from_file.size), (from_upload.kind, from_upload.size));
        assert_eq!(from_file.virtual_size, from_upload.virtual_size);
        if from_file.kind == ImageKind::Disk {
            assert!(content(&fixture, &from_file) == content(&fixture, &from_upload));
        } else {
            assert!(fs::read(from_file.iso.unwrap()).unwrap() == bytes);
        }
        assert_eq!(importer.sum(image).await.unwrap(), sha256(&bytes));
        assert!(names(&fixture.path.join("incoming")).is_empty());
    }
}

#[tokio::test]
async fn checksum_is_deferred_only_for_unconverted_source() {
    let fixture = fixture().await;
    let importer = importer(&fixture);
    for (bytes, known) in [(noise(100_000), false), (vmdk(&fixture), true)] {
        let image = Uuid::now_v7();
        let files =
            importer.import(image, local_file(&fixture, &bytes), None, &quiet).await.unwrap();
        assert_eq!(files.sha256, if known { sha256(&bytes) } else { String::new() });
        assert_eq!(importer.sum(image).await.unwrap(), sha256(&bytes));
    }
    assert_eq!(importer.sum(Uuid::now_v7()).await.unwrap_err().code, Code::Unavailable);
}

#[tokio::test]
async fn a_checksum_is_verified_before_anything_is_made() {
    let fixture = fixture().await;
    let (importer, bytes) = (importer(&fixture), noise(9 << 20));
    let wrong = "0".repeat(64);
    let import =
        importer.import(Uuid::now_v7(), local_file(&fixture, &bytes), Some(&wrong), &quiet);
    assert_eq!(import.await.unwrap_err().field.as_deref(), Some("spec.sha256"));
    assert_untouched(&fixture);
    let sum = sha256(&bytes);
    let import = importer.import(Uuid::now_v7(), local_file(&fixture, &bytes), Some(&sum), &quiet);
    assert_eq!(import.await.unwrap().sha256, sum);
}

#[tokio::test]
async fn only_readable_regular_files_are_accepted() {
    let fixture = fixture().await;
    let path = fixture.dir.path().join("fifo");
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR)
        .unwrap();
    let write_only = File::create(fixture.dir.path().join("write-only")).unwrap();
    write_only.set_len(4096).unwrap();
    let fifo = File::options().read(true).write(true).open(&path).unwrap();
    let zero = File::open("/dev/zero").unwrap();
    let folder = File::open(fixture.dir.path()).unwrap();
    let socket = std::os::unix::net::UnixStream::pair().unwrap().0;
    let socket = File::from(std::os::fd::OwnedFd::from(socket));
    for file in [fifo, zero, folder, socket, write_only] {
        let source = ImageInput::File(file);
        let refused = importer(&fixture).import(Uuid::now_v7(), source, None, &quiet).await;
        assert_eq!(refused.unwrap_err().field.as_deref(), Some("spec.source"));
    }
    let empty =
        importer(&fixture).import(Uuid::now_v7(), local_file(&fixture, b""), None, &quiet).await;
    assert!(empty.unwrap_err().message.contains("empty"));
    assert_untouched(&fixture);
}

#[tokio::test]
async fn local_copy_survives_daemon_restart_but_not_reboot() {
    let fixture = fixture().await;
    let image = Uuid::now_v7();
    let source = local_file(&fixture, &noise(8192));
    let received = importer(&fixture).receive(image, source, None, &quiet).await.unwrap();
    assert!(!received.is_durable());
    // The data is not reported as uploaded, because it is not durable.
    assert_eq!(importer(&fixture).uploaded(image).unwrap().offset, Bytes(0));
    let fixture = restarted(fixture).await;
    assert_eq!(importer(&fixture).received_source(image).unwrap(), Some(received));

    let record = fixture.path.join("incoming").join(image.to_string()).join("arrival.json");
    let kept = fs::read_to_string(&record).unwrap();
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    fs::write(&record, kept.replace(boot.trim(), "another")).unwrap();
    let fixture = restarted(fixture).await;
    assert_eq!(importer(&fixture).received_source(image).unwrap(), None);
    assert_eq!(importer(&fixture).finish(image, &quiet).await.unwrap_err().code, Code::Conflict);

    fs::write(&record, kept).unwrap();
    let files = importer(&fixture).finish(image, &quiet).await.unwrap();
    assert!(content(&fixture, &files) == noise(8192));
    assert_eq!(ImageFiles::open(&fixture.pool, image).unwrap(), Some(files));
}

#[tokio::test]
async fn unsynced_copy_is_removed_after_reboot() {
    let fixture = fixture().await;
    let image = Uuid::now_v7();
    let source = local_file(&fixture, &noise(8192));
    importer(&fixture).receive(image, source, None, &quiet).await.unwrap();
    let record = fixture.path.join("incoming").join(image.to_string()).join("arrival.json");
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let text = fs::read_to_string(&record).unwrap().replace(boot.trim(), "another");
    fs::write(&record, text).unwrap();
    importer(&fixture).drop_stale(image).unwrap();
    assert_untouched(&fixture);
}

#[tokio::test]
async fn the_search_for_abandoned_uploads_does_not_refuse_a_new_one() {
    let fixture = fixture().await;
    let importer = Arc::new(importer(&fixture));
    for _ in 0..20 {
        let image = Uuid::now_v7();
        let source = local_file(&fixture, &noise(8192));
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        let searcher = importer.clone();
        let search = std::thread::spawn(move || {
            while stopped.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                searcher.drop_stale(image).unwrap();
            }
        });

        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        importer.receive(image, source, None, &quiet).await.unwrap();
        drop(stop);
        search.join().unwrap();
    }
}

async fn restarted(fixture: TestPool) -> TestPool {
    let TestPool { pool, path, dir } = fixture;
    drop(pool);
    let pool = Arc::new(DirPool::open(&path, QemuImg::default()).await.unwrap());
    TestPool { pool, path, dir }
}
