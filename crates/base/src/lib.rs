//! Building blocks that know nothing of VMs: atomic [`file`] writes, [`process`] handles, a way to
//! run a [`tool`], and exponential [`Backoff`].

mod backoff;
pub mod file;
pub mod process;
pub mod tool;

pub use backoff::Backoff;
