//! The VM generation ID, from which a guest learns that its disks were rolled back or copied.
//!
//! The ID is a hash, so a copy of a VM or of its first disk gets another without any step that could
//! be forgotten. Only a rollback in place must be recorded, before the disks change.

use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::Time;

/// The VM's section with the time at which its latest rollback was requested. The API never returns
/// it. The agent writes it for a snapshot restore, and admission for an in-place restore or the
/// promotion of a stale replica. The VM is stopped in each case.
pub const ROLLED_BACK_AT: &str = "rolled_back_at";

/// The ID of a guest, from the UIDs of its VM and of the volume of its first disk.
pub fn derive(vm: Uuid, first_volume: Option<Uuid>, rolled_back_at: Option<Time>) -> Uuid {
    let hash = Sha256::new_with_prefix("VM generation ID")
        .chain_update(vm)
        .chain_update(first_volume.unwrap_or_default())
        .chain_update(rolled_back_at.map_or(0, |time| time.0).to_be_bytes())
        .finalize();
    Uuid::from_bytes(std::array::from_fn(|index| hash[index]))
}
