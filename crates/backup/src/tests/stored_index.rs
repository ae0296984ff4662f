//! The stored index and its cache save requests, and nothing depends on their being right.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use super::fixtures::{Memory, Random, back_up, disk, empty, holds, key, open, prune_twice};
use crate::index::segment::SegmentWriter;
use crate::pack::{PackRef, list_packs};
use crate::{CHUNK_SIZE, IndexCache, Namespace, Repository};

async fn open_with(storage: &Arc<Memory>, cache: IndexCache) -> Namespace {
    let repository = Repository::open_on(storage.clone()).await.unwrap();
    repository.with_cache(cache).namespace(&key()).await.unwrap()
}

async fn open_cached(storage: &Arc<Memory>, directory: &Path) -> Namespace {
    open_with(storage, IndexCache::new(directory.into())).await
}

#[tokio::test]
async fn a_small_backup_and_its_restore_cost_the_same_in_a_larger_repository() {
    let mut requests = Vec::new();
    for chunks in [6, 60] {
        let (storage, other_node) = empty().await;
        back_up(&other_node, "large", &disk(&(1..=chunks).collect::<Vec<_>>())).await;
        let cache = tempfile::tempdir().unwrap();
        open_cached(&storage, cache.path()).await.open_disk("large", "root").await.unwrap();

        storage.take_reads("");
        let data = disk(&[1, 100]);
        back_up(&open_cached(&storage, cache.path()).await, "small", &data).await;
        let reader = open_with(&storage, IndexCache::read_only(cache.path())).await;
        assert!(holds(&reader, "small", &data).await.unwrap());
        requests.push(storage.take_reads(""));
    }
    assert_eq!(requests[0], requests[1]);
}

#[tokio::test]
async fn a_lost_or_damaged_index_loses_nothing_and_is_rebuilt_by_prune() {
    let (base, namespace) = empty().await;
    let data = disk(&[1, 2, 3, 4, 5]);
    back_up(&namespace, "a", &data).await;

    let faults: [fn(&Memory, &str); 3] = [
        |storage, segment| storage.flip_bit(segment, 300),
        |storage, segment| storage.objects().retain(|path, _| path != segment),
        |storage, _| storage.objects().retain(|path, _| !path.contains("/index/")),
    ];
    for fault in faults {
        let storage = base.fork();
        fault(&storage, &storage.paths("/index/")[0]);
        let namespace = open(&storage).await;
        assert!(holds(&namespace, "a", &data).await.unwrap());

        prune_twice(&namespace, false).await;
        assert_eq!(storage.paths("/packs/"), base.paths("/packs/"));
        assert_eq!(back_up(&namespace, "b", &data).await.statistics.new_bytes, 0);
    }
}

#[tokio::test]
async fn a_chunk_is_stored_although_the_index_claims_to_have_it() {
    let (storage, namespace) = empty().await;
    back_up(&namespace, "a", &disk(&[1])).await;
    let pack = list_packs(&namespace).await.unwrap().remove(0);

    let mut rows = pack.read_table(&namespace).await.unwrap();
    rows[0].id = namespace.cipher.chunk_id(&disk(&[2]));
    let mut segment = SegmentWriter::default();
    segment.add(&pack, &rows);
    segment.add(&PackRef::new("deleted-0-1", pack.size).unwrap(), &rows);
    segment.flush(&namespace).await.unwrap();

    assert_eq!(back_up(&namespace, "b", &disk(&[2])).await.statistics.new_bytes, CHUNK_SIZE);
    prune_twice(&namespace, false).await;
    assert!(holds(&namespace, "b", &disk(&[2])).await.unwrap());
    assert!(storage.paths("/damaged/").is_empty());
}

#[test]
fn a_pack_name_cannot_leave_its_namespace() {
    for name in ["../a-0-1", "a-0-1-..", "a-0-1-", "a/b-0-1"] {
        assert!(PackRef::new(name, 100).is_none(), "{name}");
    }
}

#[tokio::test]
async fn a_damaged_or_unusable_cache_fails_no_restore() {
    let (storage, namespace) = empty().await;
    let data = disk(&[1, 2]);
    back_up(&namespace, "a", &data).await;

    let mut random = Random::new(0);
    for _ in 0..100 {
        let cache = tempfile::tempdir().unwrap();
        let namespace = open_cached(&storage, cache.path()).await;
        namespace.open_disk("a", "root").await.unwrap();

        let mut files = fs::read_dir(cache.path()).unwrap().map(|entry| entry.unwrap().path());
        let run = files.find(|path| path.extension().unwrap() == "run").unwrap();
        let mut bytes = fs::read(&run).unwrap();
        let at = random.below(bytes.len());
        bytes[at] ^= 1 << random.below(8);
        fs::write(&run, bytes).unwrap();

        assert!(holds(&namespace, "a", &data).await.unwrap(), "byte {at}");
    }

    let namespace = open_cached(&storage, "/dev/null/cache".as_ref()).await;
    assert!(holds(&namespace, "a", &data).await.unwrap());
    assert!(storage.paths("/damaged/").is_empty());
}

#[tokio::test]
async fn the_index_and_its_cache_do_not_grow_with_age() {
    let (storage, _) = empty().await;
    let cache = tempfile::tempdir().unwrap();
    let namespace = open_cached(&storage, cache.path()).await;

    for day in 1..40 {
        back_up(&namespace, &day.to_string(), &disk(&[day])).await;
        namespace.delete(&(day - 1).to_string()).await.unwrap();
        prune_twice(&namespace, false).await;
    }

    assert_eq!(storage.paths("/index/").len(), 1);
    let files = fs::read_dir(cache.path()).unwrap().map(|entry| entry.unwrap().metadata().unwrap());
    assert!(files.map(|file| file.len()).sum::<u64>() < 1000);
}

