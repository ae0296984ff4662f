//! Appends events to the event stream.

use novacron_model::monitoring::event::{KEEP, STREAM};
use novacron_model::{Event, Result};

use crate::Txn;

/// Adds an event to the transaction. It is recorded only if the transaction commits.
pub fn append(txn: &mut Txn, event: &Event) -> Result<()> {
    txn.append_entry(STREAM, KEEP, event)
}
