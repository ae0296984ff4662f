//! Pools, images and cloud-init media, with real files and the real `qemu-img`.

#![expect(clippy::unwrap_used, reason = "a test panics on an unexpected error")]

mod archives;
mod catalogue;
mod cloud_init;
mod copies;
mod crash;
mod export;
mod foreign_formats;
mod full;
mod hostile;
mod image;
mod local_file;
mod pool;
mod resumable_upload;
mod shared;
mod subprocess;
mod tool;
mod transfer;
mod web;
mod whole_vm;
