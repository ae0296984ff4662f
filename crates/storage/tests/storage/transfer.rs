//! An image's files go from one pool into another whole, or not at all.

use std::fs;

use bytes::Bytes as Chunk;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use novacron_model::storage::image::ImageKind;
use novacron_model::{Bytes, Error, Result};
use novacron_storage::Pool;
use novacron_storage::image::ImageFiles;
use uuid::Uuid;

use crate::image::{assert_untouched, importer, quiet, sha256, upload};
use crate::tool::{Place, names, noise, place};

type Files = BoxStream<'static, Result<Chunk>>;

/// A raw image with a hole in it, imported there.
async fn imported(there: &Place) -> (Uuid, Vec<u8>) {
    let (image, mut content) = (Uuid::now_v7(), noise(3 << 20));
    content[1 << 20..2 << 20].fill(0);
    importer(there).import(image, upload(content.clone()), None, &quiet).await.unwrap();
    (image, content)
}

async fn adopt(here: &Place, image: Uuid, sha256: Option<&str>, files: Files) -> Result<()> {
    importer(here).adopt(image, (sha256, Bytes::mib(3)), files, &quiet).await
}

async fn chunks(there: &Place, image: Uuid) -> Vec<Chunk> {
    let files = importer(there).ship(image).await.unwrap();
    files.map(|chunk| chunk.unwrap()).collect().await
}

fn of(chunks: Vec<Chunk>) -> Files {
    stream::iter(chunks.into_iter().map(Ok)).boxed()
}

#[tokio::test]
async fn an_image_is_the_same_in_the_other_pool() {
    let (there, here) = (place().await, place().await);
    let (image, content) = imported(&there).await;
    let files = importer(&there).ship(image).await.unwrap();
    adopt(&here, image, Some(&sha256(&content)), files).await.unwrap();
    let open = async |place: &Place| ImageFiles::open(&*place.pool, image).await.unwrap().unwrap();
    let (old, new) = (open(&there).await, open(&here).await);
    assert_eq!(
        (new.kind, new.virtual_size, new.size),
        (ImageKind::Disk, old.virtual_size, old.size)
    );
    assert!(fs::read(new.disk.unwrap().path).unwrap() == content);
    assert!(new.stored < Bytes::mib(3), "the hole takes no room: {}", new.stored);
    assert_eq!(names(&here.path.join("incoming")), Vec::<String>::new());
    // Once more changes nothing.
    adopt(&here, image, None, of(Vec::new())).await.unwrap();
}

#[tokio::test]
async fn what_is_damaged_or_cut_on_its_way_leaves_nothing() {
    let (there, here) = (place().await, place().await);
    let (image, _) = imported(&there).await;
    let whole = chunks(&there, image).await;
    for cut in [0, 1, whole.len() / 2, whole.len() - 1] {
        let error = adopt(&here, image, None, of(whole[..cut].to_vec())).await.unwrap_err();
        assert!(error.message.ends_with("ended early"), "{cut}: {error}");
        assert_untouched(&here);
    }
    let mut damaged = whole.clone();
    let mut piece = damaged[0].to_vec();
    *piece.last_mut().unwrap() ^= 1;
    damaged[0] = piece.into();
    let error = adopt(&here, image, None, of(damaged)).await.unwrap_err();
    assert!(error.message.contains("damaged in transit"), "{error}");
    assert_untouched(&here);
    let lost = Error::unavailable("the connection broke: reset");
    let files = stream::iter([Ok(whole[0].clone()), Err(lost.clone())]).boxed();
    assert_eq!(adopt(&here, image, None, files).await, Err(lost));
    assert_untouched(&here);
}

/// The sender's own disk has gone bad: the stream's sum cannot tell.
#[tokio::test]
async fn a_file_that_is_not_what_was_imported_is_refused() {
    let (there, here) = (place().await, place().await);
    let (image, content) = imported(&there).await;
    let (good, other) = (sha256(&content), sha256(b"other"));
    let files = importer(&there).ship(image).await.unwrap();
    let error = adopt(&here, image, Some(&other), files).await.unwrap_err();
    assert!(error.message.contains(&good), "{error}");
    assert_untouched(&here);
}

#[tokio::test]
async fn a_stream_leads_into_no_other_folder() {
    let here = place().await;
    for name in ["../evil", "/evil", ".evil", ""] {
        let mut piece = vec![u8::try_from(name.len()).unwrap()];
        piece.extend(name.as_bytes());
        piece.extend([0; 12]);
        assert!(adopt(&here, Uuid::now_v7(), None, of(vec![piece.into()])).await.is_err());
        assert_untouched(&here);
    }
}

#[tokio::test]
async fn a_copy_that_nobody_waits_for_leaves_nothing() {
    let (there, here) = (place().await, place().await);
    let (image, _) = imported(&there).await;
    let first = chunks(&there, image).await.remove(0);
    let stalled = stream::iter([Ok(first)]).chain(stream::pending()).boxed();
    let staging = here.pool.staging(image);
    tokio::select! {
        _ = adopt(&here, image, None, stalled) => panic!("it cannot end"),
        () = async {
            while !staging.join("work").exists() {
                tokio::task::yield_now().await;
            }
        } => {}
    }
    assert_untouched(&here);
}
