//! Storage pools, volumes, images and snapshots.

pub(crate) mod export;
pub(crate) mod file_reader;
pub(crate) mod image;
pub mod pool;
pub(crate) mod replica;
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
