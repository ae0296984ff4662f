//! Brings hot-plugged CPUs and memory online through the guest agent. Some Linux distributions,
//! such as Debian, leave them offline. Without an agent, or with one that lacks these commands (as
//! on Windows, which needs none), nothing is done.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use novacron_base::task::spawn;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::compute::Dimm;
use crate::guest::Guest;
use crate::qga::QgaError;
use crate::qga::error_text::is_not_found_on_linux;

/// How long the guest's kernel may take to notice a new device.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a new memory block before listing all blocks.
const QUICK_NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
/// Linux's smallest memory block on x86-64.
const BLOCK_SIZE_MIN: u64 = 128 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Movable memory can be unplugged, but the kernel cannot use it for itself. This much of it per
/// byte of boot memory is safe; Linux's `auto-movable` policy has the same default.
const MOVABLE_RATIO: u64 = 3;

impl Guest {
    /// Called when the agent starts or the guest resumes. Devices may have been added before, and
    /// after a reboot the guest finds its memory modules offline again.
    pub(crate) fn online_hotplugged(self: &Arc<Self>) {
        if !self.agent_present() {
            return;
        }

        let guest = Arc::clone(self);
        spawn(async move {
            guest.online_memory().await;

            let cpus = guest.cpu_counts().await.unwrap_or_default();
            if cpus.hot_plugged > 0 {
                guest.online_cpus(cpus.total, cpus.hot_plugged).await;
            }
        });
    }

    /// Brings the last `added` of `total` CPUs online.
    pub(super) async fn online_cpus(&self, total: usize, added: usize) {
        let new_cpus = |cpus: &[Value]| -> Vec<Value> {
            let mut cpus = cpus.to_vec();
            cpus.sort_by_key(|cpu| cpu["logical-id"].as_u64());
            cpus.into_iter().skip(total.saturating_sub(added)).collect()
        };
        // Linux creates a CPU's directory before its file `online`. In between, the agent reports
        // the CPU as online, and as one that cannot be taken offline.
        let is_complete = |cpus: &[Value]| {
            cpus.len() >= total && new_cpus(cpus).iter().all(|cpu| cpu["can-offline"] == true)
        };

        let online = async {
            self.require_running().await?;

            // The agent for Windows, whose list would never be complete, refuses this command.
            self.agent("guest-set-vcpus", json!({"vcpus": []})).await?;

            let cpus = self.list_when("guest-get-vcpus", is_complete).await?;
            // A call may set only some of the CPUs in its list, so each gets its own.
            for cpu in new_cpus(&cpus).iter().filter(|cpu| cpu["online"] == false) {
                let vcpus = json!([{"logical-id": cpu["logical-id"], "online": true}]);
                self.agent("guest-set-vcpus", json!({"vcpus": vcpus})).await?;
            }
            Ok::<(), QgaError>(())
        };

        if let Err(error) = online.await {
            tracing::debug!(uid = %self.handle.uid, %error, "new CPUs are left to the guest");
        }
    }

    /// Brings the memory of all modules online.
    pub(super) async fn online_memory(&self) {
        let dimms = self.dimms().await.unwrap_or_default();
        if let Err(error) = self.online_dimms(&dimms).await {
            tracing::debug!(uid = %self.handle.uid, %error, "new memory is left to the guest");
        }
    }

