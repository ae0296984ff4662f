//! Distributed tracing: W3C trace contexts, spans, and the process's store of recent spans.
//!
//! The API starts a [`Span`] for a request, and [`Span::scope`] makes it the parent of the spans
//! that a future starts. Outside a trace, a span does nothing and allocates nothing.

mod context;
pub mod recorder;
mod span;

pub use context::Context;
pub use span::{Span, current};
