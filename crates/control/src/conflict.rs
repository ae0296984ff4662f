//! Decides whether an operation on a VM or volume starts, waits or is refused while other work is
//! in progress.
//!
//! Each [`Activity`] is derived from the objects' status, and [`Operation::during`] is the only
//! place that compares an operation with one. Admission calls [`admit_vm`] or [`admit_volume`] and
//! commits the preconditions that they return, so two requests that arrive together get the same
//! answers as if they had come one after the other.

pub mod actions;
mod activity;
mod operation;
mod subject;
mod table;

use novacron_model::{Object, Result, Vm, Volume};
use novacron_store::{Snapshot, Txn};

pub use self::activity::Activity;
pub(crate) use self::activity::record_snapshot;
pub use self::operation::Operation;
pub(crate) use self::subject::Subject;
pub use self::table::Decision;

/// Refuses an operation that conflicts with an activity of the VM or of one of its volumes.
/// Otherwise returns a transaction that fails if such an activity begins before its commit.
pub(crate) fn admit_vm(state: &Snapshot, operation: Operation, vm: &Object<Vm>) -> Result<Txn> {
    Subject::vm(state, vm)?.admit(operation)
}

/// Like [`admit_vm`], for a volume and the VM that it is attached to.
pub(crate) fn admit_volume(
    state: &Snapshot,
    operation: Operation,
    volume: &Object<Volume>,
) -> Result<Txn> {
    Subject::volume(state, volume)?.admit(operation)
}

/// Defines an enum with a list of its variants and a description of each, for the manual.
macro_rules! described_enum {
    ($(#[$doc:meta])* $name:ident { $($variant:ident => $description:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name {
            $(#[doc = $description] $variant,)*
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub fn description(self) -> &'static str {
                match self {
                    $(Self::$variant => $description,)*
                }
            }
        }
    };
}
use described_enum;
