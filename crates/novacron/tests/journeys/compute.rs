//! VM lifecycle, virtual hardware and guest access.

pub mod agent_installation;
pub mod booting;
mod cable_and_keys;
pub mod debian;
mod device_changes;
pub mod everyday_input;
pub mod files;
pub mod firmware;
pub mod first_vm;
pub mod first_week;
pub mod guest_access;
pub mod hardware;
pub mod hotplug;
pub mod presets;
pub mod profiles;
mod project_move;
pub mod qemu_crash;
mod qemu_defects;
pub mod rename;
mod secure_boot;
mod suspend;
mod windows;
pub mod yaml_limits;
