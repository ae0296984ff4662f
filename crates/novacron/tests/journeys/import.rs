//! VMs of other hypervisors are imported and boot under QEMU.

pub mod formats;
