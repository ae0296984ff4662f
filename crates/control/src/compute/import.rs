//! Imports of other hypervisors' VMs: the translation of one definition, and import plans.
//!
//! An import plan (`docs/compute/import-plans.md`) is a `BulkImport` with one status section for
//! each VM. Its verbs add requests to those sections, and its planner advances one VM by one step
//! (`bulk::steps`). A step that needs I/O is a numbered job for one node's agent
//! (`crates/agent/src/compute/import.rs`).
//!
//! A status section locks the new VM until its cutover (`lock`). Once its guest may have run, the
//! plan never writes to its disks again. Admission keeps an imported VM and its source from being
//! on a network at the same time (`exclusive`).

pub mod bulk;
pub(crate) mod exclusive;
pub(crate) mod lock;
pub mod preview;
mod translate;

pub use translate::translate;
