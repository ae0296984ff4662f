//! Tests of the store and the query engine through their public interface.

#![expect(clippy::unwrap_used, reason = "tests panic on failure")]

mod conformance;
mod limits;
mod script;
mod store;
