//! Imports of other hypervisors' VMs: the translation of one definition, and import plans.

pub mod bulk;
pub(crate) mod exclusive;
pub(crate) mod lock;
pub mod preview;
mod translate;

pub use translate::translate;
