//! The API's interface to the retained history of the store's streams.

pub(crate) mod endpoints;

use std::sync::Arc;

use async_trait::async_trait;
use novacron_model::Result;
use novacron_model::monitoring::chain::{ChainEntry, Head, Verification, Verifier};
use novacron_model::monitoring::history::{EntryAttributes, Filter, Stream};
use novacron_store::Store;

use crate::state::Api;

/// Batch size for reading a whole history.
pub const BATCH: usize = 1000;

#[async_trait]
pub trait History: Send + Sync + 'static {
    /// Matching entries before a sequence number, newest first. Includes everything committed
    /// before the call.
    async fn newest(
        &self,
        stream: Stream,
        filter: &Filter,
        before: u64,
        limit: usize,
    ) -> Result<Vec<ChainEntry>>;

    /// Entries after a sequence number, oldest first.
    async fn after(&self, stream: Stream, sequence: u64, limit: usize) -> Result<Vec<ChainEntry>>;

    /// Verifies the retained hash chain, which must contain the `expected` checkpoints.
    async fn verify(&self, stream: Stream, expected: Vec<Head>) -> Result<Verification>;
}

/// A history limited to the entries that the store itself retains.
pub struct Streams(pub Arc<dyn Store>);

#[async_trait]
impl History for Streams {
    async fn newest(
        &self,
        stream: Stream,
        filter: &Filter,
        before: u64,
        limit: usize,
    ) -> Result<Vec<ChainEntry>> {
        let state = self.0.snapshot();
        let matches = |chained: &ChainEntry| {
            chained.sequence < before
                && filter.matches(&EntryAttributes::of(stream, chained.entry.get()))
        };

        let mut entries: Vec<ChainEntry> =
            state.chain_entries(stream.name(), 0).filter(matches).collect();
        entries.reverse();
        entries.truncate(limit);
        Ok(entries)
    }

    async fn after(&self, stream: Stream, sequence: u64, limit: usize) -> Result<Vec<ChainEntry>> {
        Ok(self.0.snapshot().chain_entries(stream.name(), sequence).take(limit).collect())
    }

    async fn verify(&self, stream: Stream, expected: Vec<Head>) -> Result<Verification> {
        let mut verifier = Verifier::expecting(expected);
        self.0
            .snapshot()
            .chain_entries(stream.name(), 0)
            .for_each(|chained| verifier.check_entry(&chained));
        Ok(verifier.end())
    }
}

/// Verifies a stream's retained history against the `expected` checkpoint and against the newest
/// hash in the cluster state, which does not depend on this node's disk.
pub async fn verify(api: &Api, stream: Stream, expected: Option<Head>) -> Result<Verification> {
    let state = api.store.snapshot();
    let newest = state.stream(stream.name(), 0).next_back();
    let newest = newest.map(|entry| Head { sequence: entry.sequence, hash: entry.hash });
    api.history.verify(stream, expected.into_iter().chain(newest).collect()).await
}
