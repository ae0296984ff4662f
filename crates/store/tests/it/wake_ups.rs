//! A waiting watch is woken by its own changes, and rarely by others.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use novacron_store::{MemStore, Put, Selection, Store, Txn};

#[derive(Default)]
struct WakeCount(AtomicUsize);

impl Wake for WakeCount {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn put(key: &str, node: &str) -> Txn {
    let value = serde_json::value::to_raw_value(node).expect("is JSON");
    let index = [("node".to_owned(), node.to_owned())].into_iter().collect();
    Txn { puts: vec![Put { key: key.into(), value, index }], ..Txn::new() }
}

#[tokio::test]
async fn a_waiting_watch_sleeps_through_other_changes_without_falling_behind() {
    let (name, value) = ("node".to_owned(), "n1".to_owned());
    let by_node = Selection::Index { prefix: String::new(), name, value };
    for selection in [Selection::Prefix("pool/".to_owned()), by_node] {
        let store = MemStore::new();
        let mut watch = store.watch(selection, store.snapshot().revision());
        let counter = Arc::new(WakeCount::default());
        let waker = Waker::from(counter.clone());
        let mut next = pin!(tokio::task::unconstrained(watch.next()));
        let mut poll = || next.as_mut().poll(&mut Context::from_waker(&waker));
        let count = || counter.0.load(Ordering::Relaxed);
        assert!(poll().is_pending());

        // More transactions than the history keeps.
        for number in 0..5000 {
            let before = count();
            store.commit(put(&format!("vm/{}", number % 7), "n2")).await.unwrap();
            assert!(count() == before || poll().is_pending());
        }
        let unrelated = count();
        assert!(unrelated < 20, "{unrelated} wake-ups");

        store.commit(put("pool/a", "n1")).await.unwrap();
        assert_eq!(count(), unrelated + 1);
        assert!(matches!(poll(), Poll::Ready(Some(Ok(changes))) if changes.len() == 1));
    }
}
