//! Building blocks that know nothing of VMs: atomic [`file`] writes, [`process`] handles, a way to
//! run a [`tool`] or a [`task`], and exponential [`Backoff`].

mod backoff;
pub mod file;
pub mod process;
pub mod task;
pub mod tool;

pub use backoff::Backoff;