#[tokio::test]
async fn only_an_unused_cache_expires() {
    let (storage, namespace) = empty().await;
    back_up(&namespace, "a", &disk(&[1])).await;
    let root = tempfile::tempdir().unwrap();
    let caches = ["used", "unused"].map(|name| root.path().join(name));
    for cache in &caches {
        open_cached(&storage, cache).await.update_cache().await.unwrap();
        let lock = fs::File::open(cache.join("backup-index.lock")).unwrap();
        lock.set_modified(std::time::UNIX_EPOCH).unwrap();
    }

    open_cached(&storage, &caches[0]).await.update_cache().await.unwrap();
    IndexCache::expire_unused(root.path());

    assert_eq!(caches.map(|cache| fs::read_dir(cache).unwrap().count()), [2, 1]);
}

#[tokio::test]
async fn a_foreign_file_in_the_index_causes_no_scan_of_the_packs() {
    for name in ["Thumbs.db", "@eaDir/segment@SynoEAStream"] {
        let (storage, namespace) = empty().await;
        back_up(&namespace, "a", &disk(&[1, 2])).await;
        namespace.put_object("index", name, "foreign".into()).await.unwrap();

        storage.take_reads("");
        back_up(&namespace, "b", &disk(&[3])).await;
        assert_eq!(storage.take_reads("/packs"), 0, "{name}");
    }
}

#[tokio::test]
async fn a_segment_that_cannot_be_opened_fails_no_operation() {
    let root = tempfile::tempdir().unwrap();
    let location = crate::Location::Directory(root.path().into());
    let repository = Repository::create(&location).await.unwrap();
    let namespace = repository.create_namespace(&key()).await.unwrap();
    let data = disk(&[1, 2]);
    back_up(&namespace, "a", &data).await;

    // Root ignores file modes, but cannot open a link to itself.
    let segment = namespace.list_objects("index").await.unwrap().remove(0);
    let path = root.path().join(namespace.path("index", &segment.name));
    fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();

    assert!(holds(&namespace, "a", &data).await.unwrap());
    assert_eq!(back_up(&namespace, "b", &data).await.statistics.new_bytes, 0);
    prune_twice(&namespace, false).await;
}

#[tokio::test]
async fn a_stuck_holder_of_the_cache_lock_blocks_no_restore() {
    let (storage, _) = empty().await;
    let cache = tempfile::tempdir().unwrap();
    let namespace = open_cached(&storage, cache.path()).await;
    let data = disk(&[1, 2]);
    back_up(&namespace, "a", &data).await;
    namespace.update_cache().await.unwrap();

    let lock = fs::File::open(cache.path().join("backup-index.lock")).unwrap();
    lock.lock().unwrap();

    let time_limit = std::time::Duration::from_secs(30);
    let restored = tokio::time::timeout(time_limit, holds(&namespace, "a", &data)).await;
    assert!(restored.expect("the restore still waits for the lock").unwrap());
}

#[tokio::test]
async fn segments_are_merged_while_a_damaged_manifest_stops_prune() {
    let (storage, namespace) = empty().await;
    for day in 1..=30 {
        back_up(&namespace, &day.to_string(), &disk(&[day])).await;
    }
    storage.flip_bit(&storage.paths("/backups/")[0], 400);

    let pruned = namespace.prune(&super::fixtures::no_grace()).await;

    assert!(matches!(pruned, Err(crate::Error::DamagedManifest(_))));
    assert!(storage.paths("/index/").len() < 10);
}

#[tokio::test]
async fn a_cache_that_is_newer_than_its_repository_loses_nothing() {
    let (storage, _) = empty().await;
    let cache = tempfile::tempdir().unwrap();
    let namespace = open_cached(&storage, cache.path()).await;
    back_up(&namespace, "a", &disk(&[1, 2, 3])).await;
    let older_copy = storage.fork();
    let data = disk(&[1, 4]);
    back_up(&namespace, "b", &data).await;
    namespace.update_cache().await.unwrap();

    let rolled_back = open_cached(&older_copy, cache.path()).await;
    assert_eq!(back_up(&rolled_back, "c", &data).await.statistics.new_bytes, CHUNK_SIZE);

    assert!(holds(&open(&older_copy).await, "c", &data).await.unwrap());
    assert!(holds(&namespace, "b", &data).await.unwrap());
    assert!(older_copy.paths("/damaged/").is_empty());
}

#[tokio::test]
async fn prune_frees_what_a_damaged_cache_made_a_backup_store_again() {
    const ENTRY_SIZE: usize = 28;

    let (storage, _) = empty().await;
    let cache = tempfile::tempdir().unwrap();
    let namespace = open_cached(&storage, cache.path()).await;
    let data = disk(&[1, 2]);
    back_up(&namespace, "a", &data).await;
    namespace.update_cache().await.unwrap();

    let mut files = fs::read_dir(cache.path()).unwrap().map(|entry| entry.unwrap().path());
    let run = files.find(|path| path.extension().unwrap() == "run").unwrap();
    let mut bytes = fs::read(&run).unwrap();
    let entries_start = bytes.len() - 2 * ENTRY_SIZE;
    bytes[entries_start..].fill(0);
    fs::write(&run, bytes).unwrap();

    back_up(&namespace, "b", &data).await;
    prune_twice(&namespace, false).await;
    assert!(namespace.usage().await.unwrap() < 3 * CHUNK_SIZE);
    assert!(holds(&namespace, "b", &data).await.unwrap());
}
