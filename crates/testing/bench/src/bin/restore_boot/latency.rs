//! Storage that is as far away as an object store.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use novacron_backup::Result;
use novacron_backup::storage::{Object, Storage};
use tokio::time::sleep;

const LATENCY: Duration = Duration::from_millis(20);

/// Delays each request. Neither the bandwidth nor the number of concurrent requests is limited.
pub struct DelayedStorage(pub Arc<dyn Storage>);

#[async_trait]
impl Storage for DelayedStorage {
    fn describe(&self) -> String {
        self.0.describe()
    }

    async fn put(&self, path: &str, data: Bytes) -> Result<()> {
        sleep(LATENCY).await;
        self.0.put(path, data).await
    }

    async fn put_new(&self, path: &str, data: Bytes) -> Result<bool> {
        sleep(LATENCY).await;
        self.0.put_new(path, data).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        sleep(LATENCY).await;
        self.0.get(path, range).await
    }

    async fn list(&self, directory: &str) -> Result<Vec<Object>> {
        sleep(LATENCY).await;
        self.0.list(directory).await
    }

    async fn delete(&self, path: &str) -> Result<()> {
        sleep(LATENCY).await;
        self.0.delete(path).await
    }
}
