//! The `freeze` capability, implemented with the guest agent. A separate task owns the freeze, so
//! the caller may be cancelled. A marker file in the run directory survives a daemon crash.
//!
//! ```text
//!   probe ─▶ mark ─▶ freeze ─▶ frozen ─▶ thaw (retried until confirmed) ─▶ unmark
//! ```
//!
//! The task holds the agent connection during the freeze, because a frozen agent rejects other
//! commands.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_base::Backoff;
use novacron_base::task::spawn;
use novacron_model::{Error, Result};
use serde_json::Value;
use tokio::sync::{MutexGuard, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::QemuHypervisor;
use super::guest::Guest;
use super::qga::{Qga, QgaError};
use super::run_dir::Marker;
use novacron_driver::freeze::{
    HOLD_MAX, agent_stopped_responding, freeze_timed_out, hold_timed_out, no_agent, paused,
    thawed_early,
};
use novacron_driver::{Freeze, Frozen, Handle};

/// How long to wait for an agent that is not known to be working on a freeze.
const AGENT_TIMEOUT: Duration = Duration::from_secs(8);
const PAUSE_FIRST: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);

type Slot<'a> = MutexGuard<'a, Option<Qga>>;

#[async_trait]
impl Freeze for QemuHypervisor {
    async fn freeze(&self, handle: &Handle, time_limit: Duration) -> Result<Box<dyn Frozen>> {
        let guest = self.guest(handle)?;
        guest.check_agent().await?;

        let (reply_tx, reply_rx) = oneshot::channel();
        let (release, released) = oneshot::channel();
        let task = hold_frozen(guest, time_limit, reply_tx, released);
        spawn(self.shared.stop.clone().run_until_cancelled_owned(task));

        reply_rx
            .await
            .unwrap_or_else(|_| Err(Error::unavailable("the driver is shutting down")))?;
        Ok(Box::new(Hold { release }))
    }
}

/// The channel on which the freeze task reports whether the guest stayed frozen.
type Release = oneshot::Sender<Result<()>>;

struct Hold {
    release: oneshot::Sender<Release>,
}

#[async_trait]
impl Frozen for Hold {
    async fn thaw(self: Box<Self>) -> Result<()> {
        let (reply_tx, reply_rx) = oneshot::channel();
        if self.release.send(reply_tx).is_err() {
            return Err(hold_timed_out());
        }
        reply_rx.await.unwrap_or_else(|_| Err(agent_stopped_responding()))
    }
}

/// Freezes the guest's file systems, and reports the result on `reply_tx`. Thaws them when the
/// caller ends the freeze through `released`, is dropped, or exceeds [`HOLD_MAX`].
///
/// `released` delivers the channel on which the caller learns whether the guest stayed frozen.
async fn hold_frozen(
    guest: Arc<Guest>,
    time_limit: Duration,
    reply_tx: oneshot::Sender<Result<()>>,
    released: oneshot::Receiver<Release>,
) {
    // The connection stays locked until the thaw, because a frozen guest agent rejects other
    // commands. `prepare_freeze` writes the `Frozen` marker file.
    let prepare = async {
        let mut connection = guest.qga.lock().await;
        guest.prepare_freeze(&mut connection).await.map(|()| connection)
    };
    let prepare_result = timeout(AGENT_TIMEOUT, prepare).await.unwrap_or_else(|_| Err(no_agent()));
    let mut connection = match prepare_result {
        Ok(connection) => connection,
        Err(error) => {
            // The agent has not been asked to freeze yet. Here and below, the caller may be gone.
            let _ = reply_tx.send(Err(error));
            return;
        }
    };

    let freeze_result = guest.request_freeze(&mut connection, time_limit).await;
    let is_frozen = freeze_result.is_ok();
    let has_caller = reply_tx.send(freeze_result).is_ok();
    let thaw_reply =
        if is_frozen && has_caller { guest.await_release(released).await } else { None };

    // A freeze that failed or timed out may have taken effect, so the guest is always thawed.
    let thawed_count = guest.thaw_once(&mut connection, time_limit).await;
    drop(connection);
    if let Some(thaw_reply) = thaw_reply {
        let _ = thaw_reply.send(match thawed_count {
            // No file system was still frozen, so the guest may have written meanwhile.
            Ok(0) => Err(thawed_early()),
            Ok(_) => Ok(()),
            Err(_) => Err(agent_stopped_responding()),
        });
    }

    // Until a thaw is confirmed, the marker tells the next daemon to try again. `thaw` retries
    // until then, and removes the marker itself.
    match thawed_count {
        Ok(_) => guest.run.remove_mark(Marker::Frozen),
        Err(_) => guest.thaw().await,
    }
}

