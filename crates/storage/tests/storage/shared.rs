//! A pool that several nodes have open at once.

use std::fs;
use std::path::Path;

use async_trait::async_trait;
use novacron_model::compute::vm::ERA;
use novacron_model::storage::volume::DiskFormat::{Qcow2, Raw};
use novacron_model::{Bytes, Error};
use novacron_storage::contract::Fixture;
use novacron_storage::{
    BackingImage, Claim, DirPool, ExportRequest, QemuImg, SharedPoolMember, VolumeRequest,
};
use uuid::Uuid;

use crate::pool::image;
use crate::tool::{fixture, info, names, noise};

const POOL: Uuid = Uuid::from_u128(7);

fn share(node: &str) -> SharedPoolMember {
    SharedPoolMember { pool: POOL, node: node.to_owned() }
}

async fn open(path: &Path, node: &str) -> Result<DirPool, Error> {
    DirPool::open_shared(path, QemuImg::default(), share(node)).await
}

/// Opened by nodes a and b.
async fn two() -> (tempfile::TempDir, DirPool, DirPool) {
    let dir = tempfile::tempdir().unwrap();
    DirPool::mark(dir.path().to_owned(), share("a")).await.unwrap();
    let (a, b) = (open(dir.path(), "a").await.unwrap(), open(dir.path(), "b").await.unwrap());
    (dir, a, b)
}

struct Directory(tempfile::TempDir);

#[async_trait]
impl Fixture for Directory {
    async fn open(&self) -> DirPool {
        DirPool::mark(self.0.path().to_owned(), share("a")).await.unwrap();
        open(self.0.path(), "a").await.unwrap()
    }
}

novacron_storage::pool_contract!(Directory(tempfile::tempdir().unwrap()));

#[tokio::test]
async fn only_the_marked_directory_is_the_pool() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path();
    let error = open(path, "a").await.unwrap_err();
    let expected =
        format!("{} is not the pool's directory: its marker file is missing", path.display());
    assert_eq!(error.message, expected);
    assert_eq!(names(path), Vec::<String>::new(), "an unmarked directory is not written to");
    let absent = path.join("absent");
    let error = open(&absent, "a").await.unwrap_err();
    assert_eq!(error.message, format!("there is no directory {}", absent.display()));
    assert!(DirPool::check_vacant(absent.clone(), share("a")).await.is_err());
    assert!(!absent.exists(), "a mount point is not made");

    DirPool::mark(path.to_owned(), share("a")).await.unwrap();
    DirPool::mark(path.to_owned(), share("a")).await.unwrap();
    let pool = open(path, "b").await.unwrap();
    assert!(pool.usage().await.is_ok());
    let other = SharedPoolMember { pool: Uuid::from_u128(8), node: "b".to_owned() };
    let expected = format!("{} belongs to another pool", path.display());
    for refused in [
        DirPool::open_shared(path, QemuImg::default(), other.clone()).await.map(drop),
        DirPool::mark(path.to_owned(), other).await,
        DirPool::open(path, QemuImg::default()).await.map(drop),
    ] {
        assert_eq!(refused.unwrap_err().message, expected);
    }

    // The share is unmounted under an open pool.
    let aside = dir.path().with_extension("aside");
    fs::rename(path, &aside).unwrap();
    fs::create_dir(path).unwrap();
    assert!(pool.usage().await.unwrap_err().message.contains("marker file is missing"));
    let wanted = VolumeRequest {
        uid: POOL,
        format: Raw,
        size: Bytes::mib(1),
        base: None,
        key: None,
        cluster_size: None,
    };
    assert!(pool.ensure_volume(&wanted).await.is_err());
    assert_eq!(names(path), Vec::<String>::new());
    fs::remove_dir(path).unwrap();
    fs::rename(&aside, path).unwrap();
    assert!(pool.usage().await.is_ok());
}

#[tokio::test]
async fn local_pool_cannot_be_marked_shared() {
    let fixture = fixture().await;
    let error = DirPool::mark(fixture.path.clone(), share("a")).await.unwrap_err();
    assert!(error.message.ends_with("belongs to another pool"), "{error}");
}

#[tokio::test]
async fn node_cleans_only_its_own_staging_area() {
    let (dir, a, b) = two().await;
    for pool in [&a, &b] {
        let half = pool.staging(POOL);
        fs::create_dir(&half).unwrap();
        fs::write(half.join("source.part"), "half").unwrap();
    }
    drop(b);
    let b = open(dir.path(), "b").await.unwrap();
    assert!(!b.staging(POOL).exists());
    assert!(a.staging(POOL).join("source.part").exists(), "node a's staging files are kept");
}

