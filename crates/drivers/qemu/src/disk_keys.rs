//! The secret objects with the keys of encrypted disks. Each is named after its block node, and is
//! kept as long as that exists, because QEMU opens a disk again after a migration.

use novacron_model::Result;
use novacron_model::storage::encryption::VolumeKey;
use serde_json::{Value, json};

use crate::failure::Refusal;
use crate::guest::Guest;

pub(crate) fn secret_id(node: &str) -> String {
    format!("key-{node}")
}

/// The `encrypt` option of a qcow2 node. With it, QEMU refuses a disk that is not encrypted.
pub(crate) fn encrypt_option(node: &str) -> Value {
    json!({"format": "luks", "key-secret": secret_id(node)})
}

impl Guest {
    /// Like [`Self::add_block`], for a disk that may be encrypted.
    pub(crate) async fn add_disk_block(
        &self,
        mut block: Value,
        key: Option<&VolumeKey>,
    ) -> Result<()> {
        let Some(key) = key else { return self.add_block(block).await };
        let disk = crate::zero_filter::disk_options(&mut block);
        let node = disk["node-name"].as_str().unwrap_or_default().to_owned();
        self.set_key(&node, key).await?;

        let added = self.add_block(block).await;
        if added.is_err() {
            self.forget_key(&node).await?;
        }
        added
    }

    /// Deletes a block node, and its filter and its key if it has them.
    pub(crate) async fn delete_block(&self, node: &str) -> Result<()> {
        self.call("blockdev-del", json!({"node-name": self.top_node(node).await?})).await?;
        self.forget_key(node).await
    }

    pub(crate) async fn set_key(&self, node: &str, key: &VolumeKey) -> Result<()> {
        self.forget_key(node).await?;
        let secret = json!({"qom-type": "secret", "id": secret_id(node), "data": key.expose()});
        self.call("object-add", secret).await.map(drop)
    }

    async fn forget_key(&self, node: &str) -> Result<()> {
        match self.call("object-del", json!({"id": secret_id(node)})).await {
            Err(error) if Refusal::NotFound.matches(&error) => Ok(()),
            done => done.map(drop),
        }
    }
}
