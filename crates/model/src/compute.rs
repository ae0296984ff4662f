//! Virtual machines: their lifecycle, placement and migration.

pub mod balance;
pub mod bulk_import;
pub mod bulk_migration;
pub mod cpu_set;
pub mod device_class;
pub mod driver;
pub mod file_mode;
pub mod group;
pub mod guest;
pub mod guest_access;
pub mod host_device;
pub mod hypervisor;
pub mod import;
pub mod keys;
pub mod placement;
pub mod profile;
pub mod project_move;
pub mod qemu_defect;
pub mod search;
pub mod vm;
