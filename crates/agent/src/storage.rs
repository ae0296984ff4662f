//! Storage pools, volumes, images and snapshots.
//!
//! A pool on a node has a `VolumeStore` and optionally an `ImageStore` (`pool`). Snapshots,
//! cloning, export and transfer are optional capabilities of the volume store. The store maps a
//! volume's UID to a `DiskSource`: a file, a block device, an RBD image or an NBD socket. Drivers
//! open that source, and identify the disk by it.
//!
//! A volume's actor moves it between pools (`volume_move`,
//! `docs/decisions/0030-volume-moves-commit-while-io-is-held.md`).
//!
//! A replicated volume has a DRBD device (`novacron_storage::drbd`) on two nodes, which a planner
//! chooses. On each, a separate actor takes the steps that the pure `replica::decide` derives from
//! the store and the kernel's state (`docs/decisions/0035-replica-sets.md`).

pub(crate) mod export;
pub(crate) mod file_reader;
pub(crate) mod image;
pub mod pool;
pub(crate) mod pool_probe;
pub(crate) mod replica;
mod subclusters;
pub(crate) mod upload;
pub(crate) mod volume;
pub(crate) mod volume_clone;
pub(crate) mod volume_info;
pub(crate) mod volume_key;
pub(crate) mod volume_lock;
pub(crate) mod volume_move;
pub(crate) mod volume_record;
mod volume_search;
pub(crate) mod volume_usage;
