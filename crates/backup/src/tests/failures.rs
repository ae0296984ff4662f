//! A failure at every storage operation of backup, prune and sync.

use super::fixtures::{
    Fault, assert_clean, back_up, disk, empty, holds, incremental, no_grace, open, prune_twice,
    submit,
};
use crate::{CHUNK_SIZE, Error, Transfer};

const FAULTS: [Fault; 3] = [Fault::Error, Fault::LostResponse, Fault::Crash];

fn assert_injected(error: Option<&Error>) {
    assert!(matches!(error, None | Some(Error::Unreachable(_))), "{error:?}");
}

#[tokio::test]
async fn a_failed_backup_is_absent_or_complete() {
    let (base, namespace) = empty().await;
    let (old, new) = (disk(&[1, 2]), disk(&[1, 3, 4, 5, 6]));
    back_up(&namespace, "old", &old).await;
    let input = incremental("new", &new, "old", &[(CHUNK_SIZE, 2 * CHUNK_SIZE)]);
    for fault in FAULTS {
        for step in 0..1000 {
            let storage = base.fork();
            let (faulty, healthy) = (open(&storage).await, open(&storage.client()).await);
            storage.inject(fault, step);
            let result = submit(&faulty, input.clone()).await;
            if !storage.fault_was_reached() {
                assert!(result.is_ok() && step > 10);
                break;
            }
            prune_twice(&healthy, true).await;
            assert_clean(&healthy).await;
            assert!(result.is_err() || healthy.manifest("new").await.is_ok());
            assert_injected(result.err().as_ref());
            submit(&healthy, input.clone()).await.unwrap();
            assert!(holds(&healthy, "old", &old).await.unwrap(), "{fault:?} at {step}");
            assert!(holds(&healthy, "new", &new).await.unwrap(), "{fault:?} at {step}");
        }
    }
}

#[tokio::test]
async fn a_failed_prune_loses_nothing_and_the_next_one_finishes() {
    let (base, namespace) = empty().await;
    let kept = disk(&[1, 7]);
    back_up(&namespace, "deleted", &disk(&[1, 2, 3, 4])).await;
    back_up(&namespace, "kept", &kept).await;
    namespace.delete("deleted").await.unwrap();
    for fault in FAULTS {
        for step in 0..1000 {
            let storage = base.fork();
            let (faulty, healthy) = (open(&storage).await, open(&storage.client()).await);
            storage.inject(fault, step);
            assert_injected(faulty.prune(&no_grace()).await.err().as_ref());
            assert_injected(faulty.prune(&no_grace()).await.err().as_ref());
            if !storage.fault_was_reached() {
                assert!(step > 30);
                break;
            }
            assert!(holds(&healthy, "kept", &kept).await.unwrap(), "{fault:?} at {step}");
            prune_twice(&healthy, true).await;
            assert_clean(&healthy).await;
            assert!(healthy.usage().await.unwrap() < 3 * CHUNK_SIZE, "{fault:?} at {step}");
            assert!(storage.paths("/marks/").is_empty());
        }
    }
}

#[tokio::test]
async fn a_failed_sync_leaves_only_complete_backups() {
    let (base, namespace) = empty().await;
    let (first, second) = (disk(&[1, 2]), disk(&[1, 3]));
    back_up(&namespace, "a", &first).await;
    back_up(&namespace, "b", &second).await;
    let transfer = Transfer::default();
    for (fault, in_source) in FAULTS.into_iter().flat_map(|fault| [(fault, true), (fault, false)]) {
        for step in 0..1000 {
            let (source_storage, (target_storage, target)) = (base.fork(), empty().await);
            let (source, healthy) =
                (open(&source_storage).await, open(&target_storage.client()).await);
            let faulty = if in_source { source_storage } else { target_storage };
            faulty.inject(fault, step);
            assert_injected(source.sync_to(&target, None, &transfer).await.err().as_ref());
            if !faulty.fault_was_reached() {
                assert!(step > 10);
                break;
            }
            assert_clean(&healthy).await;
            // This adds a pack to the index if the failure came between the two writes.
            crate::index::segment::rebuild(&healthy, &[].into()).await.unwrap();
            namespace.sync_to(&healthy, None, &transfer).await.unwrap();
            assert!(holds(&healthy, "a", &first).await.unwrap(), "{fault:?} at {step}");
            assert!(holds(&healthy, "b", &second).await.unwrap(), "{fault:?} at {step}");
            assert!(healthy.usage().await.unwrap() < 4 * CHUNK_SIZE, "a chunk was copied twice");
        }
    }
}

#[tokio::test]
async fn an_interrupted_prune_does_not_repack_its_finished_steps_again() {
    let (base, namespace) = empty().await;
    back_up(&namespace, "deleted", &disk(&(1..=90).collect::<Vec<_>>())).await;
    back_up(&namespace, "kept", &disk(&(1..=90).step_by(3).collect::<Vec<_>>())).await;
    namespace.delete("deleted").await.unwrap();
    let whole = open(&base.fork()).await.prune(&no_grace()).await.unwrap().repacked_bytes;

    // Dropping the future is what a restart of the daemon does.
    let options = no_grace();
    let first_step = async {
        while base.paths("/marks/").len() < 10 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = namespace.prune(&options) => panic!("the prune was not interrupted"),
        () = first_step => {}
    }

    let rest = namespace.prune(&options).await.unwrap().repacked_bytes;
    assert!((1..whole * 3 / 4).contains(&rest), "{rest} of {whole}");
}
