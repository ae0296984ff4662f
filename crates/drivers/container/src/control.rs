//! The capabilities of a live container: pausing, limits, logs, port forwards and metrics.

use async_trait::async_trait;
use futures::StreamExt;
use novacron_base::task::spawn;
use novacron_driver::{
    Control, Duplex, Forward, Handle, LiveResize, Metrics, PortForwards, Serial, not_running,
};
use novacron_model::compute::driver::Capability;
use novacron_model::monitoring::metrics::Counters;
use novacron_model::{Bytes, Error, Result};
use tokio::io::AsyncWriteExt;
use uuid::Uuid;

use crate::engine::{Limits, Status};
use crate::{ContainerDriver, cgroup, network, signal};

const PIPE_BYTES: usize = 64 << 10;

impl ContainerDriver {
    async fn set_paused(&self, handle: &Handle, paused: bool) -> Result<()> {
        self.live_run(handle)?;

        let dir = self.dir(handle.uid);
        if (self.engine.status(&dir).await? == Status::Paused) != paused {
            self.engine.set_paused(&dir, paused).await?;
            self.notify(handle.uid, if paused { "STOP" } else { "RESUME" });
        }
        Ok(())
    }
}

#[async_trait]
impl Control for ContainerDriver {
    async fn pause(&self, handle: &Handle) -> Result<()> {
        self.set_paused(handle, true).await
    }

    async fn resume(&self, handle: &Handle) -> Result<()> {
        self.set_paused(handle, false).await
    }

    async fn reset(&self, _handle: &Handle) -> Result<()> {
        self.engine.driver().require(Capability::Reset)
    }
}

#[async_trait]
impl LiveResize for ContainerDriver {
    async fn resize(&self, handle: &Handle, cpus: u32, memory: Bytes) -> Result<()> {
        self.live_run(handle)?;

        // With cgroup v2, a lower limit would kill the container.
        if let Some(used) = cgroup::counters(handle.pid).memory.filter(|used| *used > memory) {
            let used = used.round_up(Bytes::MIB);
            return Err(Error::conflict(format!("the container uses {used} of memory")));
        }

        self.engine.set_limits(&self.dir(handle.uid), Limits { cpus, memory }).await
    }
}

#[async_trait]
impl PortForwards for ContainerDriver {
    async fn change_forwards(
        &self,
        handle: &Handle,
        nic: usize,
        to_remove: &[Forward],
        to_add: &[Forward],
    ) -> Result<()> {
        self.live_run(handle)?;
        network::change_forwards(&self.dir(handle.uid), nic, to_remove, to_add).await
    }
}

#[async_trait]
impl Metrics for ContainerDriver {
    async fn totals(&self, handle: &Handle) -> Result<Option<Counters>> {
        let counters = cgroup::counters(handle.pid);
        // Checked last, because the PID may have been reused.
        Ok(signal::process_of(handle)?.map(|_| counters))
    }
}

/// A container's log takes the place of a serial console. It accepts no input.
#[async_trait]
impl Serial for ContainerDriver {
    async fn open(&self, handle: &Handle) -> Result<Box<dyn Duplex>> {
        self.live_run(handle)?;
        let process = signal::process_of(handle)?.ok_or_else(|| not_running(handle.uid))?;
        let mut output = self.engine.follow_log(&self.dir(handle.uid)).await?;

        let (local, remote) = tokio::io::duplex(PIPE_BYTES);
        spawn(async move {
            let (mut input, mut writer) = tokio::io::split(remote);
            let copy = async {
                while let Some(chunk) = output.next().await {
                    if writer.write_all(&chunk).await.is_err() {
                        return;
                    }
                }
            };
            let last_output = async {
                process.ended().await;
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            };
            let mut sink = tokio::io::sink();
            tokio::select! {
                () = copy => {}
                () = last_output => {}
                _ = tokio::io::copy(&mut input, &mut sink) => {}
            }
        });

        Ok(Box::new(local))
    }

    async fn tail(&self, uid: Uuid, limit: u64) -> Result<Vec<u8>> {
        let dir = self.dir(uid);
        if limit == 0 || !dir.path.exists() {
            return Ok(Vec::new());
        }

        self.engine.read_log(&dir, limit).await
    }

    async fn prepend_log(&self, _uid: Uuid, _before: &[u8]) -> Result<()> {
        self.engine.driver().require(Capability::Migration)
    }
}
