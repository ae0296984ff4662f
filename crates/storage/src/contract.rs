//! The contract test suite for local and shared directory pools: one function per property, and
//! [`pool_contract`](crate::pool_contract), which generates a test for each. A violation panics.
//! Cases specific to one kind of pool (file layout, full disks, crashes) are not covered.

mod copies;

use std::fs;
use std::io::Read;
use std::path::PathBuf;

use async_trait::async_trait;
use novacron_model::Code;
use novacron_model::storage::volume::DiskFormat::{self, Qcow2, Raw};
use novacron_model::units::Bytes;
use uuid::Uuid;

use super::{BackingImage, DirPool, ExportRequest, VolumeRequest};

pub use copies::*;

/// A location in which a pool under test can be opened.
#[async_trait]
pub trait Fixture: Send + Sync {
    /// Opens the pool as a restarted daemon would. The previous instance is closed by then.
    async fn open(&self) -> DirPool;
}

/// Generates a test for every property. The expression creates a fixture with an empty pool.
#[macro_export]
macro_rules! pool_contract {
    ($fixture:expr) => {
        $crate::pool_contract! {
            @each $fixture;
            ensure_volume_is_idempotent
            a_volume_grows_and_never_shrinks
            a_volume_outlives_the_daemon
            missing_volume_is_reported_and_not_recreated
            delete_is_idempotent
            impossible_sizes_are_refused_and_leave_nothing
            image_is_published_atomically_and_read_only
            publishing_twice_keeps_the_first
            volume_size_defaults_to_image_size
            raw_volume_is_independent_of_its_image
            a_copy_is_independent_of_its_original
            ensure_copy_is_idempotent
            a_copy_may_be_larger_and_is_never_smaller
            copy_of_missing_volume_fails_cleanly
            export_is_standalone
            usage_is_reported
        }
    };
    (@each $fixture:expr; $($property:ident)*) => {
        $(
            #[tokio::test]
            async fn $property() {
                $crate::contract::$property(&$fixture).await;
            }
        )*
    };
}

pub async fn ensure_volume_is_idempotent(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    for format in [Qcow2, Raw] {
        let wanted = empty(format);
        let path = ensure(&pool, &wanted).await;
        overwrite(&path, b"precious");

        let larger = VolumeRequest { size: Bytes::mib(9), ..wanted };
        assert_eq!(ensure(&pool, &larger).await, path);
        assert!(read(&path).starts_with(b"precious"));
    }
}

/// Checks that growing an unencrypted volume is idempotent, ignores a smaller size, and refuses an
/// impossible one. The content is checked only for a raw volume, whose file is the disk itself.
pub async fn a_volume_grows_and_never_shrinks(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    for format in [Qcow2, Raw] {
        let wanted = empty(format);
        assert!(
            pool.grow_volume(wanted.uid, format, Bytes::mib(8), None).await.is_err(),
            "the volume does not exist"
        );

        let path = ensure(&pool, &wanted).await;
        if format == Raw {
            overwrite(&path, b"precious");
        }

        // 64 GiB needs more than one L1 entry, so the tables of a qcow2 disk grow too.
        for size in [Bytes::mib(8), Bytes::gib(64), Bytes::gib(64)] {
            assert_eq!(pool.grow_volume(wanted.uid, format, size, None).await, Ok(size));
        }

        let after_shrink = pool.grow_volume(wanted.uid, format, Bytes::mib(1), None).await;
        assert_eq!(after_shrink, Ok(Bytes::gib(64)));

        if format == Raw {
            let mut head = [0; 8];
            let mut file = fs::File::open(&path).expect("a readable file");
            file.read_exact(&mut head).expect("the first bytes");
            assert_eq!(&head, b"precious");
        }

        let refused = pool.grow_volume(wanted.uid, format, Bytes(1 << 60), None).await;
        let error = refused.expect_err("an impossible size");
        assert_eq!((error.code, error.field.as_deref()), (Code::Invalid, Some("spec.size")));
    }
}

pub async fn a_volume_outlives_the_daemon(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let wanted = empty(Qcow2);
    let path = ensure(&pool, &wanted).await;

    drop(pool);
    let pool = fixture.open().await;
    assert_eq!(pool.volume(wanted.uid, Qcow2).await, Ok(path));
}

pub async fn missing_volume_is_reported_and_not_recreated(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let error = pool.volume(Uuid::now_v7(), Qcow2).await.expect_err("the volume does not exist");
    assert_eq!(error.code, Code::Unavailable);

    let wanted = empty(Raw);
    ensure(&pool, &wanted).await;
    assert!(pool.volume(wanted.uid, Qcow2).await.is_err(), "it has another format");
}

pub async fn delete_is_idempotent(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let kept = empty(Qcow2);
    let deleted = empty(Qcow2);
    ensure(&pool, &kept).await;
    ensure(&pool, &deleted).await;
    let (kept_image, _) = image(&pool).await;
    let (deleted_image, _) = image(&pool).await;

    for _ in 0..2 {
        assert_eq!(pool.delete_volume(deleted.uid).await, Ok(()));
        assert_eq!(pool.delete_image(deleted_image).await, Ok(()));
    }

    assert!(pool.volume(deleted.uid, Qcow2).await.is_err());
    assert_eq!(pool.image(deleted_image), None);
    assert!(pool.volume(kept.uid, Qcow2).await.is_ok());
    assert!(pool.image(kept_image).is_some());

    // The UID can be used again.
    ensure(&pool, &deleted).await;
}

