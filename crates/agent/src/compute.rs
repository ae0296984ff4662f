//! Virtual machines: their lifecycle, placement and migration.

pub(crate) mod access;
pub(crate) mod affinity;
pub mod cidata;
pub(crate) mod directories;
pub(crate) mod drivers;
pub(crate) mod file_mode;
pub(crate) mod import;
pub(crate) mod migration_transport;
pub(crate) mod stale_guests;
pub mod vm;
pub(crate) mod vm_log;
