//! The `control` capability: pause, resume and reset.

use std::time::Duration;

use async_trait::async_trait;
use novacron_model::{Code, Error, Result};
use serde_json::Value;

use super::QemuHypervisor;
use super::guest::Guest;
use novacron_driver::{Control, Handle, Phase};

/// QEMU resets a stopped machine shortly after it acknowledges the command.
const RESET_POLL: Duration = Duration::from_millis(10);
const RESET_TIMEOUT: Duration = Duration::from_secs(30);

#[async_trait]
impl Control for QemuHypervisor {
    async fn pause(&self, handle: &Handle) -> Result<()> {
        let guest = self.guest(handle)?;
        match guest.phase().await? {
            Phase::Running => {
                // The end of the driver's own pause must not undo this one.
                let _lock = guest.run_state_lock.lock().await;
                guest.call("stop", Value::Null).await.map(drop)
            }
            Phase::Paused => Ok(()),
            phase => Err(guest.wrong_phase("cannot be paused", phase)),
        }
    }

    async fn resume(&self, handle: &Handle) -> Result<()> {
        let guest = self.guest(handle)?;
        match guest.phase().await? {
            Phase::Running => Ok(()),
            Phase::Paused | Phase::PausedOnIoError => {
                guest.stop_nbd_server().await?;

                let _lock = guest.run_state_lock.lock().await;
                guest.await_jobs().await?;
                guest.deliver_generation_event().await;
                guest.call("cont", Value::Null).await.map(drop)
            }
            phase => Err(guest.wrong_phase("cannot be resumed", phase)),
        }
    }

    async fn reset(&self, handle: &Handle) -> Result<()> {
        let guest = self.guest(handle)?;
        let before = guest.phase().await?;
        guest.call("system_reset", Value::Null).await?;

        // QEMU has stopped such a guest's CPUs, and a reset does not start them.
        if matches!(before, Phase::ShutDown | Phase::Crashed) {
            guest.await_reset().await?;
            guest.call("cont", Value::Null).await?;
        }
        Ok(())
    }
}

impl Guest {
    async fn phase(&self) -> Result<Phase> {
        let (phase, _) = self.phase_of(&self.run_state().await?)?;
        Ok(phase)
    }

    async fn await_reset(&self) -> Result<()> {
        let reset = async {
            while matches!(self.phase().await?, Phase::ShutDown | Phase::Crashed) {
                tokio::time::sleep(RESET_POLL).await;
            }
            Ok(())
        };
        tokio::time::timeout(RESET_TIMEOUT, reset).await.unwrap_or_else(|_| {
            let uid = self.handle.uid;
            Err(Error::new(Code::Timeout, format!("guest {uid} was not reset in time")))
        })
    }

    fn wrong_phase(&self, what: &str, phase: Phase) -> Error {
        let why = match phase {
            Phase::PausedOnIoError => "a volume could not be written",
            Phase::ShutDown => "it has powered itself off",
            Phase::Incoming => "its incoming migration has not finished",
            Phase::Migrated | Phase::PostCopySource => "it was migrated to another node",
            _ => "it has crashed",
        };
        Error::conflict(format!("guest {} {what}: {why}", self.handle.uid))
    }
}
