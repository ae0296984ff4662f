//! Models for anomaly detection, forecasting, storage tiering and prefetching.
//!
//! Every model is a deterministic function of its input: this crate has no clock and no I/O.
//! Times are Unix milliseconds.

// Sample counts and time spans are far below 2^52, and sizes are limited before they are converted.
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss
)]

pub mod anomaly;
pub mod capacity;
pub mod cause;
pub mod correction;
pub mod demand;
pub mod forecast;
pub mod heat;
pub mod prefetch;
mod series;
mod stats;
pub mod synthetic;
pub mod tiering;
pub mod workload;

pub use series::{Sample, typical_step};

pub const MINUTE: i64 = 60_000;
pub const HOUR: i64 = 60 * MINUTE;
pub const DAY: i64 = 24 * HOUR;
pub const WEEK: i64 = 7 * DAY;

/// The reason why a model rejects its input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the series has no finite value; supply at least one")]
    Empty,
    #[error("the series has {found} usable samples; at least {needed} are required")]
    TooShort { found: usize, needed: usize },
    #[error("{0}")]
    InvalidOption(String),
}
