//! Reads files from a guest's disk without mounting it: MBR and GPT partitions, linear LVM volumes,
//! and ext2 to ext4, XFS, NTFS and FAT.
//!
//! A guest controls every byte that this crate parses. It therefore runs in a process of its own,
//! which has nothing but the pipes of [`protocol`].

mod archive;
mod browse;
mod disk;
mod file_system;
pub mod protocol;
mod volumes;

pub use browse::{Download, Location};
pub use disk::{Disk, Region};
