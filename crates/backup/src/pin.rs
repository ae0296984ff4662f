//! Pins, which keep a backup from being deleted by any cluster that uses the repository.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::error::optional;
use crate::index::list_names;
use crate::manifest::validate_id;
use crate::{Namespace, Result};

const PINS: &str = "pins";

impl Namespace {
    /// Adds or removes the pin of a backup.
    pub async fn set_pinned(&self, id: &str, pinned: bool) -> Result<()> {
        validate_id(id)?;
        self.check_present().await?;

        if pinned {
            self.put_object(PINS, id, Bytes::new()).await?;
            tracing::info!(namespace = ?self, backup = id, "pinned a backup");
        } else {
            self.delete_object(PINS, id).await?;
            tracing::info!(namespace = ?self, backup = id, "unpinned a backup");
        }
        Ok(())
    }

    /// The ids of the pinned backups.
    pub async fn pinned_ids(&self) -> Result<BTreeSet<String>> {
        list_names(self, PINS).await
    }

    pub(crate) async fn is_pinned(&self, id: &str) -> Result<bool> {
        Ok(optional(self.get_object(PINS, id, None).await)?.is_some())
    }
}
