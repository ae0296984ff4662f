//! Copies the changes of a VM's disks to a standby, which always holds one whole recovery point.
//!
//! ```text
//!  Sender                              Receiver
//!  Poll                 ─────────▶
//!                       ◀─────────     Status: the point, and what is staged
//!  Begin                ─────────▶
//!                       ◀─────────     Hashes, for disks without a dirty bitmap
//!  Extents …            ─────────▶     appends them to its journal
//!  Commit               ─────────▶     flushes the journal, and writes its header
//!                                      reserves the space on the disks, or rolls back
//!                       ◀─────────     Done; then it applies the journal to the disks
//! ```
//!
//! One such transfer is a *pass*. The source names a dirty bitmap after each pass, and the standby's
//! status says which of them the next pass continues from. The source stores nothing else, so
//! either side may die at any step.
//!
//! A pass that was cut off stays *staged* in the journal, and is resumed from a new capture. Its
//! data is then from two instants, so it becomes a point only together with the pass after it.
//!
//! This crate knows only byte streams and block ranges. The agent captures and opens the disks.

#![expect(
    clippy::cast_possible_truncation,
    reason = "hosts are 64-bit, and the lengths stored in 32 bits are bounded by constants"
)]

mod extents;
mod hashes;
mod journal;
mod plan;
mod protocol;
mod receiver;
mod scan;
mod sender;

pub use plan::{DiskState, Plan, plan};
pub use protocol::{Pass, PassDisk, Position, Status, TakenOver, firmware_digest};
pub use receiver::{Receiver, Replica, ReplicaDisk};
pub use scan::SourceDisk;
pub use sender::{Sender, Transferred};

/// The unit in which disks are compared, and in which zeros are detected.
const BLOCK_BYTES: u64 = 4096;
/// A pass holds a capture, so it ends when the standby takes or sends no frame for this long.
const STALL_TIMEOUT: std::time::Duration = std::time::Duration::from_mins(2);

fn is_zero(block: &[u8]) -> bool {
    static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];
    ZEROS.starts_with(block)
}

/// Runs work that would hold up an asynchronous thread.
async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> novacron_model::Result<T> + Send + 'static,
) -> novacron_model::Result<T> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| novacron_model::Error::internal(error.to_string()))?
}
