//! Building blocks that know nothing of VMs: atomic [`file`] writes, [`process`] handles and
//! exponential [`Backoff`].

mod backoff;
pub mod file;
pub mod process;

pub use backoff::Backoff;
