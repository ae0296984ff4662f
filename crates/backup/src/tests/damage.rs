//! Flipped bits and lost objects.

use std::collections::BTreeSet;

use super::fixtures::{
    Random, assert_clean, back_up, disk, empty, holds, incremental, no_grace, open, prune_twice,
    request, submit,
};
use crate::{Error, Transfer};

#[tokio::test]
async fn a_flip_in_any_byte_is_found_and_names_the_affected_backups() {
    let (storage, namespace) = empty().await;
    let mut first = request("a", &[1; 20]);
    first.attachments.insert("tpm".into(), vec![1, 2, 3]);
    submit(&namespace, first).await.unwrap();
    let shared_pack = storage.paths("/packs/").remove(0);
    back_up(&namespace, "b", &[1; 20]).await;
    back_up(&namespace, "c", &[2; 20]).await;
    let mut random = Random::new(0);
    for path in
        storage.paths("").into_iter().filter(|path| path != "id" && !path.contains("/index/"))
    {
        let affected = match path.split_once("/backups/") {
            Some((_, id)) => vec![id],
            None if path == shared_pack => vec!["a", "b"],
            None => vec!["c"],
        };
        let length = storage.objects()[&path].0.len();
        for byte in 0..length {
            let copy = storage.fork();
            let namespace = open(&copy).await;
            copy.flip_bit(&path, byte * 8 + random.below(8));
            let result = namespace.scrub(&Transfer::default()).await;
            if path == "config" {
                assert!(matches!(result, Err(Error::Damaged(_) | Error::NotRepository(_))));
                continue;
            }
            let report = result.unwrap();
            assert_eq!(report.damaged_objects.len(), 1, "{path} at {byte}");
            assert!(path.ends_with(report.damaged_objects.first().unwrap().as_str()));
            assert_eq!(report.affected_backups.into_iter().collect::<Vec<_>>(), affected);
        }
    }
}

#[tokio::test]
async fn a_later_backup_replaces_a_damaged_chunk() {
    let (storage, namespace) = empty().await;
    let data = disk(&[1, 2, 3]);
    back_up(&namespace, "a", &data).await;
    back_up(&namespace, "shares-it", &disk(&[1])).await;
    back_up(&namespace, "same-pack", &disk(&[2])).await;
    storage.flip_bit(&storage.paths("/packs/")[0], 8000);
    let report = namespace.verify("a", &Transfer::default()).await.unwrap();
    assert_eq!(report.affected_backups, BTreeSet::from(["a".into(), "shares-it".into()]));
    assert!(matches!(holds(&namespace, "a", &data).await, Err(Error::Damaged(_))));

    let refused = submit(&namespace, incremental("b", &data, "a", &[])).await;
    assert!(matches!(refused, Err(Error::ParentUnusable { .. })));
    assert_eq!(prune_twice(&namespace, false).await.deleted_packs, 0);
    back_up(&namespace, "b", &data).await;
    assert!(holds(&namespace, "a", &data).await.unwrap());
    assert_eq!(prune_twice(&namespace, false).await.deleted_packs, 1);
    assert_clean(&namespace).await;
}

#[tokio::test]
async fn a_lost_pack_names_its_backups_and_is_not_synced() {
    let ((storage, namespace), (_, replica)) = (empty().await, empty().await);
    back_up(&namespace, "a", &disk(&[1])).await;
    let pack = storage.paths("/packs/").remove(0);
    back_up(&namespace, "b", &disk(&[2])).await;
    storage.objects().remove(&pack);
    let report = namespace.scrub(&Transfer::default()).await.unwrap();
    assert_eq!(report.affected_backups, BTreeSet::from(["a".into()]));
    let synced = namespace.sync_to(&replica, None, &Transfer::default()).await.unwrap();
    assert_eq!(synced.copied, ["b"]);
    assert_eq!(synced.damaged, ["a"]);
    assert_clean(&replica).await;
}

#[tokio::test]
async fn a_damaged_manifest_is_listed_and_stops_prune() {
    let (storage, namespace) = empty().await;
    back_up(&namespace, "a", &disk(&[1])).await;
    storage.flip_bit(&storage.paths("/backups/")[0], 400);
    assert_eq!(namespace.list().await.unwrap().damaged, ["a"]);
    assert_eq!(namespace.prune(&no_grace()).await, Err(Error::DamagedManifest("a".into())));
    assert!(storage.paths("/marks/").is_empty());
    namespace.delete("a").await.unwrap();
    assert_eq!(prune_twice(&namespace, true).await.deleted_packs, 1);
}

#[tokio::test]
async fn prune_keeps_the_intact_copy_that_a_read_had_to_use() {
    let (storage, namespace) = empty().await;
    back_up(&namespace, "a", &disk(&[1])).await;
    let first = storage.pack("0");
    let hidden = storage.objects().remove(&first).unwrap();
    back_up(&namespace, "b", &disk(&[1])).await;
    storage.objects().insert(first, hidden);

    let preferred = crate::pack::list_packs(&namespace).await.unwrap().remove(0);
    storage.flip_bit(&namespace.path("packs", &preferred.name), 800);
    assert!(holds(&namespace, "a", &disk(&[1])).await.unwrap());

    prune_twice(&namespace, false).await;
    assert_clean(&namespace).await;
}