    /// Brings the modules after the first `kept` online as movable memory, which can be unplugged
    /// again. It avoids listing the guest's memory blocks, which takes the guest agent longest.
    ///
    /// Returns `true` only if there are such modules and all their blocks were brought online.
    /// Errors are dropped, because the caller then falls back to [`Self::online_memory`].
    pub(super) async fn online_added_memory(&self, kept: usize) -> bool {
        let dimms = self.dimms().await.unwrap_or_default();
        let Some(first_added) = dimms.get(kept) else { return false };
        let Some(last) = dimms.last() else { return false };
        let start = first_added.address;
        let end = last.address + last.size;

        // The guest's kernel cannot use movable memory for itself, so at most `MOVABLE_RATIO` times
        // the boot memory may be movable. Modules beyond that limit are left to the fallback. So is
        // a paused guest, whose agent would not respond.
        let movable_end = dimms[0].address + self.movable_bytes(&dimms).await;
        if end > movable_end || self.require_running().await.is_err() {
            return false;
        }

        // A block's file appears only when the guest's kernel has noticed the module.
        let Ok(block_size) = self.memory_block_size().await else { return false };
        let deadline = Instant::now() + QUICK_NOTICE_TIMEOUT;
        for block in start / block_size..end / block_size {
            while let Err(error) = self.online_movable(block).await {
                let is_absent =
                    matches!(error, QgaError::Refused(why) if is_not_found_on_linux(&why));
                if !is_absent || Instant::now() > deadline {
                    return false;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        true
    }

    async fn memory_block_size(&self) -> Result<u64, QgaError> {
        let info = self.agent("guest-get-memory-block-info", Value::Null).await?;
        // The guest chooses the value, and each block takes several commands.
        Ok(info["size"].as_u64().unwrap_or(0).max(BLOCK_SIZE_MIN))
    }

    async fn movable_bytes(&self, dimms: &[Dimm]) -> u64 {
        let sizes = self.call("query-memory-size-summary", Value::Null).await.unwrap_or_default();
        movable_bytes(dimms, sizes["base-memory"].as_u64().unwrap_or(0))
    }

    /// Brings the modules' offline blocks online. `dimms` must be in the order of their addresses.
    ///
    /// The first blocks become movable memory, which can be unplugged again. The guest's kernel
    /// cannot use that for itself, so it is limited to [`MOVABLE_RATIO`] times the boot memory.
    async fn online_dimms(&self, dimms: &[Dimm]) -> Result<(), QgaError> {
        let (Some(first), Some(last)) = (dimms.first(), dimms.last()) else { return Ok(()) };
        self.require_running().await?;

        let block_size = self.memory_block_size().await?;
        let start = first.address / block_size;
        let end = (last.address + last.size) / block_size;

        // The guest's kernel needs time to notice a module, so the list is polled for its last
        // block.
        let has_last = |blocks: &[Value]| {
            blocks.iter().any(|block| block["phys-index"] == end.saturating_sub(1))
        };
        let blocks = self.list_when("guest-get-memory-blocks", has_last).await?;

        let offline = blocks.iter().filter(|block| block["online"] == false);
        let mut offline: Vec<u64> =
            offline.filter_map(|block| block["phys-index"].as_u64()).collect();
        offline.retain(|index| (start..end).contains(index));
        offline.sort_unstable();

        let movable_end = start + self.movable_bytes(dimms).await / block_size;
        for index in offline {
            if index < movable_end && self.online_movable(index).await.is_ok() {
                continue;
            }
            // Otherwise the guest chooses the zone: the block is usable, but may not be removable.
            let blocks = json!([{"phys-index": index, "online": true}]);
            self.agent("guest-set-memory-blocks", json!({"mem-blks": blocks})).await?;
        }
        Ok(())
    }

    /// The agent's own command cannot choose the zone, so this writes to sysfs.
    async fn online_movable(&self, block: u64) -> Result<(), QgaError> {
        let path = format!("/sys/devices/system/memory/memory{block}/state");
        let file = self.agent("guest-file-open", json!({"path": path, "mode": "w"})).await?;

        let write = json!({"handle": file, "buf-b64": BASE64.encode("online_movable")});
        let written = self.agent("guest-file-write", write).await;
        let closed = self.agent("guest-file-close", json!({"handle": file})).await;
        written.and(closed).map(drop)
    }

    /// Fails at once for a paused guest, whose agent would not respond.
    async fn require_running(&self) -> Result<(), QgaError> {
        let is_running = self.run_state().await.is_ok_and(|state| state == "running");
        if is_running { Ok(()) } else { Err(QgaError::NoResponse) }
    }

    /// Repeats a query until its list is complete, and returns the last list.
    async fn list_when(
        &self,
        command: &str,
        is_complete: impl Fn(&[Value]) -> bool,
    ) -> Result<Vec<Value>, QgaError> {
        self.require_running().await?;

        let started = Instant::now();
        loop {
            let is_late = started.elapsed() > NOTICE_TIMEOUT;
            match self.agent(command, Value::Null).await {
                Ok(Value::Array(list)) if is_late || is_complete(&list) => return Ok(list),
                // The agent fails on a device whose sysfs files do not all exist yet.
                Ok(_) | Err(QgaError::Refused(_)) if !is_late => sleep(POLL_INTERVAL).await,
                Ok(_) => return Ok(Vec::new()),
                Err(error) => return Err(error),
            }
        }
    }
}

/// The size of the first modules that together stay within [`MOVABLE_RATIO`].
fn movable_bytes(dimms: &[Dimm], boot_memory: u64) -> u64 {
    let mut total = 0;
    for dimm in dimms {
        if total + dimm.size > boot_memory * MOVABLE_RATIO {
            break;
        }
        total += dimm.size;
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_modules_within_the_ratio_are_movable() {
        let dimms = [1, 2, 1].map(|size| Dimm { address: 0, size });
        assert_eq!([0, 1, 2].map(|boot| movable_bytes(&dimms, boot)), [0, 3, 4]);
    }
}
