//! The pool contract on a directory pool, and behaviour that is specific to it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use async_trait::async_trait;
use novacron_model::Code;
use novacron_model::storage::volume::DiskFormat::{self, Qcow2, Raw};
use novacron_model::units::Bytes;
use novacron_storage::contract::Fixture;
use novacron_storage::{BackingImage, DirPool, QemuImg, VolumeRequest};
use uuid::Uuid;

use crate::tool::{fixture, info, names, noise, qemu_img, run};

struct Directory(tempfile::TempDir);

#[async_trait]
impl Fixture for Directory {
    async fn open(&self) -> DirPool {
        let path = self.0.path().join("pool");
        DirPool::open(path, QemuImg::default()).await.unwrap()
    }
}

novacron_storage::pool_contract!(Directory(tempfile::tempdir().unwrap()));

fn wanted(format: DiskFormat, size: Bytes, base: Option<BackingImage>) -> VolumeRequest {
    VolumeRequest { uid: Uuid::now_v7(), format, size, base, key: None, cluster_size: None }
}

/// An image of 3 MiB with noise in it, published in the pool.
pub async fn image(pool: &DirPool) -> (Uuid, BackingImage) {
    let image = Uuid::now_v7();
    let work = pool.staging(image).join("work");
    fs::create_dir_all(&work).unwrap();
    let raw = work.join("raw");
    fs::write(&raw, noise(3 << 20)).unwrap();
    let disk = work.join("disk.qcow2");
    let (from, to) = (raw.to_str().unwrap(), disk.to_str().unwrap());
    qemu_img(&["convert", "-f", "raw", "-O", "qcow2", from, to]);
    fs::remove_file(&raw).unwrap();
    pool.publish_image(image, &work).await.unwrap();
    let path = pool.image(image).unwrap().join("disk.qcow2");
    (image, BackingImage { path, format: Qcow2 })
}

#[tokio::test]
async fn an_overlay_reads_as_its_image_and_checks_clean() {
    let fixture = fixture().await;
    let (_, base) = image(&fixture.pool).await;
    for size in [Bytes(0), Bytes::gib(10), Bytes::gib(9 << 10), Bytes((3 << 20) + 512)] {
        let wanted = wanted(Qcow2, size, Some(base.clone()));
        let path = fixture.pool.ensure_volume(&wanted).await.unwrap();
        let text = path.to_str().unwrap();
        qemu_img(&["check", "-f", "qcow2", text]);
        let info = info(&path, "qcow2");
        let seen = if size == Bytes(0) { Bytes::mib(3) } else { size };
        assert_eq!(info["virtual-size"], seen.0);
        assert_eq!(info["backing-filename-format"], "qcow2");
        run("qemu-io", &["-f", "qcow2", "-c", "write -P 7 1M 4k", text]);
        qemu_img(&["check", "-f", "qcow2", text]);
        let out = fixture.dir.path().join("out");
        run("qemu-io", &["-f", "qcow2", "-c", "read -P 7 1M 4k", text]);
        if size == Bytes(0) {
            qemu_img(&["convert", "-f", "qcow2", "-O", "raw", text, out.to_str().unwrap()]);
            let mut expected = noise(3 << 20);
            expected[1 << 20..(1 << 20) + 4096].fill(7);
            assert!(fs::read(&out).unwrap() == expected);
        }
    }
}

#[tokio::test]
async fn a_pool_can_be_moved() {
    let fixture = fixture().await;
    let (_, base) = image(&fixture.pool).await;
    let path = fixture.pool.ensure_volume(&wanted(Qcow2, Bytes(0), Some(base))).await.unwrap();
    let name = path.file_name().unwrap();
    drop(fixture.pool);
    let moved = fixture.dir.path().join("elsewhere");
    fs::rename(&fixture.path, &moved).unwrap();
    let path = moved.join("volumes").join(name);

    // The volume still finds its backing image.
    let expected = fixture.dir.path().join("expected");
    fs::write(&expected, noise(3 << 20)).unwrap();
    qemu_img(&["compare", "-F", "raw", path.to_str().unwrap(), expected.to_str().unwrap()]);
}

#[tokio::test]
async fn empty_volumes_have_their_size_and_take_no_space() {
    let fixture = fixture().await;
    for format in [Qcow2, Raw] {
        let wanted = wanted(format, Bytes::gib(20), None);
        let path = fixture.pool.ensure_volume(&wanted).await.unwrap();
        assert_eq!(info(&path, format.as_str())["virtual-size"], Bytes::gib(20).0);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let used = fixture.pool.volume_usage(wanted.uid).await.unwrap();
        assert!(used < Bytes::mib(1), "{used}");
        assert_eq!(fixture.pool.volume(wanted.uid, format).await.unwrap(), path);
    }
}

#[tokio::test]
async fn a_raw_volume_is_a_copy_that_may_be_larger() {
    let fixture = fixture().await;
    let (image, base) = image(&fixture.pool).await;
    let wanted = wanted(Raw, Bytes::mib(5), Some(base));
    let path = fixture.pool.ensure_volume(&wanted).await.unwrap();
    fixture.pool.delete_image(image).await.unwrap();
    let content = fs::read(path).unwrap();
    assert_eq!(content.len(), 5 << 20);
    assert!(content[..3 << 20] == noise(3 << 20));
}

