//! Image transfer between pools is atomic.

use std::fs;

use bytes::Bytes as Chunk;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use novacron_model::storage::image::ImageKind;
use novacron_model::{Bytes, Error, Result};
use novacron_storage::image::ImageFiles;
use uuid::Uuid;

use crate::image::{assert_untouched, importer, quiet, sha256, upload};
use crate::tool::{TestPool, fixture, names, noise};

type Files = BoxStream<'static, Result<Chunk>>;

/// Imports a raw image that has a hole.
async fn imported(source: &TestPool) -> (Uuid, Vec<u8>) {
    let (image, mut content) = (Uuid::now_v7(), noise(3 << 20));
    content[1 << 20..2 << 20].fill(0);
    importer(source).import(image, upload(content.clone()), None, &quiet).await.unwrap();
    (image, content)
}

async fn receive_image(
    target: &TestPool,
    image: Uuid,
    sha256: Option<&str>,
    files: Files,
) -> Result<()> {
    importer(target).receive_image(image, (sha256, Bytes::mib(3)), files, &quiet).await
}

async fn chunks(source: &TestPool, image: Uuid) -> Vec<Chunk> {
    let files = importer(source).send_image(image).unwrap();
    files.map(|chunk| chunk.unwrap()).collect().await
}

fn stream_chunks(chunks: Vec<Chunk>) -> Files {
    stream::iter(chunks.into_iter().map(Ok)).boxed()
}

#[tokio::test]
async fn an_image_is_the_same_in_the_other_pool() {
    let (source, target) = (fixture().await, fixture().await);
    let (image, content) = imported(&source).await;
    let files = importer(&source).send_image(image).unwrap();
    receive_image(&target, image, Some(&sha256(&content)), files).await.unwrap();
    let open = |fixture: &TestPool| ImageFiles::open(&fixture.pool, image).unwrap().unwrap();
    let (old, new) = (open(&source), open(&target));
    assert_eq!(
        (new.kind, new.virtual_size, new.size),
        (ImageKind::Disk, old.virtual_size, old.size)
    );
    assert!(fs::read(new.disk.unwrap().path).unwrap() == content);
    assert!(new.stored < Bytes::mib(3), "the hole uses no space: {}", new.stored);
    assert_eq!(names(&target.path.join("incoming")), Vec::<String>::new());
    // Receiving is idempotent.
    receive_image(&target, image, None, stream_chunks(Vec::new())).await.unwrap();
}

#[tokio::test]
async fn corrupted_or_truncated_transfer_leaves_no_files() {
    let (source, target) = (fixture().await, fixture().await);
    let (image, _) = imported(&source).await;
    let all_chunks = chunks(&source, image).await;
    for cut in [0, 1, all_chunks.len() / 2, all_chunks.len() - 1] {
        let error = receive_image(&target, image, None, stream_chunks(all_chunks[..cut].to_vec()))
            .await
            .unwrap_err();
        assert!(error.message.ends_with("ended early"), "{cut}: {error}");
        assert_untouched(&target);
    }
    let mut damaged = all_chunks.clone();
    let mut piece = damaged[0].to_vec();
    *piece.last_mut().unwrap() ^= 1;
    damaged[0] = piece.into();
    let error = receive_image(&target, image, None, stream_chunks(damaged)).await.unwrap_err();
    assert!(error.message.contains("damaged in transit"), "{error}");
    assert_untouched(&target);
    let lost = Error::unavailable("the connection broke: reset");
    let files = stream::iter([Ok(all_chunks[0].clone()), Err(lost.clone())]).boxed();
    assert_eq!(receive_image(&target, image, None, files).await, Err(lost));
    assert_untouched(&target);
}

/// The stream's checksum cannot detect corruption on the sender's disk.
#[tokio::test]
async fn source_checksum_mismatch_is_rejected() {
    let (source, target) = (fixture().await, fixture().await);
    let (image, content) = imported(&source).await;
    let (good, other) = (sha256(&content), sha256(b"other"));
    let files = importer(&source).send_image(image).unwrap();
    let error = receive_image(&target, image, Some(&other), files).await.unwrap_err();
    assert!(error.message.contains(&good), "{error}");
    assert_untouched(&target);
}

#[tokio::test]
async fn file_names_cannot_escape_directory() {
    let target = fixture().await;
    for name in ["../evil", "/evil", ".evil", ""] {
        let mut piece = vec![u8::try_from(name.len()).unwrap()];
        piece.extend(name.as_bytes());
        piece.extend([0; 12]);
        assert!(
            receive_image(&target, Uuid::now_v7(), None, stream_chunks(vec![piece.into()]))
                .await
                .is_err()
        );
        assert_untouched(&target);
    }
}

#[tokio::test]
async fn cancelled_transfer_leaves_no_files() {
    let (source, target) = (fixture().await, fixture().await);
    let (image, _) = imported(&source).await;
    let first = chunks(&source, image).await.remove(0);
    let stalled = stream::iter([Ok(first)]).chain(stream::pending()).boxed();
    let staging = target.pool.staging(image);
    tokio::select! {
        _ = receive_image(&target, image, None, stalled) => panic!("a stalled transfer completed"),
        () = async {
            while !staging.join("work").exists() {
                tokio::task::yield_now().await;
            }
        } => {}
    }
    assert_untouched(&target);
}
