//! Shuts the source of an import down, and starts it again.

use std::time::Duration;

use novacron_driver::remote::PowerAction;
use novacron_model::compute::bulk_import::status::BulkImportAction;
use novacron_model::compute::hypervisor::inventory::PowerState;
use novacron_model::task::step;
use novacron_model::{Error, Result};
use tokio::time::{Instant, sleep};

use super::job::{Connection, Job, is_transient};
use super::pass;
use super::transfer::discard_checkpoints;

/// The time until a power-off is noticed counts as downtime.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn shut_down(job: &mut Job, connection: &Connection) -> Result<()> {
    job.show(step::SHUT_DOWN_SOURCE);
    if job.source(connection).await?.power == PowerState::Stopped {
        return Ok(());
    }
    let was_asked = std::mem::replace(&mut job.report.stopped_source, true);
    job.save().await?;
    let (id, timeout) = (&job.entry.source_id, job.spec.shutdown_timeout.0);
    let refusal = match connection.0.power(id, PowerAction::Shutdown).await {
        Err(error) if is_transient(&error) => return Err(error),
        // A guest that is shutting down has already stopped its VMware Tools.
        asked => asked.err().filter(|_| !was_asked),
    };
    let deadline =
        Instant::now() + Duration::from_secs(if refusal.is_some() { 0 } else { timeout });
    loop {
        if job.source(connection).await?.power == PowerState::Stopped {
            return Ok(());
        }
        if Instant::now() >= deadline {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    if job.spec.force_shutdown {
        job.save().await?;
        return connection.0.power(id, PowerAction::Off).await;
    }
    let message = match refusal {
        Some(error) => format!("the source cannot be shut down: {error}"),
        None => format!("the source has not shut down within {timeout} s, but may still do so"),
    };
    Err(Error::conflict(message).hint("shut it down by hand, or set --force-shutdown"))
}

/// Starts a source that a cutover has shut down, or whose copy has replaced it.
pub(super) async fn start_source(job: &mut Job, connection: &Connection) -> Result<()> {
    job.show(step::START_SOURCE);
    if job.entry.start_failed {
        discard_checkpoints(job);
    }
    let is_requested = job.entry.request(BulkImportAction::Rollback).is_some();
    let is_replaced = job.entry.may_have_run && is_requested;
    let source = job.source(connection).await?;
    let is_wanted = (job.report.stopped_source || is_replaced) && !source.template;
    if is_wanted && source.power != PowerState::Running {
        job.save().await?;
        connection.0.power(&source.id, PowerAction::On).await?;
    }
    // A guest that was too slow to shut down may still do so, and must then be started.
    let may_stop = source.power == PowerState::Running && job.entry.source_stopped_at.is_none();
    job.report.stopped_source &= may_stop && !is_requested;
    // The controller asks again for a snapshot that is left.
    if let Err(error) = pass::clean_up(job, connection).await {
        tracing::warn!(%error, vm = %job.entry.name, "cannot remove the source's snapshot");
    }
    Ok(())
}
