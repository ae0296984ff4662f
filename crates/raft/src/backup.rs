//! State backups. A backup is one file with the whole state at one revision and the small files
//! that belong to it (the data key, certificates). It can be restored as a new store on any
//! machine.
//!
//! ```text
//!  file := MAGIC | chunks with Head
//! ```
//!
//! A backup contains no Raft log. On restore it becomes a snapshot, and a new log starts after it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use novacron_model::Time;
use novacron_store::{Snapshot, State};
use openraft::CommittedLeaderId;
use serde::{Deserialize, Serialize};

use crate::chunks::{self, Fault, Reader};
use crate::disk::{Disk, RealDisk, open_to_read};
use crate::types::{LogId, Membership, SnapshotMeta, Vote};
use crate::{OpenError, Options, log, snapshot};

/// The first bytes of every backup.
const MAGIC: &[u8] = b"NovaCron state backup\n";
/// The format that this version writes, and the newest that it reads.
pub const FORMAT: u32 = 1;

/// Added to the revision on restore, to skip all revisions issued after the backup was made. A
/// client that watches from such a revision, or holds one as an `ETag`, is then not treated as up
/// to date.
pub(crate) const REVISION_JUMP: u64 = 1_000_000_000;

/// A backup's header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub format: u32,
    /// The version of NovaCron that made it.
    pub version: String,
    pub created: Time,
    /// The node that made it.
    pub node: String,
    pub revision: u64,
    /// The same for all backups of one store. A restore, a recovery or a new installation begins
    /// another history. Empty in manual backups, and in those of release 0.3.0 and earlier.
    #[serde(default)]
    pub history: String,
    /// Files from the data directory, by relative path. Secret, because they include the data key.
    pub files: BTreeMap<String, Vec<u8>>,
}

#[derive(Deserialize)]
struct Version {
    format: u32,
    #[serde(default)]
    version: String,
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{file} is not a backup of NovaCron's state")]
    Foreign { file: String },
    #[error("the backup {file} is damaged at byte {offset} ({why}); use another one")]
    Damaged { file: String, offset: u64, why: String },
    #[error(
        "the backup {file} was made by NovaCron {version} in format {found}; this version knows \
         formats up to {FORMAT}: restore it with NovaCron {version} or a newer one"
    )]
    Newer { file: String, found: u32, version: String },
    #[error("{file} cannot be read: {source}")]
    Io { file: String, source: io::Error },
}

/// Writes a backup of the snapshot to `sink`, chunk by chunk.
pub fn write(
    state: &Snapshot,
    node: &str,
    history: &str,
    created: Time,
    files: BTreeMap<String, Vec<u8>>,
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let head = Head {
        format: FORMAT,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        created,
        node: node.to_owned(),
        revision: state.revision(),
        history: history.to_owned(),
        files,
    };

    sink(MAGIC)?;
    chunks::write(&head, state.state(), sink)
}

/// A backup that was fully read and validated.
pub struct Backup {
    pub head: Head,
    state: State,
}

impl Backup {
    /// Reads a backup of the store and verifies its checksums. The loaded state is ready for a
    /// restore: its revision (the store's commit counter) is advanced by `REVISION_JUMP`.
    pub fn read(path: &Path) -> Result<Self, BackupError> {
        let display_path = || path.display().to_string();
        let io_error = |source| BackupError::Io { file: display_path(), source };
        let chunk_error = |fault| match fault {
            Fault::Damaged { offset, why } => {
                BackupError::Damaged { file: display_path(), offset, why }
            }
            Fault::Io(source) => io_error(source),
        };

        let file = open_to_read(path).map_err(io_error)?;
        let mut magic = [0; MAGIC.len()];
        let read = file.read_at(&mut magic, 0).map_err(io_error)?;
        if magic[..read] != *MAGIC {
            return Err(BackupError::Foreign { file: display_path() });
        }

        // The format is checked first, so that a newer header is not reported as damage.
        let mut reader = Reader::new(&*file, MAGIC.len() as u64).map_err(chunk_error)?;
        let head = reader.head().map_err(chunk_error)?;
        let Version { format, version } = reader.parse(&head).map_err(chunk_error)?;
        if format > FORMAT {
            return Err(BackupError::Newer { file: display_path(), found: format, version });
        }

        let head: Head = reader.parse(&head).map_err(chunk_error)?;
        // The jump skips the revisions that were issued after the backup was made, so that a client
        // that holds one of them is not treated as up to date.
        let state = reader.state(head.revision + REVISION_JUMP).map_err(chunk_error)?;
        Ok(Self { head, state })
    }

    /// Restores the backup into a directory that has no store. An error leaves partial files
    /// behind.
    pub fn restore(&self, dir: &Path, options: &Options) -> Result<(), OpenError> {
        let disk = RealDisk::open(dir)?;
        let failed = |error| OpenError::io(disk.path(""), error);

        let last = LogId::new(CommittedLeaderId::new(1, options.node), 1);
        let voters = BTreeSet::from([options.node]);
        let members = openraft::Membership::new(vec![voters], ());
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: Membership::new(Some(last), members),
            snapshot_id: last.to_string(),
        };

        snapshot::write(&disk, &meta, &self.state).map_err(failed)?;
        let vote = Vote::new_committed(1, options.node);
        log::continue_from(&disk, options, vote, last).map_err(failed)?;

        disk.unlock();
        Ok(())
    }
}