#[tokio::test]
async fn first_node_to_create_volume_wins() {
    let (_dir, a, b) = two().await;
    let wanted = VolumeRequest {
        uid: POOL,
        format: Raw,
        size: Bytes::mib(1),
        base: None,
        key: None,
        cluster_size: None,
    };
    // Node b is still staging when node a publishes the volume.
    let late = b.staging(Uuid::now_v7());
    fs::create_dir(&late).unwrap();
    let path = a.ensure_volume(&wanted).await.unwrap();
    fs::write(&path, b"precious").unwrap();
    let (first, second) = tokio::join!(a.ensure_volume(&wanted), b.ensure_volume(&wanted));
    assert_eq!((first.unwrap(), second.unwrap()), (path.clone(), path.clone()));
    assert_eq!(fs::read(&path).unwrap(), b"precious");
    a.delete_volume(wanted.uid).await.unwrap();
    assert!(b.volume(wanted.uid, Raw).await.is_err());
}

#[tokio::test]
async fn claim_with_stale_epoch_is_rejected() {
    let (dir, a, b) = two().await;
    let wanted = VolumeRequest {
        uid: POOL,
        format: Raw,
        size: Bytes::mib(1),
        base: None,
        key: None,
        cluster_size: None,
    };
    a.ensure_volume(&wanted).await.unwrap();
    let of = |vm: u128, epoch| Claim { vm: Uuid::from_u128(vm), epoch };
    let folder = dir.path().join("epochs").join(POOL.to_string());
    for _ in 0..2 {
        a.claim(POOL, &of(1, 5)).await.unwrap();
    }
    // Checking a claim records nothing, so the current owner is unaffected.
    b.check_claim(POOL, &of(1, 6)).await.unwrap();
    a.claim(POOL, &of(1, 5)).await.unwrap();
    b.claim(POOL, &of(1, 6)).await.unwrap();
    let refused = a.claim(POOL, &of(1, 5)).await.unwrap_err();
    assert_eq!(Err(refused.clone()), a.check_claim(POOL, &of(1, 5)).await);
    assert!(refused.hint.unwrap().contains(folder.to_str().unwrap()));
    assert_eq!(names(&folder), [format!("{}.6", Uuid::from_u128(1))]);

    a.claim(POOL, &of(1, ERA + 2)).await.unwrap();
    assert!(b.claim(POOL, &of(1, 7)).await.is_err(), "the era is older");
    // The volume was detached since.
    b.claim(POOL, &of(2, 1)).await.unwrap();
    a.delete_volume(POOL).await.unwrap();
    assert!(!folder.exists());
    b.claim(POOL, &of(2, 0)).await.unwrap();

    let own = fixture().await;
    own.pool.claim(POOL, &of(1, 5)).await.unwrap();
    assert!(!own.path.join("epochs").exists(), "a local pool records no claims");
}

#[tokio::test]
async fn shared_volume_is_backed_only_by_image_in_same_pool() {
    let (dir, a, b) = two().await;
    let local = fixture().await;
    let (_, elsewhere) = image(&local.pool).await;
    let (_, here) = image(&a).await;
    let make = async |base: &BackingImage| {
        let (uid, base) = (Uuid::now_v7(), Some(base.clone()));
        let wanted = VolumeRequest {
            uid,
            format: Qcow2,
            size: Bytes::mib(9),
            base,
            key: None,
            cluster_size: None,
        };
        (uid, a.ensure_volume(&wanted).await.unwrap())
    };
    let (_, over) = make(&here).await;
    assert!(info(&over, "qcow2")["backing-filename"].as_str().unwrap().starts_with("../images/"));
    let (uid, copy) = make(&elsewhere).await;
    let about = info(&copy, "qcow2");
    assert_eq!(about["virtual-size"], Bytes::mib(9).0);
    assert!(about["backing-filename"].is_null(), "{about}");
    drop(local);
    let export =
        ExportRequest { volume: uid, format: Qcow2, backing: None, snapshot: None, into: Raw };
    b.export_volume(&export).await.unwrap();
    let out = dir.path().join("out");
    let (from, to) = (copy.to_str().unwrap(), out.to_str().unwrap());
    crate::tool::qemu_img(&["convert", "-f", "qcow2", "-O", "raw", from, to]);
    assert!(fs::read(&out).unwrap()[..3 << 20] == noise(3 << 20));
}

#[tokio::test]
async fn deleted_pool_releases_directory_once_empty() {
    let (dir, a, b) = two().await;
    let wanted = VolumeRequest {
        uid: POOL,
        format: Raw,
        size: Bytes::mib(1),
        base: None,
        key: None,
        cluster_size: None,
    };
    a.ensure_volume(&wanted).await.unwrap();
    a.release_pool().await.unwrap();
    assert!(b.volume(wanted.uid, Raw).await.is_ok());
    assert!(b.usage().await.is_ok(), "a pool with volumes keeps its marker");
    a.delete_volume(wanted.uid).await.unwrap();
    a.release_pool().await.unwrap();
    b.release_pool().await.unwrap();
    let other = SharedPoolMember { pool: Uuid::from_u128(8), node: "b".to_owned() };
    DirPool::mark(dir.path().to_owned(), other).await.unwrap();
    a.release_pool().await.unwrap();
    assert!(dir.path().join("novacron-pool").exists(), "another pool's marker is kept");
}
