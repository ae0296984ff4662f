//! Joins the agent's work on an object to the trace of the task that waits for it.

use std::fmt::Display;

use novacron_store::{Key, Snapshot};
use novacron_trace::Span;

/// Starts a span, which does nothing unless a traced task waits for the object.
pub(crate) fn span(state: &Snapshot, key: &Key, name: impl Display) -> Span {
    let parent = novacron_store::trace::traceparent(state, key.as_str());
    Span::resume(format_args!("agent: {name}"), parent.as_deref())
}
