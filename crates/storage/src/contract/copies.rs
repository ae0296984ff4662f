//! Contract tests for volume copies, for every kind of pool.

use novacron_model::Code;
use novacron_model::storage::volume::DiskFormat::{Qcow2, Raw};
use novacron_model::units::Bytes;
use std::path::PathBuf;
use uuid::Uuid;

use super::super::{CopySource, DirPool, VolumeRequest};
use super::{Fixture, empty, ensure, overwrite, read};

pub async fn a_copy_is_independent_of_its_original(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    for format in [Qcow2, Raw] {
        let original = empty(format);
        let copy = empty(format);
        let from = ensure(&pool, &original).await;
        if format == Raw {
            overwrite(&from, b"precious");
        }

        let before = read(&from);
        let to = ensure_copy(&pool, &copy, original.uid).await;
        assert!(read(&from) == before, "the original has changed");
        if format == Raw {
            assert!(read(&to) == before);
            overwrite(&to, b"mine");
            assert!(read(&from) == before, "a write to the copy changed the original");
        }

        assert_eq!(pool.delete_volume(original.uid).await, Ok(()));
        assert_eq!(pool.volume(copy.uid, format).await, Ok(to));
    }
}

pub async fn ensure_copy_is_idempotent(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    let original = empty(Raw);
    let copy = empty(Raw);
    let from = ensure(&pool, &original).await;
    let to = ensure_copy(&pool, &copy, original.uid).await;
    overwrite(&to, b"mine");
    overwrite(&from, b"later");

    drop(pool);
    let pool = fixture.open().await;
    assert_eq!(ensure_copy(&pool, &copy, original.uid).await, to);
    assert!(read(&to).starts_with(b"mine"));
}

pub async fn a_copy_may_be_larger_and_is_never_smaller(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    for format in [Qcow2, Raw] {
        let original = VolumeRequest { size: Bytes::mib(8), ..empty(format) };
        ensure(&pool, &original).await;

        for (requested, expected) in [(1, 8), (8, 8), (20, 20)] {
            let copy = VolumeRequest { size: Bytes::mib(requested), ..empty(format) };
            ensure_copy(&pool, &copy, original.uid).await;
            let size = pool.grow_volume(copy.uid, format, Bytes(0), None).await;
            assert_eq!(size, Ok(Bytes::mib(expected)), "{requested} MiB of {format:?}");
        }
    }
}

pub async fn copy_of_missing_volume_fails_cleanly(fixture: &dyn Fixture) {
    let pool = fixture.open().await;
    for format in [Qcow2, Raw] {
        let copy = empty(format);
        let original = CopySource { uid: Uuid::now_v7(), snapshot: None, key: None };
        let refused = pool.ensure_copy(&copy, &original, &mut |_| ()).await;
        assert_eq!(refused.expect_err("the volume does not exist").code, Code::Unavailable);
        assert!(pool.volume(copy.uid, format).await.is_err());
        assert_eq!(pool.volume_usage(copy.uid).await, Ok(Bytes(0)));
    }
}

async fn ensure_copy(pool: &DirPool, copy: &VolumeRequest, of: Uuid) -> PathBuf {
    let original = CopySource { uid: of, snapshot: None, key: None };
    pool.ensure_copy(copy, &original, &mut |_| ()).await.expect("a copy")
}
