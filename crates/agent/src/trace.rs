//! Joins the agent's work on an object to the trace of the task that waits for it.

use std::fmt::Display;

use novacron_model::storage::volume::Attachment;
use novacron_store::trace::traceparent;
use novacron_store::{Key, ReadExt, Snapshot, object};
use novacron_trace::Span;

/// Starts a span, which does nothing unless a traced task waits for the object.
pub(crate) fn span(state: &Snapshot, key: &Key, name: impl Display) -> Span {
    let parent = traceparent(state, key.as_str());
    Span::resume(format_args!("agent: {name}"), parent.as_deref())
}

/// The span for one pass of a volume's or image's actor. It is recorded if the pass reports
/// something. A new VM's task waits for the VM alone, so a volume also joins the trace of its VM.
pub(crate) fn storage_span(state: &Snapshot, key: &Key) -> Span {
    let of_vm = || traceparent(state, &attached_vm_key(state, key)?);
    let parent = traceparent(state, key.as_str()).or_else(of_vm);
    let kind = key.as_str().split('/').next().unwrap_or_default();
    Span::resume(format_args!("agent: reconcile {kind}"), parent.as_deref()).optional()
}

/// The key of the VM that a volume is attached to; `None` for an object of another kind.
pub(crate) fn attached_vm_key(state: &Snapshot, key: &Key) -> Option<String> {
    let (project, _) = key.as_str().strip_prefix("volume/")?.split_once('/')?;
    let attachment: Attachment =
        object::section(state, key.as_str(), "attachment").for_display()?;
    Some(format!("vm/{project}/{}", attachment.vm))
}