pub async fn impossible_sizes_are_refused_and_leave_nothing(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let (_, base) = image(&pool).await;
    let cases = [
        (Qcow2, Bytes(0), None),
        (Raw, Bytes(0), None),
        (Qcow2, Bytes(512), Some(base.clone())),
        (Raw, Bytes(512), Some(base)),
        (Qcow2, Bytes(u64::MAX), None),
        (Raw, Bytes(1 << 60), None),
    ];

    for (format, size, base) in cases {
        let wanted = VolumeRequest { size, base, ..empty(format) };
        let error = pool.ensure_volume(&wanted).await.expect_err("an impossible size");
        assert_eq!((error.code, error.field.as_deref()), (Code::Invalid, Some("spec.size")));
        assert!(pool.volume(wanted.uid, format).await.is_err());
    }
}

pub async fn image_is_published_atomically_and_read_only(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let id = Uuid::now_v7();
    let work = stage(&pool, id, b"half");
    assert_eq!(pool.image(id), None);

    assert_eq!(pool.publish_image(id, &work).await, Ok(()));
    assert!(!pool.staging(id).exists());

    drop(pool);
    let pool = fixture.open().await;
    let dir = pool.image(id).expect("the image");
    let disk = dir.join("disk");
    assert!(read(&disk).starts_with(b"half"));
    let mode = fs::metadata(&disk).expect("a file").permissions();
    assert!(mode.readonly(), "{mode:?}");
}

pub async fn publishing_twice_keeps_the_first(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let id = Uuid::now_v7();
    for content in [b"first", b"other"] {
        let work = stage(&pool, id, content);
        assert_eq!(pool.publish_image(id, &work).await, Ok(()));
        let dir = pool.image(id).expect("the image");
        assert!(read(&dir.join("disk")).starts_with(b"first"));
    }
}

pub async fn volume_size_defaults_to_image_size(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let (_, base) = image(&pool).await;

    for (size, expected) in [(Bytes(0), IMAGE_SIZE), (Bytes(IMAGE_SIZE.0 + 1), Bytes(5 << 9))] {
        let wanted = VolumeRequest { size, base: Some(base.clone()), ..empty(Raw) };
        let content = read(&ensure(&pool, &wanted).await);
        assert_eq!(content.len() as u64, expected.0);
        assert!(content.starts_with(b"image"));
    }
}

pub async fn raw_volume_is_independent_of_its_image(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let (id, base) = image(&pool).await;
    let wanted = VolumeRequest { size: Bytes(0), base: Some(base), ..empty(Raw) };
    let path = ensure(&pool, &wanted).await;

    assert_eq!(pool.delete_image(id).await, Ok(()));
    assert!(read(&path).starts_with(b"image"));
}

pub async fn export_is_standalone(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let (_, base) = image(&pool).await;

    for format in [Qcow2, Raw] {
        let wanted = VolumeRequest { size: Bytes(0), base: Some(base.clone()), ..empty(format) };
        let volume = wanted.uid;
        let backing = (format == Qcow2).then(|| base.clone());
        let export = ExportRequest { volume, format, backing, snapshot: None, into: Raw };
        assert!(pool.export_volume(&export).await.is_err(), "there is no such volume yet");

        let path = ensure(&pool, &wanted).await;
        let mut exported = pool.export_volume(&export).await.expect("an export");
        assert_eq!(pool.delete_volume(volume).await, Ok(()));

        let mut content = Vec::new();
        exported.file.read_to_end(&mut content).expect("a readable file");
        assert_eq!(content.len() as u64, exported.size.0);
        assert_eq!(exported.size, IMAGE_SIZE);
        assert!(content.starts_with(b"image"), "{}", path.display());
    }
}

pub async fn usage_is_reported(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let usage = pool.usage().await.expect("a readable pool");
    assert!(usage.total > Bytes(0) && usage.free <= usage.total, "{usage:?}");

    let wanted = empty(Raw);
    let path = ensure(&pool, &wanted).await;
    let before = pool.volume_usage(wanted.uid).await.expect("a volume");
    overwrite(&path, &vec![7; 64 << 10]);
    let after = pool.volume_usage(wanted.uid).await.expect("a volume");
    assert!(before.0 + (60 << 10) <= after.0, "{before} {after}");

    assert_eq!(pool.volume_usage(Uuid::now_v7()).await, Ok(Bytes(0)));
}

const IMAGE_SIZE: Bytes = Bytes(4 * 512);

fn empty(format: DiskFormat) -> VolumeRequest {
    VolumeRequest {
        uid: Uuid::now_v7(),
        format,
        size: Bytes::mib(1),
        base: None,
        key: None,
        cluster_size: None,
    }
}

/// A published raw image of [`IMAGE_SIZE`].
async fn image(pool: &DirPool) -> (Uuid, BackingImage) {
    let id = Uuid::now_v7();
    let mut content = b"image".to_vec();
    content.resize(4 * 512, 0);
    let work = stage(pool, id, &content);
    pool.publish_image(id, &work).await.expect("publishing");
    let dir = pool.image(id).expect("the image");
    (id, BackingImage { path: dir.join("disk"), format: Raw })
}

fn stage(pool: &DirPool, id: Uuid, content: &[u8]) -> PathBuf {
    let work = pool.staging(id).join("work");
    fs::create_dir_all(&work).expect("a staging folder");
    fs::write(work.join("disk"), content).expect("a staged file");
    work
}

async fn ensure(pool: &DirPool, wanted: &VolumeRequest) -> PathBuf {
    pool.ensure_volume(wanted).await.expect("a volume")
}

fn read(path: &PathBuf) -> Vec<u8> {
    fs::read(path).expect("a readable file")
}

/// Overwrites the start of a file without truncating it.
fn overwrite(path: &PathBuf, content: &[u8]) {
    use std::os::unix::fs::FileExt;
    let file = fs::OpenOptions::new().write(true).open(path).expect("a writable file");
    file.write_all_at(content, 0).expect("free disk space");
}