impl Guest {
    /// Fails fast if the guest certainly cannot be frozen.
    async fn check_agent(self: &Arc<Self>) -> Result<()> {
        if self.run_state().await? != "running" {
            return Err(paused());
        }

        if !self.agent_present() {
            let qmp = self.qmp().await?;
            self.detect_agent(&qmp).await;
        }
        if self.agent_present() { Ok(()) } else { Err(no_agent()) }
    }

    /// Checks that the agent responds, and writes the marker that outlives this process.
    async fn prepare_freeze(&self, slot: &mut Slot<'_>) -> Result<()> {
        self.synced_agent(slot).await.map_err(|_| no_agent())?;
        self.run.mark(Marker::Frozen)
    }

    async fn request_freeze(&self, slot: &mut Slot<'_>, time_limit: Duration) -> Result<()> {
        let Some(qga) = slot.as_mut() else { return Err(no_agent()) };
        match qga.call_within("guest-fsfreeze-freeze", Value::Null, time_limit).await {
            Ok(count) if count.as_u64() == Some(0) => {
                Err(Error::unsupported("the guest has no file systems that can be frozen"))
            }
            Ok(_) => Ok(()),
            Err(QgaError::NoResponse) => {
                // Drop the connection, so that a late response is not matched to the next command.
                **slot = None;
                Err(freeze_timed_out(time_limit))
            }
            Err(QgaError::Unknown(_)) => {
                Err(Error::unsupported("the guest agent cannot freeze file systems"))
            }
            Err(QgaError::Refused(text)) => {
                Err(Error::unavailable(format!("the guest agent did not freeze: {text}")))
            }
        }
    }

    /// Waits for the caller to end the freeze. Returns `None` if it is dropped or takes too long.
    async fn await_release(&self, released: oneshot::Receiver<Release>) -> Option<Release> {
        let Ok(release) = timeout(HOLD_MAX, released).await else {
            tracing::warn!(
                uid = %self.handle.uid,
                "the guest has been frozen for too long; thawing it"
            );
            return None;
        };
        release.ok()
    }

    /// Tries to thaw once, and returns the number of thawed file systems.
    async fn thaw_once(&self, slot: &mut Slot<'_>, time_limit: Duration) -> Result<u64, QgaError> {
        let qga = self.synced_agent(slot).await?;
        match qga.call_within("guest-fsfreeze-thaw", Value::Null, time_limit).await {
            Ok(count) => Ok(count.as_u64().unwrap_or(0)),
            // An agent that does not know the command has frozen nothing.
            Err(QgaError::Unknown(_)) => Ok(0),
            Err(QgaError::NoResponse) => {
                **slot = None;
                Err(QgaError::NoResponse)
            }
            Err(refused) => Err(refused),
        }
    }

    /// Retries the thaw until the agent confirms it or the guest exits. Other callers may use the
    /// agent between attempts.
    async fn thaw(&self) {
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
        loop {
            tokio::select! {
                () = self.exited.cancelled() => return,
                () = sleep(backoff.next_delay()) => {}
            }

            let mut slot = self.qga.lock().await;
            match self.thaw_once(&mut slot, AGENT_TIMEOUT).await {
                Ok(_) => {
                    tracing::info!(uid = %self.handle.uid, "thawed the guest");
                    self.run.remove_mark(Marker::Frozen);
                    return;
                }
                Err(error) => {
                    tracing::warn!(uid = %self.handle.uid, %error, "cannot thaw the guest yet");
                }
            }
        }
    }

    /// Thaws a guest that an earlier daemon left frozen.
    pub fn thaw_if_marked(self: &Arc<Self>, stop: CancellationToken) {
        // If the marker cannot be read, a redundant thaw is better than a guest that stays frozen.
        if self.run.is_marked(Marker::Frozen).unwrap_or(true) {
            tracing::warn!(uid = %self.handle.uid, "a guest was left frozen; thawing it");
            let guest = Arc::clone(self);
            spawn(stop.run_until_cancelled_owned(async move { guest.thaw().await }));
        }
    }
}
