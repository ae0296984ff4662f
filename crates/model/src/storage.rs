//! Storage pools, volumes, images and snapshots.

pub mod archive;
pub mod catalogue;
pub mod checksum;
pub mod cluster_size;
pub mod disk_source;
pub mod encryption;
pub mod image;
pub mod pool;
pub mod replication;
pub mod snapshot;
pub mod tiering;
pub mod volume;
pub mod volume_move;
pub mod volume_search;
