//! An embedded time-series store with a `PromQL` engine.
