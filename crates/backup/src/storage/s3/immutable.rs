//! A repository in a bucket with Object Lock.
//!
//! A lock protects a version, but anyone with the credentials can hide it under a newer one or a
//! delete marker. Backups, packs and the repository's identity are written only once, so their
//! oldest version is the true one. This storage always reads that, and such an attack has no effect.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::S3Location;
use super::versions::{Retention, Version, VersionedBucket};
use crate::error::optional;
use crate::repository::{
    CONFIG, DAMAGED, INDEX, MARKS, MISSING_CHUNKS, SESSIONS, is_written_once, namespace_directory,
};
use crate::storage::{Object, ObjectLock, Storage};
use crate::{Error, Result};

/// The oldest version of an object.
#[derive(Clone)]
struct Original {
    version: String,
    /// It is known to be locked in compliance mode until then.
    locked_until: Option<SystemTime>,
}

pub(in crate::storage) struct ImmutableS3 {
    bucket: VersionedBucket,
    period: Duration,
    /// By path. A lock is extended on the very version that was read.
    originals: Mutex<HashMap<String, Original>>,
}

impl ImmutableS3 {
    pub fn new(location: &S3Location, period: Duration) -> Result<Self> {
        Ok(Self { bucket: VersionedBucket::new(location)?, period, originals: Mutex::default() })
    }

    fn originals(&self) -> MutexGuard<'_, HashMap<String, Original>> {
        self.originals.lock()
    }

    /// Caches the oldest version of an object. Its known lock is kept only for the same version.
    fn cache_original(&self, oldest: &Version) -> Original {
        let new = Original { version: oldest.id.clone(), locked_until: None };
        let mut originals = self.originals();
        let known = originals.entry(oldest.path.clone()).or_insert_with(|| new.clone());
        if known.version != new.version {
            *known = new;
        }
        known.clone()
    }

    /// Newest first.
    async fn versions(&self, path: &str) -> Result<Vec<Version>> {
        let mut versions = self.bucket.list(path).await?;
        versions.retain(|version| version.path == path);
        Ok(versions)
    }

    async fn original(&self, path: &str) -> Result<Original> {
        let known = self.originals().get(path).cloned();
        if let Some(known) = known {
            return Ok(known);
        }

        let versions = self.versions(path).await?;
        let oldest = versions.iter().rfind(|version| !version.is_delete_marker);
        let oldest = oldest.ok_or_else(|| Error::NotFound(path.to_owned()))?;
        Ok(self.cache_original(oldest))
    }

    async fn get_original(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let version = self.original(path).await?.version;
        let result = self.bucket.plain.get_version(path, range, Some(version)).await;
        if matches!(result, Err(Error::NotFound(_))) {
            self.originals().remove(path);
        }
        result
    }

    async fn exists(&self, path: &str) -> Result<bool> {
        self.originals().remove(path);
        Ok(optional(self.original(path).await)?.is_some())
    }

    /// Whether the oldest version has this content. False if another writer was first.
    async fn original_equals(&self, path: &str, data: &Bytes) -> Result<bool> {
        if data.is_empty() {
            return Ok(true);
        }

        // One more byte reveals a longer object.
        let stored = self.get(path, Some(0..data.len() as u64 + 1)).await?;
        Ok(stored == *data)
    }

    async fn delete_version(&self, version: &Version) -> Result<()> {
        let Err(error) = self.bucket.delete(&version.path, &version.id).await else {
            return Ok(());
        };

        // Servers report a lock in different ways, so ask whether there is one.
        if let Ok(Some(retention)) = self.bucket.retention(&version.path, &version.id).await
            && retention.until > SystemTime::now()
            && let Ok(until) = jiff::Timestamp::try_from(retention.until)
        {
            return Err(Error::Locked(version.path.clone(), until));
        }
        Err(error)
    }

    /// Deletes versions, oldest first, until a deletion fails. The latest version does not change.
    async fn discard_versions(&self, newest_first: &[Version]) {
        for version in newest_first.iter().rev() {
            if let Err(error) = self.bucket.delete(&version.path, &version.id).await {
                tracing::debug!(path = %version.path, %error, "cannot delete an old version");
                return;
            }
        }
    }
}

#[async_trait]
impl Storage for ImmutableS3 {
    fn describe(&self) -> String {
        self.bucket.plain.describe()
    }

    fn object_lock(&self) -> Option<&dyn ObjectLock> {
        Some(self)
    }

    /// A damaged object that was read before is replaced only if its lock has ended.
    async fn put(&self, path: &str, data: Bytes) -> Result<()> {
        let is_replaced = self.originals().remove(path).is_some();
        let older = if is_replaced { self.versions(path).await? } else { Vec::new() };

        // Reads return the oldest version, so the new one counts only once the others are gone.
        self.bucket.plain.put(path, data).await?;
        self.discard_versions(&older).await;
        Ok(())
    }

