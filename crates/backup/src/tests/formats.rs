//! Repositories of format 1: their upgrade, and syncs and repairs between the formats.

use super::fixtures::{
    assert_clean, back_up, disk, empty, empty_as, holds, incremental, no_grace, open, prune_twice,
    request, submit,
};
use crate::{Format, Repository, Transfer};

#[tokio::test]
async fn an_upgrade_keeps_all_backups_and_uploads_no_chunk_again() {
    let (storage, old) = empty_as(Format::V1).await;
    let data = disk(&[1, 2, 3, 4, 5, 0, 6, 7, 8]);
    back_up(&old, "old", &data).await;

    Repository::open_on(storage.clone()).await.unwrap().upgrade(Format::V2).await.unwrap();
    let namespace = open(&storage).await;
    let next = submit(&namespace, incremental("next", &data, "old", &[])).await.unwrap();
    assert_eq!((next.statistics.read_bytes, next.disks[0].nodes), (0, Some(3)));
    assert_eq!(back_up(&namespace, "before-index", &data).await.statistics.new_bytes, 0);

    namespace.prune(&no_grace()).await.unwrap();
    storage.take_reads("");
    namespace.open_disk("old", "root").await.unwrap();
    assert_eq!(storage.take_reads("/packs"), 0);
    assert_eq!(back_up(&namespace, "with-index", &data).await.statistics.new_bytes, 0);

    for id in ["old", "next", "before-index", "with-index"] {
        assert!(holds(&namespace, id, &data).await.unwrap());
        namespace.delete(id).await.unwrap();
        prune_twice(&namespace, false).await;
    }
    assert_eq!(namespace.usage().await.unwrap(), 0);
}

#[tokio::test]
async fn a_backup_that_began_before_the_upgrade_is_readable() {
    let (storage, old) = empty_as(Format::V1).await;
    Repository::open_on(storage.clone()).await.unwrap().upgrade(Format::V2).await.unwrap();
    let namespace = open(&storage).await;
    namespace.prune(&no_grace()).await.unwrap();

    back_up(&old, "late", &disk(&[1])).await;
    assert!(holds(&namespace, "late", &disk(&[1])).await.unwrap());
}

#[tokio::test]
async fn a_replica_of_format_1_gets_nothing_of_format_2() {
    let (_, namespace) = empty().await;
    let (storage, replica) = empty_as(Format::V1).await;
    let data = disk(&[1, 2, 3, 4, 5]);
    let mut input = request("a", &data);
    input.attachments.insert("tpm".into(), vec![7]);
    submit(&namespace, input).await.unwrap();

    namespace.sync_to(&replica, None, &Transfer::default()).await.unwrap();
    prune_twice(&replica, false).await;

    assert!(holds(&replica, "a", &data).await.unwrap());
    assert_eq!(replica.attachment("a", "tpm").await.unwrap(), [7]);
    assert_eq!(replica.manifest("a").await.unwrap().disks[0].nodes, None);
    assert!(storage.objects().keys().all(|path| !path.contains("/index/")));
    assert!(storage.paths("/packs/").iter().all(|path| path.split('/').count() == 4));
}

#[tokio::test]
async fn lost_map_nodes_are_repaired_from_a_replica_of_either_format() {
    for format in [Format::V1, Format::V2] {
        let (storage, namespace) = empty().await;
        let (_, replica) = empty_as(format).await;
        let data = disk(&[1, 2, 3, 4, 5]);
        back_up(&namespace, "a", &data).await;
        namespace.sync_to(&replica, None, &Transfer::default()).await.unwrap();

        storage.objects().retain(|path, _| !path.contains("/packs/"));
        let report =
            namespace.repair_from(&replica, &["a".into()].into(), &Transfer::default()).await;

        assert_eq!(report.unwrap().intact, ["a"]);
        assert!(holds(&namespace, "a", &data).await.unwrap());
        assert_clean(&namespace).await;
    }
}
