//! The actor of an import plan: runs the jobs that the import controller has given to this node.
//!
//! A job may be dropped at any point, when it is withdrawn or the daemon stops, and is then run
//! again from its start. It therefore stores what a later job must know before it acts.

mod boot_probe;
mod disk_writer;
mod job;
#[cfg(test)]
mod mocks;
mod pass;
mod power;
mod ranges;
mod read_limits;
mod transfer;

use std::collections::BTreeMap;
use std::sync::Arc;

use novacron_base::task::spawn;
use novacron_model::{BulkImport, Result};
use novacron_store::{Key, object};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use self::job::Job;
pub(crate) use self::job::RejectedLogins;
pub(crate) use self::read_limits::ReadLimits;
use crate::actors::ActorSlot;
use crate::node::Node;

/// Runs the actor of an import plan: keeps one task for each job that the plan has given to this
/// node and that has no result, until there is none. Returning aborts the remaining tasks.
pub(crate) async fn run(node: Arc<Node>, mut slot: ActorSlot) {
    let mut running: BTreeMap<job::JobId, AbortOnDropHandle<()>> = BTreeMap::new();
    while !node.shutdown.is_cancelled() {
        slot.clear_wakeup();
        let wanted = match open_jobs(&node, slot.object_key()) {
            Ok(jobs) => jobs,
            Err(error) => {
                // An unreadable plan withdraws no job, so the tasks continue. Aborting virt-v2v
                // would leave a guest half converted, and such a conversion cannot be repeated.
                tracing::warn!(%error, "cannot read the import plan");
                node.shutdown.run_until_cancelled(slot.wait_for_wakeup()).await;
                continue;
            }
        };

        // A job that has stored its result counts as withdrawn too. Each task is awaited, because a
        // VM's next job must not overlap with the one before.
        let is_withdrawn = |id: &job::JobId| wanted.iter().all(|job| job.id() != *id);
        let withdrawn: Vec<_> = running.extract_if(.., |id, _| is_withdrawn(id)).collect();
        for (id, task) in withdrawn {
            task.abort();
            if let Err(error) = task.await
                && error.is_panic()
            {
                tracing::error!(%error, "a job of an import has panicked");
            }
            // Progress is kept under the UID of the imported VM, the source's `copy`.
            node.progress.clear(id.copy);
        }

        for job in wanted {
            running
                .entry(job.id())
                .or_insert_with(|| AbortOnDropHandle::new(spawn(job.run().in_current_span())));
        }

        if running.is_empty() {
            // The actor exits, unless a wake-up during this pass may have brought new jobs.
            if slot.try_release() {
                return;
            }
            continue;
        }
        node.shutdown.run_until_cancelled(slot.wait_for_wakeup()).await;
    }
}

/// This node's jobs that have no result yet.
fn open_jobs(node: &Arc<Node>, key: &Key) -> Result<Vec<Job>> {
    let plan = object::by_key::<BulkImport>(&node.store.snapshot(), key.as_str())?;
    let Some(plan) = plan else { return Ok(Vec::new()) };
    Ok(plan.status.vms.iter().filter_map(|entry| Job::open(node, key, &plan, entry)).collect())
}
