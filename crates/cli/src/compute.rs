//! Virtual machines: their lifecycle, placement and migration.

pub mod device_class;
pub mod group;
pub mod hypervisor;
pub mod import_plan;
pub mod profile;
pub mod vm;
pub mod what_if;
