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
pub use header::{Extension, Header, MAGIC, check_names};
pub use snapshot_size::{snapshot_names, snapshot_size};

/// Type of a header extension.
mod extension {
    pub const END: u32 = 0;
    pub const BACKING_FORMAT: u32 = 0xE279_2ACA;
    pub const BITMAPS: u32 = 0x2385_2875;
    pub const ENCRYPTION: u32 = 0x0537_BE77;
    pub const DATA_FILE: u32 = 0x4441_5441;
}
