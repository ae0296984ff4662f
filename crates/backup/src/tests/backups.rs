//! Backups and restores against a shadow copy.

use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::fixtures::{
    CHUNK, Random, assert_clean, back_up, disk, empty, empty_as, holds, incremental, key,
    prune_twice, request, submit,
};
use crate::{
    BackupRequest, BlockSource, CHUNK_SIZE, DiskInput, Error, FileSource, Format, Location,
    Repository, Transfer,
};

/// Writes, discards and grows at random. Returns the dirty ranges.
fn mutate(shadow: &mut Vec<u8>, random: &mut Random) -> Vec<(u64, u64)> {
    let mut dirty = Vec::new();
    for _ in 0..random.below(5) {
        let start = random.below(shadow.len());
        let end = shadow.len().min(start + random.below(3 * CHUNK));
        match random.below(4) {
            0 => {
                shadow.extend_from_slice(&vec![0; random.below(2 * CHUNK)]);
                continue;
            }
            1 => shadow[start..end].copy_from_slice(&vec![0; end - start]),
            2 => shadow[start..end].copy_from_slice(&vec![7; end - start]),
            _ => shadow[start..end].copy_from_slice(&random.bytes(end - start)),
        }
        dirty.push((start as u64, end as u64));
    }
    dirty
}

#[tokio::test]
async fn every_backup_equals_its_shadow_copy() {
    for (seed, format) in (0..6).zip([Format::V1, Format::V2, Format::V2].repeat(2)) {
        let (_, namespace) = empty_as(format).await;
        let mut random = Random::new(seed);
        let mut shadow = random.bytes(12 * CHUNK + 100);
        back_up(&namespace, "0", &shadow).await;
        let mut kept = vec![("0".to_owned(), shadow.clone())];
        for round in 1..12 {
            let dirty = mutate(&mut shadow, &mut random);
            let (id, parent) = (round.to_string(), (round - 1).to_string());
            let made =
                submit(&namespace, incremental(&id, &shadow, &parent, &dirty)).await.unwrap();
            let used = shadow.chunks(CHUNK).filter(|chunk| !crate::chunk::is_zero(chunk));
            assert_eq!(made.disks[0].chunks, used.count() as u64);
            if kept.len() > 2 {
                let (old, _) = kept.remove(random.below(kept.len()));
                namespace.delete(&old).await.unwrap();
                prune_twice(&namespace, false).await;
            }
            kept.push((id, shadow.clone()));
            for (id, data) in &kept {
                assert!(holds(&namespace, id, data).await.unwrap(), "seed {seed}, backup {id}");
            }
        }
        assert_clean(&namespace).await;
    }
}

#[tokio::test]
async fn one_dropped_dirty_bit_fails_the_comparison() {
    let (_, namespace) = empty().await;
    back_up(&namespace, "base", &disk(&[1, 2, 3, 4])).await;
    let shadow = disk(&[5, 2, 0, 4]);
    let dirty = [(0, CHUNK_SIZE), (2 * CHUNK_SIZE, 3 * CHUNK_SIZE)];
    for (id, dirty) in [("all", &dirty[..]), ("write", &dirty[..1]), ("discard", &dirty[1..])] {
        submit(&namespace, incremental(id, &shadow, "base", dirty)).await.unwrap();
        assert_eq!(holds(&namespace, id, &shadow).await.unwrap(), id == "all");
    }
}

#[tokio::test]
async fn only_new_chunks_are_stored() {
    let (_, namespace) = empty().await;
    let first = back_up(&namespace, "a", &disk(&[1, 0, 1, 2])).await;
    assert_eq!((first.disks[0].chunks, first.statistics.new_bytes), (3, 2 * CHUNK_SIZE));
    let second = back_up(&namespace, "b", &disk(&[2, 2, 3, 0])).await;
    assert_eq!(second.statistics.new_bytes, CHUNK_SIZE);
    let mut data = disk(&[2, 2, 3, 0]);
    data[10] ^= 1;
    let third = submit(&namespace, incremental("c", &data, "b", &[(10, 11)])).await.unwrap();
    assert_eq!(third.statistics.read_bytes, CHUNK_SIZE);
    assert!(third.statistics.stored_bytes < CHUNK_SIZE + 1024);
    assert!(back_up(&namespace, "d", &vec![9; CHUNK]).await.statistics.stored_bytes < 1024);
}

#[tokio::test]
async fn a_backup_keeps_its_disks_attachments_and_metadata() {
    let (_, namespace) = empty().await;
    let mut input = request("a", &disk(&[1]));
    input.disks.push(DiskInput { name: "empty".into(), ..request("a", &[]).disks.remove(0) });
    input.attachments.insert("tpm".into(), vec![1, 2, 3]);
    input.attachments.insert("nvram".into(), Vec::new());
    input.metadata = serde_json::json!({ "note": "é".repeat(9000) });
    let manifest = submit(&namespace, input).await.unwrap();
    assert_eq!(namespace.list().await.unwrap().backups, [manifest]);
    assert_eq!(namespace.attachment("a", "tpm").await.unwrap(), [1, 2, 3]);
    assert!(namespace.attachment("a", "nvram").await.unwrap().is_empty());
    assert_eq!(namespace.open_disk("a", "empty").await.unwrap().size(), 0);
    assert!(matches!(namespace.open_disk("a", "data").await, Err(Error::NotFound(_))));
}

