//! Keeps I/O threads away from the versions of QEMU in which a backup would crash the guest.
//!
//! Before 8.1, `blockdev-add` does not lock the I/O thread of the node that it builds on, and aborts
//! if a request is in flight. QEMU's commit aa269ff888 belongs to the series that fixed it.

use novacron_model::{Error, Result};
use serde_json::Value;

use crate::guest::Guest;

const SAFE_SINCE: [u64; 2] = [8, 1];

/// Why new guests of a QEMU such as `7.2.22` get no I/O threads.
pub(super) fn why_unavailable(qemu_version: &str) -> Option<&'static str> {
    let is_old = qemu_version.split('.').flat_map(str::parse::<u64>).lt(SAFE_SINCE);
    is_old.then_some("they need QEMU 8.1")
}

impl Guest {
    /// Asks the process, which may be older than the installed QEMU or than this daemon.
    pub(super) async fn has_io_threads(&self) -> Result<bool> {
        Ok(self.call("query-iothreads", Value::Null).await?[0].is_object())
    }

    /// Refuses the backup of a guest that an earlier release gave I/O threads in such a QEMU.
    pub(super) async fn check_io_threads(&self) -> Result<()> {
        let reply = self.call("query-version", Value::Null).await?;
        let version = ["major", "minor"].map(|part| reply["qemu"][part].as_u64());
        if version >= SAFE_SINCE.map(Some) || !self.has_io_threads().await? {
            return Ok(());
        }

        let message = "a backup could crash the guest, which has I/O threads in a QEMU before 8.1";
        Err(Error::unsupported(message).hint("live-migrate or restart the VM once"))
    }
}
