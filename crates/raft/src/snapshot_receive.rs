//! Receives a snapshot in parts, into a temporary file in the store's directory.

use std::io;
use std::sync::Arc;

use novacron_base::task::spawn_blocking;
use openraft::Snapshot;

use crate::disk::{Disk, DiskFile};
use crate::message::{PartResponse, SnapshotPart};
use crate::snapshot::{self, StoredSnapshot};
use crate::types::Raft;

/// The snapshot transfer in progress; a new transfer replaces it.
#[derive(Default)]
pub struct Incoming(tokio::sync::Mutex<Option<Transfer>>);

struct Transfer {
    id: String,
    file: Arc<dyn DiskFile>,
    /// Bytes received so far.
    len: u64,
}

impl Incoming {
    /// Receives one part of a snapshot. After the last part, the snapshot is installed before the
    /// response is sent. A part that is out of sequence or cannot be written ends the transfer in
    /// progress, whose sender must then start over.
    pub async fn receive(
        &self,
        raft: &Raft,
        disk: &Arc<dyn Disk>,
        part: SnapshotPart,
        body: Vec<u8>,
    ) -> PartResponse {
        let vote = part.vote;
        let is_last_part = part.last;

        // The lock is held through the installation, because a new transfer truncates the file.
        let mut transfer = self.0.lock().await;
        let written = {
            let disk = disk.clone();
            let current = transfer.take();
            spawn_blocking(move || write_part(&*disk, current, &part, &body)).await
        };

        match written.map_err(io::Error::other).flatten() {
            Err(error) => PartResponse::Failed(error.to_string()),
            Ok(None) => PartResponse::Restart,
            Ok(Some(unfinished)) if !is_last_part => {
                *transfer = Some(unfinished);
                PartResponse::Continue
            }
            Ok(Some(_complete)) => install(raft, disk, vote).await,
        }
    }
}

/// Appends a part to the snapshot's temporary file, and returns the updated transfer. A part at
/// offset 0 replaces `current` with a new transfer. `None` if any other part does not continue
/// `current`.
fn write_part(
    disk: &dyn Disk,
    current: Option<Transfer>,
    part: &SnapshotPart,
    body: &[u8],
) -> io::Result<Option<Transfer>> {
    let mut transfer = if part.offset == 0 {
        tracing::debug!(transfer = %part.transfer, "receiving a snapshot of the store");
        let file = disk.create(snapshot::RECEIVED)?;
        Transfer { id: part.transfer.clone(), file, len: 0 }
    } else {
        match current {
            Some(transfer) if transfer.id == part.transfer && transfer.len == part.offset => {
                transfer
            }
            _ => return Ok(None),
        }
    };

    transfer.file.write_at(body, part.offset)?;
    transfer.len += body.len() as u64;
    if part.last {
        transfer.file.sync()?;
    }
    Ok(Some(transfer))
}

/// Passes the file to openraft, which checks by the vote that the sender is still the leader.
async fn install(raft: &Raft, disk: &Arc<dyn Disk>, vote: crate::types::Vote) -> PartResponse {
    let received = StoredSnapshot::received(disk.clone());
    let read = {
        let disk = disk.clone();
        spawn_blocking(move || snapshot::read(&*disk, snapshot::RECEIVED)).await
    };
    let meta = match read {
        Ok(Ok(Some(loaded))) => loaded.meta,
        Ok(Ok(None)) => return PartResponse::Restart,
        Ok(Err(error)) => return PartResponse::Failed(error.to_string()),
        Err(error) => return PartResponse::Failed(error.to_string()),
    };

    let snapshot = Snapshot { meta, snapshot: Box::new(received) };
    match raft.install_full_snapshot(vote, snapshot).await {
        Ok(response) => PartResponse::Installed(response),
        Err(error) => PartResponse::Failed(error.to_string()),
    }
}