    async fn put_new(&self, path: &str, data: Bytes) -> Result<bool> {
        if !is_written_once(path) {
            return self.bucket.plain.put_new(path, data).await;
        }
        if self.exists(path).await? {
            return Ok(false);
        }

        self.bucket.plain.put(path, data.clone()).await?;
        self.original_equals(path, &data).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let result = if is_written_once(path) {
            self.get_original(path, range).await
        } else if namespace_directory(path) == Some(INDEX) {
            self.bucket.plain.get(path, range).await
        } else {
            return self.bucket.plain.get(path, range).await;
        };

        match result {
            // Anyone with the credentials can add and lock an object that the server refuses to
            // return, such as one under their own SSE-C key. It must not stop every restore.
            Err(Error::Denied(_) | Error::Rejected(_))
                if self.get_original(CONFIG, None).await.is_ok() =>
            {
                Err(Error::Damaged(format!("{path} (the server refuses to return it)")))
            }
            result => result,
        }
    }

    async fn list(&self, directory: &str) -> Result<Vec<Object>> {
        let prefix = format!("{directory}/");
        let mut visible = BTreeMap::new();
        for version in self.bucket.list(&prefix).await? {
            // An older version comes later, and replaces the newer one.
            if !version.is_delete_marker && (version.is_latest || is_written_once(&version.path)) {
                visible.insert(version.path.clone(), version);
            }
        }

        let mut objects = Vec::new();
        for version in visible.into_values() {
            if is_written_once(&version.path) {
                self.cache_original(&version);
            }
            if let Some(name) = version.path.strip_prefix(&prefix) {
                let name = name.to_owned();
                objects.push(Object { name, size: version.size, modified: version.modified });
            }
        }
        Ok(objects)
    }

    async fn delete(&self, path: &str) -> Result<()> {
        if is_written_once(path) {
            // The true version goes last, so that a failure does not put another in its place.
            for version in self.versions(path).await? {
                self.delete_version(&version).await?;
            }
            self.originals().remove(path);
            return Ok(());
        }

        self.bucket.plain.delete(path).await?;

        // These names are not used again, and their versions would pile up. Some servers add a
        // delete marker even for an object that never existed.
        if matches!(namespace_directory(path), Some(SESSIONS | MARKS | INDEX | DAMAGED))
            && !path.ends_with(MISSING_CHUNKS)
        {
            self.discard_versions(&self.versions(path).await.unwrap_or_default()).await;
        }
        Ok(())
    }
}

#[async_trait]
impl ObjectLock for ImmutableS3 {
    fn period(&self) -> Duration {
        self.period
    }

    async fn check_supported(&self) -> Result<()> {
        if self.bucket.has_object_lock().await? {
            return Ok(());
        }
        let message = "the bucket has no Object Lock; create it with Object Lock enabled";
        Err(Error::Invalid(message.into()))
    }

    async fn extend(&self, path: &str, until: SystemTime) -> Result<()> {
        let Original { version, locked_until } = self.original(path).await?;
        if locked_until >= Some(until) {
            return Ok(());
        }

        let is_enough = |retention: Option<Retention>| {
            retention.is_some_and(|retention| retention.protects_until(until))
        };
        let old = self.bucket.retention(path, &version).await?;
        // Another writer may set a later time first, which cannot be shortened.
        if !is_enough(old)
            && let Err(error) = self.bucket.retain(path, &version, until, old).await
            && !is_enough(self.bucket.retention(path, &version).await?)
        {
            return Err(error);
        }

        self.originals().insert(path.to_owned(), Original { version, locked_until: Some(until) });
        Ok(())
    }

    async fn locked_until(&self, path: &str) -> Result<Option<SystemTime>> {
        let version = self.original(path).await?.version;
        Ok(self.bucket.retention(path, &version).await?.map(|retention| retention.until))
    }

    async fn put_locked(&self, path: &str, data: Bytes, until: SystemTime) -> Result<bool> {
        if self.exists(path).await? {
            return Ok(false);
        }

        self.bucket.put_retained(path, data.clone(), until).await?;
        if !self.original_equals(path, &data).await? {
            return Ok(false);
        }

        // A server that ignores the lock must not be taken for one that has set it.
        let version = self.original(path).await?.version;
        let retention = self.bucket.retention(path, &version).await?;
        if retention.is_some_and(|retention| retention.protects_until(until)) {
            return Ok(true);
        }
        Err(Error::Storage("the server has not locked the backup".into()))
    }
}