#[tokio::test]
async fn open_removes_only_crash_leftovers() {
    let fixture = fixture().await;
    let (image, _) = image(&fixture.pool).await;
    let volume = wanted(Qcow2, Bytes::gib(1), None);
    fixture.pool.ensure_volume(&volume).await.unwrap();
    let incoming = fixture.path.join("incoming");
    fs::write(incoming.join("volume-x.qcow2"), "half").unwrap();
    let half = fixture.pool.staging(Uuid::now_v7());
    fs::create_dir(&half).unwrap();
    fs::write(half.join("source.part"), "half").unwrap();
    let whole = fixture.pool.staging(Uuid::now_v7());
    fs::create_dir_all(whole.join("work")).unwrap();
    fs::write(whole.join("source"), "whole").unwrap();
    fs::write(whole.join("arrival.json"), "{}").unwrap();

    // While another process has the pool open, its staging files may be in use.
    let second = DirPool::open(&fixture.path, QemuImg::default()).await.unwrap();
    assert_eq!(names(&incoming).len(), 3);
    drop((second, fixture.pool));

    let pool = DirPool::open(&fixture.path, QemuImg::default()).await.unwrap();
    assert_eq!(names(&incoming), [whole.file_name().unwrap().to_str().unwrap()]);
    assert_eq!(names(&whole), ["arrival.json", "source"]);
    assert!(pool.image(image).is_some());
    pool.volume(volume.uid, Qcow2).await.unwrap();
}

#[tokio::test]
async fn open_keeps_staged_files_that_it_cannot_read() {
    let fixture = fixture().await;
    for record in ["arrival.json", "upload.json"] {
        let staging = fixture.pool.staging(Uuid::now_v7());
        fs::create_dir(&staging).unwrap();
        // A link to itself cannot be read, even by root.
        std::os::unix::fs::symlink(record, staging.join(record)).unwrap();
    }
    drop(fixture.pool);

    DirPool::open(&fixture.path, QemuImg::default()).await.unwrap();
    assert_eq!(names(&fixture.path.join("incoming")).len(), 2);
}

#[tokio::test]
async fn directory_with_foreign_files_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("incoming")).unwrap();
    fs::write(dir.path().join("incoming/letter"), "dear").unwrap();
    let error = DirPool::open(dir.path(), QemuImg::default()).await.unwrap_err();
    assert_eq!((error.code, error.field.as_deref()), (Code::Invalid, Some("spec.path")));
    assert!(error.message.contains("incoming"), "{error}");
    assert!(dir.path().join("incoming/letter").exists());

    let relative = DirPool::open(Path::new("pool"), QemuImg::default()).await.unwrap_err();
    assert_eq!(relative.code, Code::Invalid);
    let file = dir.path().join("incoming/letter/pool");
    assert!(DirPool::open(file, QemuImg::default()).await.is_err());
}

#[tokio::test]
async fn local_pool_of_another_node_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let open = async |node: &str| {
        DirPool::open_own(dir.path(), QemuImg::default(), Some(node.to_owned())).await
    };
    drop(open("a").await.unwrap());
    let error = open("b").await.unwrap_err();
    assert!(error.message.contains("is the pool of node \"a\""), "{error}");
    drop(open("a").await.unwrap());

    // A pool created by an earlier version has no owner.
    let old = fixture().await;
    drop(old.pool);
    let opened = DirPool::open_own(&old.path, QemuImg::default(), Some("b".to_owned())).await;
    assert!(opened.is_ok());
}

#[tokio::test]
async fn rollback_removes_only_volumes_the_migration_created() {
    let fixture = fixture().await;
    let pool = &fixture.pool;
    let [first, second] = [Uuid::now_v7(), Uuid::now_v7()];
    let own = wanted(Raw, Bytes::mib(1), None);
    pool.ensure_volume(&own).await.unwrap();
    let refused = pool.prepare_incoming(own.uid, first).await.unwrap_err();
    assert_eq!(refused.code, Code::Conflict);
    pool.discard_incoming(own.uid, first).await.unwrap();
    assert!(pool.volume(own.uid, Raw).await.is_ok(), "a pre-existing volume is kept");

    let migrated = wanted(Raw, Bytes::mib(1), None);
    for _ in 0..2 {
        pool.prepare_incoming(migrated.uid, first).await.unwrap();
        assert!(
            pool.volume(migrated.uid, Raw).await.is_err(),
            "the earlier attempt's file is removed"
        );
        pool.ensure_volume(&migrated).await.unwrap();
    }
    assert!(pool.prepare_incoming(migrated.uid, second).await.is_err());
    pool.discard_incoming(migrated.uid, second).await.unwrap();
    assert!(pool.volume(migrated.uid, Raw).await.is_ok());
    pool.discard_incoming(migrated.uid, first).await.unwrap();
    assert!(pool.volume(migrated.uid, Raw).await.is_err());
    pool.prepare_incoming(migrated.uid, second).await.unwrap();
}

#[tokio::test]
async fn images_are_read_only_and_deleted_completely() {
    let fixture = fixture().await;
    let (image, base) = image(&fixture.pool).await;
    assert_eq!(fs::metadata(&base.path).unwrap().permissions().mode() & 0o222, 0);
    fixture.pool.delete_image(image).await.unwrap();
    fixture.pool.delete_image(image).await.unwrap();
    assert_eq!(fixture.pool.image(image), None);
    assert!(names(&fixture.path.join("images")).is_empty());
    assert!(names(&fixture.path.join("incoming")).is_empty());
}

#[tokio::test]
async fn a_missing_qemu_img_names_the_package() {
    let dir = tempfile::tempdir().unwrap();
    let pool = DirPool::open(dir.path().join("pool"), QemuImg::new("/nowhere/qemu-img")).await;
    let (_, base) = image(pool.as_ref().unwrap()).await;
    let error = pool.unwrap().ensure_volume(&wanted(Raw, Bytes(0), Some(base))).await.unwrap_err();
    assert_eq!(error.code, Code::Unsupported);
    assert!(error.hint.unwrap().contains("qemu-utils"));
}
