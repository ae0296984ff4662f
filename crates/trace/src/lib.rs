//! Distributed tracing: W3C trace contexts, spans, and the process's store of recent spans.
//!
//! The API starts a [`Span`] for a request, and [`Span::scope`] makes it the parent of the spans
//! that a future starts. Outside a trace, a span does nothing and allocates nothing.
//!
//! The current span is a task-local value, so a spawned Tokio task is not traced. These spans are
//! separate from the logs of the `tracing` crate, and the log level does not affect them.
//!
//! A trace crosses nodes through the store. A stored task holds the `traceparent` of its request,
//! and planners and agents join the trace of the task that waits for their object
//! (`crates/store/src/trace.rs`).

mod context;
pub mod recorder;
mod span;

pub use context::Context;
pub use span::{Span, current};