#[tokio::test]
async fn repeating_an_id_returns_the_first_backup() {
    let (_, namespace) = empty().await;
    let first = back_up(&namespace, "a", &disk(&[1])).await;
    let again = namespace.backup(request("a", &disk(&[2])), &Transfer::default()).await.unwrap();
    assert_eq!((again.manifest, again.created), (first, false));
    let other = submit(&namespace, BackupRequest::new("a", "vm-2", "db")).await;
    assert!(matches!(other, Err(Error::Invalid(_))));
    assert!(matches!(namespace.delete("../created").await, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn an_unusable_parent_is_refused() {
    let (storage, namespace) = empty().await;
    let data = disk(&[1, 2]);
    back_up(&namespace, "a", &data).await;
    let outside = submit(&namespace, incremental("b", &data, "a", &[(0, u64::MAX)])).await;
    assert!(matches!(outside, Err(Error::Invalid(_))));
    let foreign = BackupRequest { source_id: "vm-2".into(), ..incremental("b", &data, "a", &[]) };
    let shrunk = incremental("b", &data[..CHUNK], "a", &[]);
    for input in [foreign, shrunk, incremental("b", &data, "absent", &[])] {
        assert!(matches!(submit(&namespace, input).await, Err(Error::ParentUnusable { .. })));
    }
    let pack = storage.paths("/packs/").remove(0);
    let object = storage.objects().remove(&pack).unwrap();
    let missing = submit(&namespace, incremental("b", &data, "a", &[])).await;
    assert!(matches!(missing, Err(Error::ParentUnusable { .. })));
    storage
        .objects()
        .insert(namespace.path("marks", pack.rsplit('/').next().unwrap()), object.clone());
    storage.objects().insert(pack, object);
    let marked = submit(&namespace, incremental("b", &data, "a", &[])).await;
    assert!(matches!(marked, Err(Error::ParentUnusable { .. })));
}

#[tokio::test]
async fn a_sparse_file_is_restored_sparse() {
    let directory = tempfile::tempdir().unwrap();
    let (source, target) = (directory.path().join("in"), directory.path().join("out"));
    let data = disk(&[1, 2, 3]);
    let file = std::fs::File::create(&source).unwrap();
    file.write_all_at(&data, (40 << 20) + 17).unwrap();
    let location = Location::Directory(directory.path().join("new/repository"));
    let repository = Repository::create(&location).await.unwrap();
    let namespace = repository.create_namespace(&key()).await.unwrap();
    let mut input = BackupRequest::new("a", "vm-1", "web");
    input.disks.push(DiskInput::full("root", Arc::new(FileSource::open(&source).await.unwrap())));
    assert!(submit(&namespace, input).await.unwrap().statistics.read_bytes < 4 << 20);

    let reader = namespace.open_disk("a", "root").await.unwrap();
    reader.restore_file(&target, &Transfer::default()).await.unwrap();
    assert!(std::fs::read(&target).unwrap().eq(&std::fs::read(&source).unwrap()));
    assert!(std::fs::metadata(&target).unwrap().blocks() * 512 < 4 << 20);
    assert!(reader.restore_file(directory.path(), &Transfer::default()).await.is_err());
}

#[tokio::test]
async fn random_and_sequential_reads_match() {
    let (_, namespace) = empty().await;
    let data = [disk(&[1, 0, 2, 3, 0, 0, 0, 0, 0, 4, 1]), vec![5; 77]].concat();
    back_up(&namespace, "a", &data).await;
    let reader = namespace.open_disk("a", "root").await.unwrap();
    let mut random = Random::new(1);
    let mut offset = 0;
    for _ in 0..200 {
        if offset == data.len() || random.below(3) == 0 {
            offset = random.below(data.len());
        }
        let length = random.below(5 * CHUNK).min(data.len() - offset);
        let read = reader.read_at(offset as u64, length).await.unwrap();
        assert_eq!(reader.read_uncached(offset as u64, length).await.unwrap().concat(), read);
        assert!(read.eq(&data[offset..offset + length]), "{length} bytes at {offset}");
        offset += length;
    }
    assert!(matches!(reader.read_at(reader.size(), 1).await, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn the_bandwidth_limit_slows_a_backup() {
    let (_, namespace) = empty().await;
    let bandwidth_limit = NonZeroU64::new(10 * CHUNK_SIZE);
    let transfer = Transfer { bandwidth_limit, ..Transfer::default() };
    let started = Instant::now();
    namespace.backup(request("a", &disk(&[1, 2, 3, 4])), &transfer).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(300));
    assert_eq!(transfer.progress.total(), 4 * CHUNK_SIZE);
    assert_eq!(transfer.progress.done(), 4 * CHUNK_SIZE);
}

/// The agent runs these on a multi-threaded runtime, which needs futures that are `Send`.
#[tokio::test]
async fn every_operation_can_be_spawned() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("out");
    let task = tokio::spawn(async move {
        let ((_, namespace), (_, replica)) = (empty().await, empty().await);
        let transfer = Transfer::default();
        back_up(&namespace, "a", &disk(&[1])).await;
        prune_twice(&namespace, false).await;
        namespace.sync_to(&replica, None, &transfer).await?;
        replica.open_disk("a", "root").await?.restore_file(&path, &transfer).await?;
        assert_clean(&replica).await;
        replica.verify("a", &transfer).await
    });
    assert!(task.await.unwrap().unwrap().is_clean());
}
