//! Resumable uploads: resuming at any offset, and cleanup of failed or abandoned uploads.

use std::fs::{self, File, FileTimes};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes as Chunk;
use futures::StreamExt;
use novacron_model::storage::image::Uploaded;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Result};
use novacron_storage::image::{Importer, Limits, Part, UPLOAD_RETENTION};
use novacron_storage::{DirPool, QemuImg};
use uuid::Uuid;

use crate::image::{assert_untouched, content, importer, quiet, sha256};
use crate::tool::{TestPool, fixture, names, noise};

/// The bytes from `offset` to `end`, followed by a connection error if `broken`.
fn part(whole: &[u8], offset: usize, end: usize, broken: bool) -> Part {
    let chunks = whole[offset..end].chunks(50_000).map(|part| Ok(part.to_vec().into()));
    let cut = broken.then(|| Err(Error::unavailable("the client disconnected")));
    let chunks: Vec<Result<Chunk>> = chunks.chain(cut).collect();
    Part {
        offset: offset as u64,
        total: whole.len() as u64,
        content: futures::stream::iter(chunks).boxed(),
    }
}

fn whole() -> Vec<u8> {
    let mut disk = noise(1 << 20);
    // holes at odd places, and one at the end
    disk[100_000..400_000].fill(0);
    disk[900_000..].fill(0);
    disk
}

fn at_offset(offset: usize) -> Uploaded {
    Uploaded { offset: Bytes(offset as u64), complete: false }
}

/// Reopens the pool, as a restarted daemon would.
async fn restarted(fixture: TestPool) -> TestPool {
    let TestPool { pool, path, dir } = fixture;
    drop(pool);
    let pool = Arc::new(DirPool::open(&path, QemuImg::default()).await.unwrap());
    TestPool { pool, path, dir }
}

#[tokio::test]
async fn upload_resumes_at_any_offset() {
    let mut fixture = fixture().await;
    let (whole, image) = (whole(), Uuid::now_v7());
    let sum = sha256(&whole);
    let cuts = [0, 1, 65_535, 65_536, 250_000, 400_001, 950_000, whole.len() - 1];
    let mut import = importer(&fixture);
    for (n, pair) in cuts.windows(2).enumerate() {
        let part = part(&whole, pair[0], pair[1], n % 2 == 0);
        let received = import.receive_part(image, part, Some(&sum), &quiet).await;
        match received {
            Ok(uploaded) => assert_eq!(uploaded, at_offset(pair[1])),
            Err(error) => assert_eq!(error.code, Code::Unavailable, "{error}"),
        }
        if n % 3 == 0 {
            fixture = restarted(fixture).await;
            import = importer(&fixture);
        }
        assert_eq!(import.uploaded(image).unwrap(), at_offset(pair[1]), "cut {n}");
        assert_eq!(import.finish(image, &quiet).await.unwrap_err().code, Code::Conflict);
    }
    let last = part(&whole, cuts[7], whole.len(), false);
    let done = import.receive_part(image, last, Some(&sum), &quiet).await.unwrap();
    assert!(done.complete && import.uploaded(image).unwrap().complete);
    // A client that missed the response retries.
    let again = part(&whole, whole.len(), whole.len(), false);
    assert!(import.receive_part(image, again, Some(&sum), &quiet).await.unwrap().complete);
    let files = import.finish(image, &quiet).await.unwrap();
    assert!(content(&fixture, &files) == whole);
    assert!(names(&fixture.path.join("incoming")).is_empty());
}

#[tokio::test]
async fn cancelled_part_is_kept_and_next_part_waits() {
    let fixture = fixture().await;
    let (whole, image, import) = (whole(), Uuid::now_v7(), importer(&fixture));
    let mut first = part(&whole, 0, 500_000, false);
    first.content = first.content.chain(futures::stream::pending()).boxed();
    let all_came = tokio::sync::Notify::new();
    let progress = |live: novacron_model::task::Live| {
        if live.done == 500_000 {
            all_came.notify_one();
        }
    };
    tokio::select! {
        result = import.receive_part(image, first, None, &progress) => panic!("{result:?}"),
        () = all_came.notified() => (),
    }
    let rest = part(&whole, 500_000, whole.len(), false);
    assert!(import.receive_part(image, rest, None, &quiet).await.unwrap().complete);
    let files = import.finish(image, &quiet).await.unwrap();
    assert!(content(&fixture, &files) == whole);
}

#[tokio::test]
async fn part_with_wrong_offset_or_length_is_rejected() {
    let fixture = fixture().await;
    let (whole, image, import) = (whole(), Uuid::now_v7(), importer(&fixture));
    let receive = async |part: Part| import.receive_part(image, part, None, &quiet).await;
    let early = receive(part(&whole, 5, 10, false)).await.unwrap_err();
    assert_eq!((early.code, early.field.as_deref()), (Code::Conflict, Some("Upload-Offset")));
    assert_untouched(&fixture);
    receive(part(&whole, 0, 1000, false)).await.unwrap();
    for offset in [999, 1001] {
        let wrong = Part { offset, ..part(&whole, 1000, 2000, false) };
        let error = receive(wrong).await.unwrap_err();
        assert!(error.message.contains("1000 bytes of the image have arrived"), "{error}");
        assert!(error.hint.is_some());
    }
    let longer = Part { total: 1 << 21, ..part(&whole, 1000, 2000, false) };
    assert_eq!(receive(longer).await.unwrap_err().field.as_deref(), Some("Upload-Length"));
    let behind = Part { offset: 1 << 30, ..part(&whole, 1000, 2000, false) };
    assert_eq!(receive(behind).await.unwrap_err().field.as_deref(), Some("Upload-Offset"));
    assert_eq!(import.uploaded(image).unwrap(), at_offset(1000));
    // An upload may restart at offset 0 with a different file.
    let other = vec![9; 4096];
    assert!(receive(part(&other, 0, 4096, false)).await.unwrap().complete);
    let files = import.finish(image, &quiet).await.unwrap();
    assert!(content(&fixture, &files) == other);
}

