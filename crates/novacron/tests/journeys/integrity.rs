//! Guests that write to a disk in parallel and verify it, while operations change its block graph.

mod configuration;
mod fixture;
mod load;
mod matrix;
mod operations;
mod qemu_defects;
