//! Images, volumes, snapshots, clones and exports, also with crashes and full disks.

pub mod archive;
pub mod clones;
pub mod exports;
pub mod https;
pub mod images;
pub mod killed_in_steps;
pub mod local_import;
pub mod no_space;
pub mod odd_paths;
pub mod snapshots;
pub mod tiering;
pub mod volumes;
