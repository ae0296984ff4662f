//! A full disk is reported as `StorageFull` and leaves no partial files.

use std::fs;
use std::path::Path;

use novacron_model::storage::volume::DiskFormat::{Qcow2, Raw};
use novacron_model::units::Bytes;
use novacron_model::{Code, Result};
use novacron_storage::image::{Importer, Limits, Part};
use novacron_storage::{BackingImage, CopySource, DirPool, QemuImg, VolumeRequest};
use std::sync::Arc;
use uuid::Uuid;

use crate::image::{quiet, upload};
use crate::subprocess;
use crate::tool::{names, noise, qemu_img, run};

#[tokio::test]
async fn full_pool_returns_storage_full() {
    let Some(test_dir) = subprocess::child_dir() else {
        subprocess::rerun_on_small_disk("full::full_pool_returns_storage_full", 8);
        return;
    };

    let (path, elsewhere) = (test_dir.join("pool"), tempfile::tempdir().unwrap());
    let pool = Arc::new(DirPool::open(&path, QemuImg::default()).await.unwrap());
    let importer = Importer::new(pool.clone(), QemuImg::default(), Limits::default());
    let import = async |content: Vec<u8>| {
        importer.import(Uuid::now_v7(), upload(content), None, &quiet).await
    };

    // An upload whose declared length does not fit.
    assert_full(import(noise(9 << 20)).await);
    assert_clean(&path);
    // An upload without a declared length.
    let chunks = noise(9 << 20).chunks(64 << 10).map(|part| Ok(part.to_vec().into())).collect();
    let chunks: Vec<Result<bytes::Bytes>> = chunks;
    let content = Box::pin(futures::stream::iter(chunks));
    let source = novacron_storage::image::ImageInput::Upload { length: None, content };
    assert_full(importer.import(Uuid::now_v7(), source, None, &quiet).await);
    assert_clean(&path);
    // A resumable upload whose space is taken by another writer after the check.
    let (uid, whole) = (Uuid::now_v7(), noise(5 << 20));
    let part = |offset: usize, end: usize| Part {
        offset: offset as u64,
        total: whole.len() as u64,
        content: Box::pin(futures::stream::iter([Ok(whole[offset..end].to_vec().into())])),
    };
    importer.receive_part(uid, part(0, 1 << 20), None, &quiet).await.unwrap();
    let (ballast, bytes) = (path.join("ballast"), whole[1 << 20..].to_vec());
    let late = futures::stream::once(async move {
        fs::write(ballast, noise(4 << 20)).unwrap();
        Ok(bytes.into())
    });
    let rest = Part { content: Box::pin(late), ..part(1 << 20, 1 << 20) };
    assert_full(importer.receive_part(uid, rest, None, &quiet).await);
    assert_clean(&path);
    fs::remove_file(path.join("ballast")).unwrap();
    // The source fits, but its converted copy does not.
    let (raw, vmdk) = (elsewhere.path().join("raw"), elsewhere.path().join("vmdk"));
    fs::write(&raw, noise(5 << 20)).unwrap();
    let paths = [raw.to_str().unwrap(), vmdk.to_str().unwrap()];
    qemu_img(&[&["convert", "-f", "raw", "-O", "vmdk"], &paths[..]].concat());
    assert_full(import(fs::read(&vmdk).unwrap()).await);
    assert_clean(&path);

    // Three quarters are used: a raw copy does not fit, an overlay does.
    let image = import(noise(3 << 20)).await.unwrap();
    let uid = Uuid::now_v7();
    let copy = VolumeRequest {
        uid,
        format: Raw,
        size: Bytes(0),
        base: image.disk,
        key: None,
        cluster_size: None,
    };
    fs::write(path.join("ballast"), noise(3 << 20)).unwrap();
    assert_full(pool.ensure_volume(&copy).await);
    assert!(names(&path.join("volumes")).is_empty() && names(&path.join("incoming")).is_empty());
    let overlay = VolumeRequest { format: Qcow2, ..copy.clone() };
    let path_of_overlay = pool.ensure_volume(&overlay).await.unwrap();

    // The overlay has more data than there is space to copy.
    fs::remove_file(path.join("ballast")).unwrap();
    let written = ["-f", "qcow2", "-c", "write -P 7 0 2M", path_of_overlay.to_str().unwrap()];
    run("qemu-io", &written);
    fs::write(path.join("ballast"), noise(1 << 20)).unwrap();
    let original = CopySource { uid, snapshot: None, key: None };
    let copy = VolumeRequest { uid: Uuid::now_v7(), ..overlay.clone() };
    assert_full(pool.ensure_copy(&copy, &original, &mut |_| ()).await);
    assert!(names(&path.join("incoming")).is_empty());
    assert_eq!(names(&path.join("volumes")).len(), 1);

    // On a completely full disk, opening works and creating a volume fails until space is freed.
    while fs::write(path.join("ballast2"), noise(2 << 20)).is_ok() {}
    drop((pool, importer));
    let pool = DirPool::open(&path, QemuImg::default()).await.unwrap();
    pool.volume(uid, Qcow2).await.unwrap();
    let another = VolumeRequest { uid: Uuid::now_v7(), ..overlay };
    assert_full(pool.ensure_volume(&another).await);
    assert_eq!(names(&path.join("volumes")).len(), 1);
    pool.delete_volume(uid).await.unwrap();
    fs::remove_file(path.join("ballast2")).unwrap();
    pool.ensure_volume(&another).await.unwrap();
}

#[tokio::test]
async fn a_pool_opens_on_a_full_disk() {
    let Some(test_dir) = subprocess::child_dir() else {
        subprocess::rerun_on_small_disk("full::a_pool_opens_on_a_full_disk", 1);
        return;
    };

    let path = test_dir.join("pool");
    drop(DirPool::open(&path, QemuImg::default()).await.unwrap());
    let _ = fs::write(path.join("ballast"), noise(2 << 20));
    let pool = DirPool::open(&path, QemuImg::default()).await.unwrap();
    assert_eq!(pool.usage().await.unwrap().free, Bytes(0));
    let base: Option<BackingImage> = None;
    let wanted = VolumeRequest {
        uid: Uuid::now_v7(),
        format: Qcow2,
        size: Bytes::gib(1),
        base,
        key: None,
        cluster_size: None,
    };
    assert_full(pool.ensure_volume(&wanted).await);
}

fn assert_full<T: std::fmt::Debug>(result: Result<T>) {
    let error = result.unwrap_err();
    assert_eq!(error.code, Code::StorageFull, "{error}");
    assert!(error.hint.is_some());
}

fn assert_clean(path: &Path) {
    for dir in ["images", "volumes", "incoming"] {
        assert!(names(&path.join(dir)).is_empty(), "{dir}");
    }
}