#[tokio::test]
async fn invalid_upload_leaves_no_files() {
    let fixture = fixture().await;
    let (whole, image, import) = (whole(), Uuid::now_v7(), importer(&fixture));
    let wrong = "0".repeat(64);
    import
        .receive_part(image, part(&whole, 0, 1000, true), Some(&wrong), &quiet)
        .await
        .unwrap_err();
    let rest = part(&whole, 1000, whole.len(), false);
    let error = import.receive_part(image, rest, Some(&wrong), &quiet).await.unwrap_err();
    assert_eq!(error.field.as_deref(), Some("spec.sha256"));
    assert_untouched(&fixture);
    assert_eq!(import.uploaded(image).unwrap(), at_offset(0));

    let more = Part { total: 999, ..part(&whole, 0, 1000, false) };
    let error = import.receive_part(image, more, None, &quiet).await.unwrap_err();
    assert_eq!(error.field.as_deref(), Some("Upload-Length"));
    assert_untouched(&fixture);
    let error = import.receive_part(image, part(&[], 0, 0, false), None, &quiet).await.unwrap_err();
    assert!(error.message.contains("empty"), "{error}");
    assert_untouched(&fixture);
    let limits = Limits { size: Bytes(1000), ..Limits::default() };
    let small = Importer::new(fixture.pool.clone(), QemuImg::default(), limits);
    let error = small.receive_part(image, part(&whole, 0, 9, false), None, &quiet).await;
    assert_eq!(error.unwrap_err().code, Code::TooLarge);
    assert_untouched(&fixture);

    import.receive_part(image, part(&whole, 0, 1000, true), None, &quiet).await.unwrap_err();
    fixture.pool.delete_image(image).await.unwrap();
    assert_untouched(&fixture);
    let rest = part(&whole, 1000, whole.len(), false);
    assert_eq!(
        import.receive_part(image, rest, None, &quiet).await.unwrap_err().code,
        Code::Conflict
    );
    assert_untouched(&fixture);
}

#[tokio::test]
async fn abandoned_upload_is_removed_after_a_day() {
    let fixture = fixture().await;
    let (whole, image, import) = (whole(), Uuid::now_v7(), importer(&fixture));
    let begin = async || {
        let first = part(&whole, 0, 1000, true);
        import.receive_part(image, first, None, &quiet).await.unwrap_err();
    };
    let staging = fixture.pool.staging(image);
    let age = || {
        let then = SystemTime::now() - UPLOAD_RETENTION - std::time::Duration::from_mins(1);
        for name in names(&staging) {
            let file = File::options().write(true).open(staging.join(name)).unwrap();
            file.set_times(FileTimes::new().set_modified(then)).unwrap();
        }
    };
    begin().await;
    import.drop_stale(image).unwrap();
    assert_eq!(import.uploaded(image).unwrap(), at_offset(1000));
    age();
    import.drop_stale(image).unwrap();
    assert_untouched(&fixture);
    import.drop_stale(image).unwrap();

    begin().await;
    age();
    drop(import);
    let fixture = restarted(fixture).await;
    assert_untouched(&fixture);
}

#[tokio::test]
async fn only_synced_data_counts_after_reboot() {
    let fixture = fixture().await;
    let (whole, image) = (whole(), Uuid::now_v7());
    let first = part(&whole, 0, 300_000, false);
    importer(&fixture).receive_part(image, first, None, &quiet).await.unwrap();
    // Unsynced data counts in the file's length, but may not have reached the disk.
    let staging = fixture.pool.staging(image);
    let file = File::options().append(true).open(staging.join("source.part")).unwrap();
    file.set_len(500_000).unwrap();
    assert_eq!(importer(&fixture).uploaded(image).unwrap(), at_offset(500_000));
    let state = fs::read_to_string(staging.join("upload.json")).unwrap();
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    assert!(state.contains(boot.trim()), "{state}");
    fs::write(staging.join("upload.json"), state.replace(boot.trim(), "another")).unwrap();
    let fixture = restarted(fixture).await;
    assert_eq!(importer(&fixture).uploaded(image).unwrap(), at_offset(300_000));
    let rest = part(&whole, 300_000, whole.len(), false);
    assert!(importer(&fixture).receive_part(image, rest, None, &quiet).await.unwrap().complete);
    let files = importer(&fixture).finish(image, &quiet).await.unwrap();
    assert!(content(&fixture, &files) == whole);
}

#[tokio::test]
async fn retry_after_completion_reports_complete() {
    let fixture = fixture().await;
    let (whole, image) = (whole(), Uuid::now_v7());
    let import = importer(&fixture);
    let all = || part(&whole, 0, whole.len(), false);
    import.receive_part(image, all(), None, &quiet).await.unwrap();
    let complete = Uploaded { offset: Bytes(whole.len() as u64), complete: true };
    // The response was lost; the client retries during and after the import.
    let (made, again) =
        tokio::join!(import.finish(image, &quiet), import.receive_part(image, all(), None, &quiet));
    assert_eq!((again.unwrap(), made.unwrap().size), (complete, complete.offset));
    assert_eq!(import.receive_part(image, all(), None, &quiet).await.unwrap(), complete);
    let staging = fixture.pool.staging(image);
    assert!(!staging.exists(), "no upload starts for an existing image");
}
