//! Applies the models of `novacron-ml` to the cluster's metrics and objects.
//!
//! The API calls it for forecasts and recommendations. The leader calls it outside the control
//! loop, for anomaly detection, training, automatic rebalancing and tiering. It reads snapshots and
//! returns results or transactions; it commits nothing. Planners get only results: a stored
//! correction, or the VMs' load as an argument.
//!
//! Anomalies are records of no resource kind, because their causes are filtered for each reader.
//! The rebalancer's budget is such a record too.

// Counts and times are far below 2^52, and conversions from floats saturate.
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss
)]

pub mod anomalies;
pub mod capacity;
pub mod forecast;
mod queries;
pub mod recommend;
pub mod supplied;
pub mod tiering;
pub mod training;
pub mod usage;

use novacron_model::{Code, Error, Result, Seconds};
use tokio::sync::Semaphore;

/// Models run one at a time, so that requests take at most one CPU from the guests.
static COMPUTE: Semaphore = Semaphore::const_new(1);

/// Runs a model off the async workers. The permit outlives a request that is abandoned.
async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let permit = COMPUTE.acquire().await.map_err(|error| Error::internal(error.to_string()))?;
    let task = tokio::task::spawn_blocking(move || {
        let result = work();
        drop(permit);
        result
    });
    task.await.map_err(|error| Error::internal(format!("a model failed: {error}")))
}

fn rejected(error: &novacron_ml::Error) -> Error {
    Error::new(Code::Invalid, error.to_string())
}

/// Converts a duration of a request, which must be from a second to a year, to milliseconds.
fn millis(field: &str, duration: Seconds) -> Result<i64> {
    if !(1..=366 * 86_400).contains(&duration.0) {
        return Err(Error::invalid(field, format!("the {field} must be between 1 s and 366 days")));
    }
    Ok(duration.0 as i64 * 1000)
}
