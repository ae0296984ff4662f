//! The driver contract on real QEMU, and behaviour that is specific to QEMU.

#[cfg(test)]
mod backups;
#[cfg(test)]
mod disk_sources;
#[cfg(test)]
mod doctor;
#[cfg(test)]
mod monitor;
#[cfg(test)]
mod qemu;
#[cfg(test)]
mod qemu_devices;
#[cfg(test)]
mod qemu_faults;
#[cfg(test)]
mod qemu_guests;
#[cfg(test)]
mod qemu_metrics;
#[cfg(test)]
mod qemu_windows;
