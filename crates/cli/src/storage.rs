//! Storage pools, volumes, images and snapshots.

pub mod image;
pub mod pool;
mod replica;
pub mod snapshot;
pub mod tiering;
pub mod volume;
mod volume_move;
