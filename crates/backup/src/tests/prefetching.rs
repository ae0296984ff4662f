//! Prefetching for guests that read from a backup.

use super::fixtures::{CHUNK, Fault, back_up, empty};
use crate::{BlockSource, Namespace, PrefetchingReader};

const BLOCK: usize = 4 * CHUNK;
const BLOCKS: usize = 100;

/// Each block begins with its number plus one.
async fn back_up_blocks(namespace: &Namespace, id: &str) {
    let mut data = vec![0; BLOCKS * BLOCK];
    for block in 0..BLOCKS {
        data[block * BLOCK] = block as u8 + 1;
    }
    back_up(namespace, id, &data).await;
}

/// Reads the block at this position of a scattered boot.
async fn read(reader: &PrefetchingReader, position: usize) {
    let block = position * 37 % BLOCKS;
    assert_eq!(reader.read_at((block * BLOCK) as u64, 512).await.unwrap()[0], block as u8 + 1);
}

/// Returns the number of blocks that were fetched ahead of the first `reads`.
async fn boot(reader: &PrefetchingReader, reads: usize) -> usize {
    for position in 0..reads {
        read(reader, position).await;
    }
    while reader.activity().0 > 0 {
        tokio::task::yield_now().await;
    }
    reader.activity().1 - reads
}

#[tokio::test]
async fn a_boot_is_prefetched_from_the_profile_of_an_earlier_backup() {
    let (storage, namespace) = empty().await;
    back_up_blocks(&namespace, "monday").await;
    back_up_blocks(&namespace, "tuesday").await;
    let first = namespace.open_disk_for_guest("monday", "root", &[]).await.unwrap();
    assert_eq!(boot(&first, 60).await, 0);
    first.save_profile().await.unwrap();
    let second = namespace.open_disk_for_guest("tuesday", "root", &[]).await.unwrap();
    assert_eq!(boot(&second, 20).await, 8);

    storage.flip_bit(&storage.paths("/profiles/")[0], 300);
    let third = namespace.open_disk_for_guest("tuesday", "root", &[]).await.unwrap();
    assert_eq!(boot(&third, 20).await, 0, "a damaged profile is ignored");
}

#[tokio::test]
async fn no_prefetch_starts_while_a_demand_read_waits() {
    let (storage, namespace) = empty().await;
    back_up_blocks(&namespace, "monday").await;
    let first = namespace.open_disk_for_guest("monday", "root", &[]).await.unwrap();
    boot(&first, 60).await;
    first.save_profile().await.unwrap();
    let reader = namespace.open_disk_for_guest("monday", "root", &[]).await.unwrap();
    boot(&reader, 20).await;
    let before = reader.activity().1;

    storage.inject(Fault::Pause, 0);
    let meanwhile = async {
        storage.paused.notified().await;
        read(&reader, 20).await;
        assert_eq!(reader.activity(), (0, before + 1));
        storage.resume.notify_one();
    };
    tokio::join!(read(&reader, 90), meanwhile);
    assert!(reader.activity().1 > before + 1, "the queued prefetch starts afterwards");
}
