//! An embedded time-series store with a `PromQL` engine.
//!
//! ```text
//!  scrape ─▶ Store ─▶ log, head ─▶ raw blocks ─▶ 5-minute blocks ─▶ hourly blocks
//!              │
//!              └─ select ─▶ compressed series, from any number of stores ─▶ promql::Plan::evaluate
//! ```
//!
//! The crate has no clock and no network: callers pass the time, and carry [`Selected`] between
//! nodes. Times are milliseconds since the Unix epoch. The files are described in
//! `docs/development/metrics-format.md`.

mod cast;
mod chunk;
mod encoding;
pub mod exposition;
mod labels;
pub mod promql;
pub mod remote_write;
mod selected;
mod selection;
mod store;

pub use labels::{Labels, NAME};
pub use selected::{Selected, Series};
pub use selection::{Aggregate, Condition, Matcher, Selection};
pub use store::{Options, Stats, Store};

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a query or a store operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The query is not valid `PromQL`.
    #[error("{0}")]
    Invalid(String),
    /// The query uses a part of `PromQL` that this engine lacks.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// The query cannot be evaluated on this data.
    #[error("{0}")]
    Evaluation(String),
    /// The query needs more than a limit allows.
    #[error("{0}")]
    Limit(String),
    #[error("the query took too long")]
    Timeout,
    /// A file or message is damaged.
    #[error("{0}")]
    Corrupt(&'static str),
    /// A file was written by a later release.
    #[error("format version {0} is newer than this release reads")]
    NewerFormat(u8),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// One value of a series.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sample {
    pub time: i64,
    pub value: f64,
}

impl Sample {
    pub fn new(time: i64, value: f64) -> Self {
        Self { time, value }
    }
}

/// The value that marks the end of a series. It is the `NaN` that Prometheus uses for this.
pub const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

#[inline]
pub fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE.to_bits()
}
