//! A node's data keys: the active key and earlier ones. The store holds the id of the active key.

use std::sync::Arc;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Error, Result};
use crate::secret::{DataKey, Secret};
use crate::units::Time;

/// The key of the record with the `id` of the active key; absent until the first rotation.
pub const CURRENT: &str = "data-key/current";

/// Never empty, oldest first. Clones share their keys.
#[derive(Debug, Clone)]
pub struct Keyring(Arc<RwLock<Vec<DataKey>>>);

impl From<DataKey> for Keyring {
    fn from(key: DataKey) -> Self {
        Self(Arc::new(RwLock::new(vec![key])))
    }
}

impl Keyring {
    /// Parses concatenated 32-byte keys; `None` if the input is empty or has a partial key.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (keys @ [_, ..], []) = bytes.as_chunks() else { return None };
        Some(Self(Arc::new(RwLock::new(keys.iter().copied().map(DataKey::new).collect()))))
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        self.with_keys(|keys| keys.iter().flat_map(|key| *key.as_bytes()).collect())
    }

    pub fn add(&self, key: DataKey) {
        self.0.write().push(key);
    }

    /// The key with this [`DataKey::id`]; without one, the cluster's first.
    pub fn find(&self, id: Option<&str>) -> Option<DataKey> {
        self.with_keys(|keys| match id {
            Some(id) => keys.iter().rfind(|key| key.id() == id).cloned(),
            None => keys.first().cloned(),
        })
    }

    /// Decrypts a secret with whichever key sealed it.
    pub fn open(&self, secret: &Secret) -> Result<String> {
        let opened = self.with_keys(|keys| keys.iter().rev().find_map(|key| key.open(secret).ok()));
        opened
            .ok_or_else(|| Error::internal("no data key on this node can decrypt a sealed secret"))
    }

    fn with_keys<T>(&self, read: impl FnOnce(&[DataKey]) -> T) -> T {
        read(&self.0.read())
    }
}

/// Non-secret information about the data key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyStatus {
    /// Identifies the key without revealing it.
    pub id: String,
    /// When the key became active; absent for the cluster's first key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Number of secrets in the cluster state.
    pub secrets: u64,
    /// Number of secrets still encrypted with an earlier key because a rotation was interrupted.
    /// The next rotation re-encrypts them.
    pub stale: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyring_decrypts_with_any_of_its_keys() {
        let [old, new, foreign] = [1, 2, 3].map(|byte| DataKey::new([byte; 32]));
        let seal = |key: &DataKey| key.seal(&Secret::Plain("x".into()), [0; 24]).unwrap();
        let ring = Keyring::from(old.clone());
        ring.add(new.clone());
        let ring = Keyring::from_bytes(&ring.to_bytes()).unwrap();
        assert!(ring.open(&seal(&old)).is_ok() && ring.open(&seal(&new)).is_ok());
        assert!(ring.open(&seal(&foreign)).is_err());
        assert_eq!(ring.find(None).unwrap().id(), old.id());
        assert!(ring.find(Some(&foreign.id())).is_none());
        assert!(Keyring::from_bytes(&[]).is_none() && Keyring::from_bytes(&[0; 33]).is_none());
    }
}
