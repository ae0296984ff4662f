//! Virtual machines: their lifecycle, placement and migration.

pub mod group;
pub mod vm;
pub mod what_if;
