//! Storage pools, volumes, images and snapshots.

pub mod catalogue;
pub mod image;
pub mod pending_image;
pub mod pool;
pub mod snapshot;
pub(crate) mod storage_placement;
pub(crate) mod unused_volume;
pub(crate) mod vm_image;
pub mod volume;
pub(crate) mod volume_copy;
pub mod volume_move;
