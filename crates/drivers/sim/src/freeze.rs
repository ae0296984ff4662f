//! The `freeze` capability of simulated guests.

use std::time::Duration;

use async_trait::async_trait;
use novacron_base::task::spawn;
use novacron_model::{Error, Result};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{SimHypervisor, SimWorld};
use novacron_driver::freeze::{HOLD_MAX, freeze_timed_out, hold_timed_out, paused, thawed_early};
use novacron_driver::{Freeze, Frozen, Handle, Phase};

#[async_trait]
impl Freeze for SimHypervisor {
    async fn freeze(&self, handle: &Handle, time_limit: Duration) -> Result<Box<dyn Frozen>> {
        self.latency().await;

        let frozen = self.world.update_guest(handle, |guest| match guest.phase {
            Phase::Running => {
                guest.frozen = !guest.agent_hangs;
                Ok(guest.frozen)
            }
            _ => Err(paused()),
        })?;
        if !frozen {
            sleep(time_limit).await;
            return Err(freeze_timed_out(time_limit));
        }

        let (release, released) = oneshot::channel();
        let world = self.world.clone();
        let handle = handle.clone();
        let task = async move {
            // The guest thaws whether the guard is released, dropped or timed out.
            let released = timeout(HOLD_MAX, released).await;
            let stayed_frozen = world.thaw(&handle);
            if let Ok(Ok(reply_tx)) = released {
                let reply_tx: oneshot::Sender<Result<()>> = reply_tx;
                let _ = reply_tx.send(if stayed_frozen { Ok(()) } else { Err(thawed_early()) });
            }
        };

        spawn(self.stop.clone().run_until_cancelled_owned(task));
        Ok(Box::new(Hold { release }))
    }
}

struct Hold {
    release: oneshot::Sender<oneshot::Sender<Result<()>>>,
}

#[async_trait]
impl Frozen for Hold {
    async fn thaw(self: Box<Self>) -> Result<()> {
        let (reply_tx, reply_rx) = oneshot::channel();
        if self.release.send(reply_tx).is_err() {
            return Err(hold_timed_out());
        }
        reply_rx.await.unwrap_or_else(|_| Err(Error::unavailable("the driver is shutting down")))
    }
}

impl SimWorld {
    /// Thaws the guest and returns whether it was still frozen.
    fn thaw(&self, handle: &Handle) -> bool {
        let thawed = self.update_guest(handle, |guest| Ok(std::mem::take(&mut guest.frozen)));
        thawed.unwrap_or(false)
    }
}
