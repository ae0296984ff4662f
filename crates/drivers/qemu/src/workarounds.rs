//! Chooses the workarounds for the [known defects](novacron_model::compute::qemu_defect) of a QEMU.
//!
//! A new process gets those of the installed binary. A disk that is added to a running process gets
//! those of that process, which may be older.

use novacron_model::Result;
use novacron_model::compute::qemu_defect::{
    IO_THREAD_BACKUP_CRASH, IO_THREAD_RACES, IO_THREAD_RBD_CRASH, IO_URING_STALL,
    PARTIAL_ZERO_WRITE, SATA_TRIM_DEADLOCK,
};
use serde_json::Value;

use crate::Shared;
use crate::guest::Guest;

/// The workarounds that one build of QEMU needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Workarounds {
    /// Also for a guest without a Ceph disk, because its volumes can move there while it runs.
    pub no_io_threads: bool,
    pub no_io_uring: bool,
    /// Writable qcow2 disks get the [filter](crate::zero_filter), with or without subclusters.
    pub zero_filter: bool,
    /// The guest sees this, so it applies only to a cold start.
    pub no_sata_trim: bool,
}

impl Workarounds {
    pub fn for_version(version: &str) -> Self {
        let io_thread_defects = [IO_THREAD_BACKUP_CRASH, IO_THREAD_RACES, IO_THREAD_RBD_CRASH];
        Self {
            no_io_threads: io_thread_defects.iter().any(|defect| defect.affects(version)),
            no_io_uring: IO_URING_STALL.affects(version),
            zero_filter: PARTIAL_ZERO_WRITE.affects(version),
            no_sata_trim: SATA_TRIM_DEADLOCK.affects(version),
        }
    }
}

impl Shared {
    /// The workarounds of a process that starts now: all of them if its version cannot be read.
    pub(super) async fn workarounds(&self) -> Workarounds {
        let version = self.installed.read(&self.config.binary).await;
        Workarounds::for_version(&version.unwrap_or_default())
    }
}

impl Guest {
    pub(super) async fn workarounds(&self) -> Result<Workarounds> {
        Ok(Workarounds::for_version(&self.qemu_version().await?))
    }

    pub(super) async fn qemu_version(&self) -> Result<String> {
        let reply = self.call("query-version", Value::Null).await?;
        let qemu = &reply["qemu"];
        Ok(format!("{}.{}.{}", qemu["major"], qemu["minor"], qemu["micro"]))
    }

    pub(super) async fn has_io_threads(&self) -> Result<bool> {
        Ok(self.call("query-iothreads", Value::Null).await?[0].is_object())
    }
}
