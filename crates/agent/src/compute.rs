//! Runs the VMs that are placed on this node, and its part of migrations and imports.
//!
//! `drivers` is the registry of the node's drivers. Live migration, backups and firmware state
//! always use the QEMU driver.
//!
//! # Migration
//!
//! Guest memory and disks that are not shared are streamed between the two daemons
//! (`migration_transport`, `docs/decisions/0012-migration-through-the-daemons.md`). The target
//! resumes the guest only after the VM's placement has changed. In a post-copy migration, the
//! source keeps serving memory after that (`vm::migration::post_copy`).
//!
//! # Imports
//!
//! A job of an import plan (`import`) reads the source through `RemoteExport`, writes the volumes
//! through `OfflineDisks`, and reports in a status section of its own. It can be repeated from its
//! start, because it stores disk checkpoints, and records a snapshot or a shutdown before it
//! requests one.

pub(crate) mod access;
pub(crate) mod affinity;
pub mod cidata;
pub(crate) mod directories;
pub(crate) mod driver_probe;
pub(crate) mod drivers;
pub(crate) mod file_mode;
pub(crate) mod import;
pub(crate) mod migration_transport;
pub(crate) mod stale_guests;
pub mod vm;
pub(crate) mod vm_log;
