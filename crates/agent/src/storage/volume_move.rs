//! Moves a volume to another pool of this node: reports each step, and deletes the obsolete copy.
//! [`novacron_model::storage::volume_move`] shows the steps, and [`copy`] fills the target.
//!
//! A copy is deleted only after the other one was seen to exist, and never while a guest uses it.
//! That holds even if the cluster's state was restored to the middle of a finished move.

mod copy;

use std::sync::Arc;
use std::time::Duration;

use novacron_driver::Handle;
use novacron_driver::disk_move::DiskMoves;
use novacron_model::compute::vm::Run;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::storage::volume_move::{MOVED, MOVING, MoveReport, MoveState, VolumeMove};
use novacron_model::task::step;
use novacron_model::{Error, Name, Object, Result, Vm, Volume, key};
use novacron_store::{Key, Snapshot, Txn, object};
use tokio::time::sleep;
use tracing::{info, warn};
use uuid::Uuid;

use crate::compute::vm;
use crate::node::{Node, project_of};
use crate::report;
use crate::storage::pool::Pool;
use crate::storage::volume_lock::VolumeLockGuard;
use crate::storage::volume_record::{self, Content, Record};

/// How often the store is checked for a change that the move waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often a copy checks whether it must stop, and how soon a report is sent again.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Fails while a move may be about to change the volume's pool.
pub(crate) fn check_settled(volume: &Object<Volume>) -> Result<()> {
    let Some(moving) = volume.unsettled_move() else { return Ok(()) };
    let message = format!("volume \"{}\" is moving to pool \"{}\"", volume.name(), moving.to);
    Err(Error::unavailable(message))
}

/// The volume's data in a pool; `None` only if the pool works and does not have it.
async fn find_copy(pool: &dyn Pool, uid: Uuid, format: DiskFormat) -> Result<Option<DiskSource>> {
    if pool.volumes().exists(uid, format).await? {
        return pool.volumes().source(uid, format).await.map(Some);
    }
    pool.usage().await.map(|_| None)
}

struct Mover<'a> {
    node: &'a Node,
    key: &'a Key,
    /// As it was when this pass began.
    volume: &'a Object<Volume>,
    moving: &'a VolumeMove,
    /// The report that is stored.
    reported: Option<MoveReport>,
}

/// Continues the move from its stored step to its end. After an error, it must be called again.
///
/// A call that resumes at `Copied` does not take the volume's lock. No guest starts on the source
/// then, because [`check_settled`] refuses the volume until its spec names the target pool.
pub(super) async fn run(
    node: &Node,
    key: &Key,
    volume: &Object<Volume>,
    moving: &VolumeMove,
) -> Result<()> {
    let uid = volume.meta.uid;
    let mut mover = Mover { node, key, volume, moving, reported: volume.status.moved.clone() };
    if mover.last_report().cleaned {
        node.progress.clear(uid);
        return Ok(());
    }

    // `copy_to_target` puts the volume's lock here. It is kept across the commit, so that no guest
    // starts on the source meanwhile.
    let mut locks = VolumeLockGuard::default();
    if mover.last_report().state == MoveState::Copying {
        // The outer error has the caller try again; the inner one aborts the move.
        let decided = match mover.copy_to_target(&mut locks).await? {
            Ok(()) => MoveReport { state: MoveState::Copied, ..mover.last_report() },
            // The next daemon continues the move.
            Err(_) if node.shutdown.is_cancelled() => return Ok(()),
            Err(error) => {
                warn!(%error, to = %moving.to, "aborting the move");
                MoveReport { state: MoveState::Aborted, error: Some(error), ..mover.last_report() }
            }
        };

        // The commit point: once `Copied` is stored, the move can only go forward.
        mover.store_report(decided).await?;
    }

    let cleaned = if mover.last_report().state == MoveState::Copied {
        mover.remove_source().await
    } else {
        // The volume stays in the source pool, so a guest need not wait for the clean-up.
        drop(locks);
        mover.remove_target().await
    };
    cleaned.inspect_err(|error| node.progress.write(uid, format!("retrying: {error}")))?;

    mover.store_report(MoveReport { cleaned: true, ..mover.last_report() }).await?;
    info!(outcome = ?mover.last_report().state, to = %moving.to, "the move has ended");
    node.progress.clear(uid);
    Ok(())
}

