//! The contract test suite for every [`Store`]: one function per property, and a macro that
//! generates a test for each.
//!
//! ```ignore
//! novacron_store::contract_tests!(make_my_store);   // async fn make_my_store() -> impl Fixture
//! ```

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::{Revision, Snapshot, Store};

mod counters;
mod records;
mod streams;
mod watches;
mod writers;

pub use counters::*;
pub use records::*;
pub use streams::*;
pub use watches::*;
pub use writers::*;

/// A store under test, with the resources it needs.
pub trait Fixture: Send + Sync + 'static {
    fn store(&self) -> Arc<dyn Store>;
    /// Shuts the store down.
    fn close(&self) -> BoxFuture<'_, ()>;
}

impl Fixture for Arc<crate::MemStore> {
    fn store(&self) -> Arc<dyn Store> {
        self.clone()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        crate::MemStore::close(self);
        Box::pin(async {})
    }
}

/// Generates a test for every property, or only for the named ones. `$make` is an async function
/// that returns a [`Fixture`].
#[macro_export]
macro_rules! contract_tests {
    ($make:path) => {
        $crate::contract_tests! { $make;
            a_put_is_read_back_with_its_revision
            a_delete_removes_the_record_and_its_index_rows
            preconditions_are_all_or_nothing
            a_precondition_that_fails_is_named_by_its_position
            every_commit_has_its_own_rising_revision
            a_refused_transaction_leaves_no_trace
            snapshots_do_not_change
            a_scan_is_in_key_order_and_can_start_anywhere
            object_records_include_all_sections
            index_rows_follow_the_record
            index_pages_continue_after_an_object_key
            index_preconditions_enforce_uniqueness
            counter_limits_are_enforced
            a_counter_above_its_limit_can_decrease
            one_txn_may_touch_a_counter_twice
            a_stream_numbers_and_chains_its_entries
            a_stream_drops_entries_beyond_its_limit
            a_stream_can_be_read_from_a_number
            a_watch_sees_every_change_in_order
            a_watch_from_an_old_revision_replays_changes
            a_watch_of_a_prefix_sees_nothing_else
            a_watch_of_an_index_sees_objects_enter_and_leave
            a_watch_of_a_stream_sees_its_entries
            a_watch_behind_the_history_gets_compacted
            a_watch_survives_a_thousand_writers_of_one_object
            a_watch_ends_when_the_store_closes
            deleting_a_missing_key_notifies_no_watch
            concurrent_writes_are_all_applied
            concurrent_writers_never_exceed_a_limit
            compare_and_set_lets_one_writer_win
        }
    };
    ($make:path; $($name:ident)*) => {
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                let fixture = $make().await;
                $crate::contract::$name(&fixture).await;
                $crate::contract::Fixture::close(&fixture).await;
            }
        )*
    };
}

/// Commits the transaction; panics if it is rejected.
async fn commit(store: &dyn Store, txn: crate::Txn) -> Revision {
    store.commit(txn).await.expect("commits")
}

/// A put of `{"n": value}` under `key` with index rows.
fn put(key: &str, value: u64, rows: &[(&str, &str)]) -> crate::Txn {
    let value = serde_json::value::to_raw_value(&serde_json::json!({ "n": value }));
    let index = rows.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let put =
        crate::Put { key: key.into(), value: value.expect("serialises"), index: index.collect() };
    crate::Txn { puts: vec![put], ..crate::Txn::new() }
}

/// Reads the value that [`put`] wrote.
fn value_of(state: &Snapshot, key: &str) -> Option<u64> {
    let record = state.get(key)?;
    let value: serde_json::Value = serde_json::from_str(record.value.get()).expect("is JSON");
    value["n"].as_u64()
}
