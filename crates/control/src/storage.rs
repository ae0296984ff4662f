//! Storage pools, volumes, images and snapshots.

pub mod archive;
pub mod catalogue;
pub(crate) mod cluster_size;
pub mod encryption;
pub mod image;
pub(crate) mod image_prefetch;
pub mod pending_image;
pub mod pool;
pub mod replication;
pub(crate) mod san;
pub mod snapshot;
pub(crate) mod storage_placement;
pub mod tiering;
pub(crate) mod unused_volume;
pub(crate) mod vm_image;
pub mod volume;
pub(crate) mod volume_copy;
pub mod volume_move;
pub(crate) mod volume_search;
