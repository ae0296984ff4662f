//! Storage that counts its requests.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use novacron_backup::Result;
use novacron_backup::storage::{Object, Storage};

/// S3 lists this many objects per request.
const PAGE_OBJECTS: usize = 1000;

pub static REQUESTS: AtomicU64 = AtomicU64::new(0);

fn count(requests: usize) {
    REQUESTS.fetch_add(requests as u64, Ordering::Relaxed);
}

pub struct CountedStorage(pub Arc<dyn Storage>);

#[async_trait]
impl Storage for CountedStorage {
    fn describe(&self) -> String {
        self.0.describe()
    }

    async fn put(&self, path: &str, data: Bytes) -> Result<()> {
        count(1);
        self.0.put(path, data).await
    }

    async fn put_new(&self, path: &str, data: Bytes) -> Result<bool> {
        count(1);
        self.0.put_new(path, data).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        count(1);
        self.0.get(path, range).await
    }

    async fn list(&self, directory: &str) -> Result<Vec<Object>> {
        let objects = self.0.list(directory).await?;
        count(1 + objects.len() / PAGE_OBJECTS);
        Ok(objects)
    }

    async fn delete(&self, path: &str) -> Result<()> {
        count(1);
        self.0.delete(path).await
    }
}
