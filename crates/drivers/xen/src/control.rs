//! Changes of a live guest: pause, resume, reset and resize.

use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::{Control, Handle, LiveResize};
use novacron_model::{Bytes, Code, Error, Result};
use tokio::time::Instant;

use crate::XenHypervisor;
use crate::xl::{self, DomainState};

/// How long a guest may take to return memory.
const BALLOON_TIMEOUT: Duration = Duration::from_secs(30);
const BALLOON_POLL: Duration = Duration::from_millis(500);
/// Xen counts a few pages of its own as the domain's.
const BALLOON_SLACK: u64 = 2 * Bytes::MIB;

#[async_trait]
impl Control for XenHypervisor {
    async fn pause(&self, handle: &Handle) -> Result<()> {
        self.set_paused(handle, true).await
    }

    async fn resume(&self, handle: &Handle) -> Result<()> {
        self.set_paused(handle, false).await
    }

    async fn reset(&self, handle: &Handle) -> Result<()> {
        let mut live = self.host.live(handle).await?;
        let paused = live.domain.state == DomainState::Paused;
        live.guest.boot(&self.host.networks, paused).await
    }
}

impl XenHypervisor {
    async fn set_paused(&self, handle: &Handle, paused: bool) -> Result<()> {
        let mut live = self.host.live(handle).await?;
        match (live.domain.state, paused) {
            // Xen counts pauses, so a second one would need a second resume.
            (DomainState::Paused, true) | (DomainState::Running, false) => return Ok(()),
            (DomainState::Running, true) => xl::control(&["pause"], live.domain.id, &[]).await?,
            (DomainState::Paused, false) => xl::control(&["unpause"], live.domain.id, &[]).await?,
            (DomainState::Rebooting, _) => live.guest.boot(&self.host.networks, paused).await?,
            _ => return Err(Error::conflict(format!("guest {} has shut down", handle.uid))),
        }

        live.guest.refresh().await.map(drop)
    }

    /// Sets the targets of a domain, which its guest then follows.
    async fn set_size(&self, handle: &Handle, cpus: u32, memory_mib: u64) -> Result<()> {
        let mut live = self.host.live(handle).await?;
        let domain = live.domain.id;
        let dir = live.guest.dir.clone();
        let record = &mut live.guest.run_mut()?.record;
        let config = &record.config;
        if cpus > config.max_cpus || memory_mib > config.max_memory_mib {
            return Err(Error::unsupported(format!(
                "until it is restarted, this Xen guest can have at most {} CPUs and {} MiB",
                config.max_cpus, config.max_memory_mib
            )));
        }

        // Memory comes first, because Xen may refuse it. Each change is recorded at once, because
        // it stays in effect if the next one fails.
        xl::control(&["mem-set"], domain, &[&format!("{memory_mib}m")]).await?;
        record.config.memory_mib = memory_mib;
        dir.save(record)?;

        xl::control(&["vcpu-set", "--ignore-host"], domain, &[&cpus.to_string()]).await?;
        record.config.cpus = cpus;
        dir.save(record)?;

        if record.config.is_capped {
            let scheduler = format!("sched-{}", self.info.scheduler);
            xl::control(&[&scheduler, "-d"], domain, &["-c", &(cpus * 100).to_string()]).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl LiveResize for XenHypervisor {
    async fn resize(&self, handle: &Handle, cpus: u32, memory: Bytes) -> Result<()> {
        let memory_mib = memory.0.div_ceil(Bytes::MIB);
        self.set_size(handle, cpus, memory_mib).await?;

        let deadline = Instant::now() + BALLOON_TIMEOUT;
        loop {
            let held = self.host.live(handle).await?.domain.memory;
            if held.0 <= memory_mib * Bytes::MIB + BALLOON_SLACK {
                return Ok(());
            }

            if Instant::now() >= deadline {
                let message = format!("the guest has not returned its memory and holds {held}");
                return Err(Error::new(Code::Timeout, message)
                    .hint("free memory in the guest, or restart the VM"));
            }
            tokio::time::sleep(BALLOON_POLL).await;
        }
    }
}
