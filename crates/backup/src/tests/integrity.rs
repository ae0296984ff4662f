//! The identity of a repository, incomplete listings, pins, repair and the salvage of damaged data.

use std::collections::BTreeSet;

use super::fixtures::{back_up, disk, empty, holds, key, no_grace, prune_twice};
use crate::{BlockSource, CHUNK_SIZE, Error, Location, PruneOptions, Repository, Transfer};

fn ids(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn prune_does_not_believe_an_incomplete_listing() {
    let (storage, namespace) = empty().await;
    back_up(&namespace, "one", &disk(&[1, 2])).await;
    back_up(&namespace, "two", &disk(&[3, 4])).await;
    let packs = storage.paths("/packs/");
    storage.objects().retain(|path, _| !path.ends_with("/backups/one"));
    let options = PruneOptions { expected: ids(&["one", "two"]), ..no_grace() };
    let unlisted = namespace.prune(&options).await;
    assert!(matches!(unlisted, Err(Error::Unlisted(ids)) if ids == ["one"]));

    storage.objects().retain(|path, _| !path.contains("/backups/"));
    assert!(matches!(namespace.prune(&no_grace()).await, Err(Error::EmptyListing)));
    assert_eq!((storage.paths("/packs/"), storage.paths("/marks/")), (packs, Vec::new()));

    namespace.prune(&PruneOptions { allow_empty: true, ..no_grace() }).await.unwrap();
    prune_twice(&namespace, true).await;
    assert_eq!(storage.paths("/packs/"), [""; 0]);
}

#[tokio::test]
async fn nothing_is_written_to_other_storage_that_takes_the_place_of_an_open_repository() {
    let dir = tempfile::tempdir().unwrap();
    let (path, other) = (dir.path().join("vault"), dir.path().join("other"));
    let mut namespaces = Vec::new();
    for path in [&path, &other] {
        let repository = Repository::create(&Location::Directory(path.clone())).await.unwrap();
        let id = repository.id().map(str::to_owned);
        let repository = repository.expect_id(id.as_deref()).unwrap();
        let namespace = repository.create_namespace(&key()).await.unwrap();
        back_up(&namespace, "one", &disk(&[1])).await;
        namespaces.push((id, namespace));
    }
    std::fs::rename(&path, dir.path().join("unmounted")).unwrap();
    std::fs::rename(&other, &path).unwrap();
    let (id, stale) = &namespaces[0];
    assert!(stale.delete("one").await.is_err());
    assert!(stale.prune(&no_grace()).await.is_err());

    let opened = Repository::open(&Location::Directory(path)).await.unwrap();
    assert!(holds(&opened.namespace(&key()).await.unwrap(), "one", &disk(&[1])).await.unwrap());
    assert!(opened.expect_id(id.as_deref()).is_err());
}

#[tokio::test]
async fn a_pin_prevents_deletion_and_is_copied_by_a_sync() {
    let ((_, namespace), (_, replica)) = (empty().await, empty().await);
    back_up(&namespace, "one", &disk(&[1])).await;
    namespace.set_pinned("one", true).await.unwrap();
    namespace.sync_to(&replica, None, &Transfer::default()).await.unwrap();
    for copy in [&namespace, &replica] {
        assert!(matches!(copy.delete("one").await, Err(Error::Pinned(_))));
        copy.set_pinned("one", false).await.unwrap();
        copy.delete("one").await.unwrap();
    }
}

#[tokio::test]
async fn two_copies_with_damage_in_different_places_repair_each_other() {
    let ((storage, namespace), (other_storage, replica)) = (empty().await, empty().await);
    let (data, transfer) = (disk(&[1, 2, 3]), Transfer::default());
    back_up(&namespace, "one", &data).await;
    namespace.sync_to(&replica, None, &transfer).await.unwrap();
    for (storage, bit) in [(&storage, 800), (&other_storage, 800 + 16 * CHUNK_SIZE as usize)] {
        storage.flip_bit(&storage.paths("/packs/")[0], bit);
    }
    for (damaged, source) in [(&namespace, &replica), (&replica, &namespace)] {
        assert!(holds(damaged, "one", &data).await.is_err());
        let report = damaged.repair_from(source, &ids(&["one"]), &transfer).await.unwrap();
        assert_eq!(report.intact, ["one"]);
        assert!(holds(damaged, "one", &data).await.unwrap());
    }
}

#[tokio::test]
async fn a_prune_keeps_an_unreadable_pack_that_may_replace_a_damaged_one() {
    let (storage, namespace) = empty().await;
    let (_, replica) = empty().await;
    let data = disk(&[1, 2, 3]);
    back_up(&namespace, "one", &data).await;
    namespace.sync_to(&replica, None, &Transfer::default()).await.unwrap();

    let damaged = storage.paths("/packs/").remove(0);
    storage.flip_bit(&damaged, 800);
    namespace.repair_from(&replica, &ids(&["one"]), &Transfer::default()).await.unwrap();

    // The tables of the new packs cannot be read for a while.
    let mut repaired = storage.paths("/packs/");
    repaired.retain(|path| *path != damaged);
    let flip_tables = || {
        for path in &repaired {
            let length = storage.objects()[path].0.len();
            storage.flip_bit(path, 8 * (length - 20));
        }
    };
    flip_tables();
    prune_twice(&namespace, false).await;

    flip_tables();
    assert!(holds(&namespace, "one", &data).await.unwrap());
}

#[tokio::test]
async fn a_damaged_chunk_reads_as_zeros_only_on_request() {
    let (storage, namespace) = empty().await;
    let mut data = disk(&[1, 2, 3]);
    back_up(&namespace, "one", &data).await;
    storage.flip_bit(&storage.paths("/packs/")[0], 12 * CHUNK_SIZE as usize);
    assert!(holds(&namespace, "one", &data).await.is_err());
    let lost = namespace.open_disk("one", "root").await.unwrap().find_damage().await.unwrap();
    let [range] = &lost[..] else { panic!("{lost:?}") };
    assert_eq!(range.end - range.start, CHUNK_SIZE);
    data[range.start as usize..range.end as usize].fill(0);
    let reader = namespace.open_disk_without("one", "root", &lost).await.unwrap();
    assert!(reader.read_at(0, data.len()).await.unwrap() == data);
}
