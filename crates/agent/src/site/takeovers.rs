//! The takeovers that this node has heard of from the other site itself.
//!
//! Without a quorum, its cluster cannot record that a VM has diverged, while the guest would keep
//! running beside the one at the other site. So the node stops it on its own, and keeps the epoch in
//! a file. Only the other site's answer to the VM's own connection counts, and never its silence.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use novacron_base::file::AtomicFile;
use novacron_base::task::spawn_blocking;
use novacron_model::site::replicated_vm::{ReplicatedVmRole, VmReplication};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Takeover {
    replication_id: Uuid,
    epoch: u64,
}

pub(crate) struct Takeovers {
    file: Option<PathBuf>,
    /// By the VM's UID.
    known: Mutex<BTreeMap<Uuid, Takeover>>,
    /// Keeps an older content from replacing a newer one.
    writing: tokio::sync::Mutex<()>,
}

impl Takeovers {
    /// Without its file, the node hears of the takeovers again when its VMs next connect.
    pub fn load(file: Option<PathBuf>) -> Self {
        let known = file.as_deref().map_or(Ok(BTreeMap::new()), read).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read which VMs another site has taken over");
            BTreeMap::new()
        });
        Self { file, known: Mutex::new(known), writing: tokio::sync::Mutex::new(()) }
    }

    /// Whether the VM was taken over, and the cluster's state does not say so yet. An operator can
    /// override that by taking the VM out of its replication.
    pub fn is_pending(&self, vm: Uuid, section: &VmReplication) -> bool {
        let applies = |takeover: &Takeover| {
            takeover.replication_id == section.replication_id && takeover.epoch > section.epoch
        };
        section.role != ReplicatedVmRole::Ending && self.known.lock().get(&vm).is_some_and(applies)
    }

    /// The takeover counts from now on, also if it cannot be stored.
    pub async fn record(&self, vm: Uuid, section: &VmReplication, epoch: u64) {
        self.known.lock().insert(vm, Takeover { replication_id: section.replication_id, epoch });
        self.store().await;
    }

    /// Forgets a takeover that is no longer pending. It must not stop a VM that rejoins later.
    pub async fn forget_if_settled(&self, vm: Uuid, section: &VmReplication) {
        if !self.is_pending(vm, section) && self.known.lock().remove(&vm).is_some() {
            self.store().await;
        }
    }

    async fn store(&self) {
        let Some(file) = self.file.clone() else { return };
        let _writing = self.writing.lock().await;
        let known = self.known.lock().clone();

        let write = move || AtomicFile::new(&file).write(serde_json::to_vec(&known)?);
        if let Err(error) = spawn_blocking(write).await.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, "cannot store which VMs another site has taken over");
        }
    }
}

fn read(file: &Path) -> io::Result<BTreeMap<Uuid, Takeover>> {
    match std::fs::read(file) {
        Ok(content) => Ok(serde_json::from_slice(&content)?),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(error),
    }
}