impl Mover<'_> {
    fn last_report(&self) -> MoveReport {
        let first =
            MoveReport { state: MoveState::Copying, attempt: 0, error: None, cleaned: false };
        self.reported.clone().unwrap_or(first)
    }

    fn driver(&self) -> Result<&dyn DiskMoves> {
        let missing = || Error::unsupported("this node's driver cannot move disks");
        self.node.config.hypervisor.disk_moves().ok_or_else(missing)
    }

    async fn pool(&self, name: &Name) -> Result<Arc<dyn Pool>> {
        self.node.pool(&self.node.store.snapshot(), name.as_str()).await
    }

    async fn guest(&self) -> Result<Option<Handle>> {
        let Some(attachment) = &self.volume.status.attachment else { return Ok(None) };
        self.node.config.hypervisor.find(attachment.vm_uid).await
    }

    /// The volume in `state`, if it is on this node and has this move.
    fn current(&self, state: &Snapshot) -> Result<Object<Volume>> {
        let is_assigned = |volume: &Object<Volume>| {
            let location = volume.status.location.as_ref();
            let moving = volume.status.moving.as_ref();
            location.is_some_and(|location| location.node == self.node.config.node)
                && moving.is_some_and(|moving| moving.task == self.moving.task)
        };

        let volume = object::by_key::<Volume>(state, self.key.as_str())?.filter(is_assigned);
        volume.ok_or_else(|| Error::conflict("the move is no longer assigned to this node"))
    }

    /// Fails, with the reason, if the copy must stop. `guest` is the process of the volume's VM, if
    /// it has one.
    fn check_wanted(&self, guest: Option<&Handle>) -> Result<()> {
        let state = self.node.store.snapshot();
        let volume = self.current(&state)?;

        // A VM cannot start while the copy holds the volume's lock, so the copy stops for a VM that
        // waits to start. An idle VM does not wait, even if its spec says to run: it has stopped or
        // failed, and no start or retry is pending.
        let offline_vm = match &volume.status.attachment {
            Some(attachment) if guest.is_none() => {
                object::get::<Vm>(&state, Some(project_of(self.key)?), attachment.vm.as_str())?
            }
            _ => None,
        };

        let reason = if self.node.shutdown.is_cancelled() {
            "the daemon is shutting down"
        } else if volume.status.moving.is_some_and(|moving| moving.cancelled) {
            "the move was cancelled"
        } else if volume.meta.deleting.is_some() {
            "the volume is being deleted"
        } else if self.moving.node != self.node.config.node {
            "its VM failed over to another node"
        } else if offline_vm.is_some_and(|vm| vm.spec.run != Run::Stopped && !vm::is_idle(&vm)) {
            "its VM started or restarted during the move"
        } else {
            return Ok(());
        };
        Err(self.not_moved(reason))
    }

    fn not_moved(&self, reason: &str) -> Error {
        let name = self.volume.name();
        let pool = &self.moving.from;
        Error::conflict(format!("volume \"{name}\" stays in pool \"{pool}\": {reason}"))
            .hint("start the move again")
    }

    /// Replaces the move's stored report, and retries until the outcome is known or the daemon
    /// shuts down.
    ///
    /// Fails if another report is stored, such as a late one of a daemon that died, or if `new` is
    /// `Copied` and the move was cancelled. The transaction's preconditions catch both cases if
    /// they arise after the checks.
    async fn store_report(&mut self, new: MoveReport) -> Result<()> {
        loop {
            let state = self.node.store.snapshot();
            let status = self.current(&state)?.status;
            // A commit that returned an error may have been stored all the same.
            if status.moved.as_ref() == Some(&new) {
                break;
            }

            // `Copied` commits the move, so a cancellation that was stored first wins.
            let is_cancelled = status.moving.is_some_and(|moving| moving.cancelled);
            if status.moved != self.reported || (is_cancelled && new.state == MoveState::Copied) {
                return Err(Error::conflict("the move has changed meanwhile"));
            }

            match self.node.commit(self.report_txn(&state, &new)?).await {
                Ok(()) => break,
                Err(error) if self.node.shutdown.is_cancelled() => {
                    return Err(Error::unavailable(error.to_string()));
                }
                Err(error) => report::warn(self.key, &error),
            }
            sleep(CHECK_INTERVAL).await;
        }

        self.reported = Some(new);
        Ok(())
    }

    fn report_txn(&self, state: &Snapshot, new: &MoveReport) -> Result<Txn> {
        let mut txn = report::section(state, self.key, MOVED, new)?;
        for section in [MOVING, MOVED, "location"] {
            let section = key::section(self.key.as_str(), section);
            txn.preconditions.push(report::unchanged(state, &section));
        }

        // A full store must not keep the guest's I/O held.
        txn.frees = true;

        if new.cleaned {
            report::add_log(&mut txn, self.node, state, self.key, self.volume.meta.uid)?;
        }
        Ok(txn)
    }

    /// Waits until this node's view of the volume has the last report and satisfies `is_reached`.
    async fn wait_for_view(&self, is_reached: impl Fn(&Object<Volume>) -> bool) -> Result<()> {
        while !self.node.shutdown.is_cancelled() {
            let volume = self.current(&self.node.store.snapshot())?;
            if volume.status.moved == self.reported && is_reached(&volume) {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(Error::unavailable("the daemon is shutting down"))
    }

    /// Completes a committed move: switches the guest to the target, and deletes the source.
    async fn remove_source(&self) -> Result<()> {
        let uid = self.volume.meta.uid;
        let moving = self.moving;
        let guest = self.guest().await?;

        // Each pool keeps a record beside its copy, which tells after a restore of the cluster's
        // state whether that copy is current. So the source is recorded as obsolete before the
        // guest writes to the target. An error is checked only after the switch, because the
        // guest's I/O is suspended until then.
        let recorded = self.record(&moving.from, Content::Obsolete).await;
        if let Some(handle) = &guest {
            self.driver()?.switch(handle, moving.task).await?;
            info!(pool = %moving.to, "switched the guest to the new disk");
        }

        self.node.progress.step(uid, step::CLEAN_UP);
        // This look-up fails if the new copy is missing, and then the old one must stay.
        self.pool(&moving.to).await?.volumes().source(uid, moving.to_format).await?;
        self.record(&moving.to, Content::Complete).await?;
        // A source pool that is too full for the record must not prevent the deletion that frees
        // it.
        volume_record::unless_full(recorded)?;

        // `close_unused` returns `false` if the guest still uses the old copy. The guest is then
        // killed, because whatever it went on writing there would be lost.
        let from = self.pool(&moving.from).await?;
        if let Some(handle) = &guest
            && let Some(source) = find_copy(from.as_ref(), uid, moving.from_format).await?
            && !self.driver()?.close_unused(handle, &source).await?
        {
            tracing::error!(uid = %handle.uid, "killing a guest that kept its old disk");
            self.node.config.hypervisor.destroy(handle).await?;
        }

        // The leader changes the spec to the target pool. Until this node sees that, its other work
        // still looks for the volume in the source pool, so the deletion waits.
        self.wait_for_view(|volume| volume.spec.pool == moving.to).await?;
        from.volumes().delete_volume(uid).await?;
        info!(pool = %moving.from, "deleted the source of the move");
        // `None` removes the record, which is needed only while the old data exists.
        from.volumes().write_record(uid, None).await
    }

    async fn record(&self, pool: &Name, content: Content) -> Result<()> {
        let record =
            Record { content, format: self.moving.to_format, independent: !self.moving.backed };
        let pool = self.pool(pool).await?;
        volume_record::write_in(self.node, pool.as_ref(), self.volume.meta.uid, record).await
    }

    /// Rolls an aborted move back: the guest stays on the source, and the target is deleted.
    async fn remove_target(&self) -> Result<()> {
        let uid = self.volume.meta.uid;
        let moving = self.moving;
        let guest = self.guest().await?;
        self.node.progress.step(uid, step::ROLL_BACK);

        // An attempt is reported before it creates anything.
        if self.last_report().attempt > 0 {
            if let Some(handle) = &guest {
                self.driver()?.abandon(handle, moving.task).await?;
            }
            if !self.discard_target(guest.as_ref()).await? {
                warn!(pool = %moving.to, "kept the target of the move: it may be the only copy");
                let text =
                    format!("kept the copy in pool \"{}\": it may be the only one", moving.to);
                self.node.progress.write(uid, text);
            }
        }

        self.wait_for_view(|_| true).await
    }

    /// Deletes a target that this move created. Returns `false` if it is not safe to do so.
    async fn discard_target(&self, guest: Option<&Handle>) -> Result<bool> {
        let uid = self.volume.meta.uid;
        let moving = self.moving;
        let from = self.pool(&moving.from).await?;
        let to = self.pool(&moving.to).await?;

        // If the cluster's state was restored from a backup, the move may in fact have finished.
        // Then the source is gone, or the target cannot be closed because the guest uses it.
        if find_copy(from.as_ref(), uid, moving.from_format).await?.is_none() {
            return Ok(false);
        }
        if let Some(handle) = guest
            && let Some(target) = find_copy(to.as_ref(), uid, moving.to_format).await?
            && !self.driver()?.close_unused(handle, &target).await?
        {
            return Ok(false);
        }

        // `discard_incoming` spares a copy that this move did not create. So the pool's record of
        // the volume is removed only if no copy is left.
        to.volumes().require_transfers()?.discard_incoming(uid, moving.task).await?;
        if find_copy(to.as_ref(), uid, moving.to_format).await?.is_none() {
            info!(pool = %moving.to, "discarded the target of the move");
            to.volumes().write_record(uid, None).await?;
        }
        Ok(true)
    }
}
