//! Supervised node services: named background tasks that start in order and stop in reverse order.
//!
//! A service implements [`NodeService`]. The supervisor logs its errors and panics, and then
//! follows its [`OnFailure`] policy: it restarts the service, with a back-off from 1 s to 1 min, or
//! stops the daemon. `crates/novacron/src/services.rs` lists the services and says how to add one.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_base::Backoff;
use novacron_base::task::spawn;
use novacron_model::{Error, Result};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};

use crate::error::internal;
use crate::route::Route;

/// Delay before the first restart. It doubles with each consecutive failure.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest delay. A service that ran for this long starts again at [`BACKOFF_MIN`].
const BACKOFF_MAX: Duration = Duration::from_mins(1);

/// The supervisor's action after it has logged a service's error or panic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnFailure {
    /// Runs the service again, with exponential back-off.
    Restart,
    /// Shuts the daemon down, which then exits with the service's error.
    StopDaemon,
}

/// A background task of a node.
#[async_trait]
pub trait NodeService: Send + Sync {
    /// The name in log lines.
    fn name(&self) -> &'static str;

    fn on_failure(&self) -> OnFailure;

    /// The node-to-node routes of this service. They are served until the cluster port closes, also
    /// while the service is restarting or stopped.
    fn routes(&self) -> Vec<Arc<dyn Route>> {
        Vec::new()
    }

    /// Runs until `stop` is cancelled; shutdown waits for it to return. A service that returns `Ok`
    /// earlier has finished and is not restarted.
    async fn run(&self, stop: CancellationToken) -> Result<()>;
}

/// A service without routes, which calls `run` with a clone of `state` at each start.
pub fn from_fn<S, F, R>(
    name: &'static str,
    on_failure: OnFailure,
    state: S,
    run: F,
) -> Arc<dyn NodeService>
where
    S: Clone + Send + Sync + 'static,
    F: Fn(S, CancellationToken) -> R + Send + Sync + 'static,
    R: Future<Output = Result<()>> + Send + 'static,
{
    Arc::new(FnService { name, on_failure, run: move |stop| run(state.clone(), stop) })
}

struct FnService<F> {
    name: &'static str,
    on_failure: OnFailure,
    run: F,
}

#[async_trait]
impl<F, R> NodeService for FnService<F>
where
    F: Fn(CancellationToken) -> R + Send + Sync,
    R: Future<Output = Result<()>> + Send + 'static,
{
    fn name(&self) -> &'static str {
        self.name
    }

    fn on_failure(&self) -> OnFailure {
        self.on_failure
    }

    async fn run(&self, stop: CancellationToken) -> Result<()> {
        (self.run)(stop).await
    }
}

/// Runs the services of one node.
pub struct Supervisor {
    shutdown: CancellationToken,
    /// Each service's stop signal and supervising task, in start order.
    running: Vec<(CancellationToken, JoinHandle<Result<()>>)>,
}

impl Supervisor {
    /// The supervisor cancels `shutdown` when a service with [`OnFailure::StopDaemon`] fails.
    pub fn new(shutdown: CancellationToken) -> Self {
        Self { shutdown, running: Vec::new() }
    }

    /// Spawns a service. It does not wait for the service to make progress.
    pub fn start(&mut self, service: Arc<dyn NodeService>) {
        let stop = CancellationToken::new();
        let task = spawn(supervise(service, stop.clone(), self.shutdown.clone()));
        self.running.push((stop, task));
    }

    /// Stops all services in reverse start order, each after the previous one has returned. Returns
    /// the first error, in that order, of a service with [`OnFailure::StopDaemon`].
    pub async fn stop(self) -> Result<()> {
        let mut result = Ok(());
        for (stop, task) in self.running.into_iter().rev() {
            stop.cancel();
            let stopped = task.await.map_err(internal).flatten();
            result = result.and(stopped);
        }
        result
    }
}

/// Runs a service until it finishes or `stop` is cancelled, and applies its [`OnFailure`] policy.
///
/// `stop` ends only this service. `shutdown` ends the whole daemon, and is cancelled here when an
/// essential service fails. A panic counts as a failure.
async fn supervise(
    service: Arc<dyn NodeService>,
    stop: CancellationToken,
    shutdown: CancellationToken,
) -> Result<()> {
    let name = service.name();
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    loop {
        debug!(service = name, "starting a service");
        let started = Instant::now();
        let Err(error) = run_once(service.clone(), stop.clone()).await else {
            debug!(service = name, "a service has stopped");
            return Ok(());
        };

        if service.on_failure() == OnFailure::StopDaemon {
            error!(service = name, %error, "an essential service failed; shutting down");
            shutdown.cancel();
            return Err(error);
        }

        // A service that ran for this long is not in a crash loop, so it restarts quickly.
        if started.elapsed() >= BACKOFF_MAX {
            backoff.reset();
        }
        let delay = backoff.next_delay();
        error!(service = name, %error, restart_in = ?delay, "a service failed");

        stop.run_until_cancelled(sleep(delay)).await;
        if stop.is_cancelled() {
            return Ok(());
        }
    }
}

/// Runs the service in its own task, which turns a panic into an error.
async fn run_once(service: Arc<dyn NodeService>, stop: CancellationToken) -> Result<()> {
    let name = service.name();
    let joined = spawn(async move { service.run(stop).await }).await;
    joined.map_err(|error| Error::internal(format!("service \"{name}\" failed: {error}")))?
}

#[cfg(test)]
mod tests;
