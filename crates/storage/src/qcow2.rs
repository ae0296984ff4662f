//! The qcow2 format, as defined in QEMU's `docs/interop/qcow2.txt`: parsing an untrusted header
//! ([`Header`]), creating empty disks ([`create()`], twenty times as fast as running `qemu-img`),
//! measuring a snapshot ([`snapshot_size()`]), and discarding everything but snapshots
//! ([`discard_active()`]). [`device`] handles an image on a block device, and [`luks`] the keys of
//! an encrypted one.
//!
//! This module never touches data clusters; QEMU and qemu-img do.

mod create;
pub mod device;
mod discard_active;
mod header;
pub mod luks;
mod snapshot_size;

pub use create::{Geometry, SIZE_MAX, create, create_with_key};
pub use discard_active::discard_active;
pub use header::{Feature, Header, MAGIC, check_external_files};
pub use snapshot_size::{snapshot_names, snapshot_size};

/// Byte offsets of the header's fields, named as in the specification.
mod field {
    pub const VERSION: usize = 4;
    pub const BACKING_FILE_OFFSET: usize = 8;
    pub const BACKING_FILE_SIZE: usize = 16;
    pub const CLUSTER_BITS: usize = 20;
    pub const SIZE: usize = 24;
    pub const CRYPT_METHOD: usize = 32;
    /// The field counts entries.
    pub const L1_SIZE: usize = 36;
    pub const L1_TABLE_OFFSET: usize = 40;
    pub const REFCOUNT_TABLE_OFFSET: usize = 48;
    pub const REFCOUNT_TABLE_CLUSTERS: usize = 56;
    pub const NB_SNAPSHOTS: usize = 60;
    pub const SNAPSHOTS_OFFSET: usize = 64;

    // Only in version 3.
    pub const INCOMPATIBLE_FEATURES: usize = 72;
    pub const AUTOCLEAR_FEATURES: usize = 88;
    pub const REFCOUNT_ORDER: usize = 96;
    pub const HEADER_LENGTH: usize = 100;
}

/// Type of a header extension.
mod extension {
    pub const END: u32 = 0;
    pub const BACKING_FORMAT: u32 = 0xE279_2ACA;
    pub const BITMAPS: u32 = 0x2385_2875;
    pub const ENCRYPTION: u32 = 0x0537_BE77;
    pub const DATA_FILE: u32 = 0x4441_5441;
}
