//! VMs of other hypervisors are imported and boot under QEMU.

mod checks;
pub mod formats;
mod proxmox_backups;
mod snapshots;
mod uefi;
