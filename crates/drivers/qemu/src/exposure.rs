//! Finds the defects of QEMU to which a running guest is exposed, and refuses the operations that
//! would trigger them.
//!
//! A guest lacks a workaround if an earlier release has started it, or if it has come from a fixed
//! QEMU. So everything here is read from the process, and nothing from what the driver intended.

use novacron_model::compute::qemu_defect::{
    IO_THREAD_BACKUP_CRASH, IO_THREAD_RACES, IO_THREAD_RBD_CRASH, IO_URING_STALL,
    PARTIAL_ZERO_WRITE, QemuDefect, SATA_TRIM_DEADLOCK, SUBCLUSTER_ZERO_WRITE,
};
use novacron_model::{Error, Result};
use serde_json::{Value, json};

use crate::guest::Guest;
use crate::qmp::items;
use crate::tuning::TuningRecord;

impl Guest {
    /// The defects that the process has, and that nothing keeps its guest from triggering.
    pub(super) async fn exposures(&self) -> Result<Vec<&'static QemuDefect>> {
        let version = self.qemu_version().await?;
        let nodes = self.block_nodes().await?;
        let has_io_threads = self.has_io_threads().await?;
        let has_rbd = nodes.iter().any(|node| node["drv"] == "rbd");

        // The filter takes over the detection of zeros. Scratch images never had it.
        let is_unfiltered = |node: &&Value| {
            node["drv"] == "qcow2" && node["ro"] == false && node["detect_zeroes"] != "off"
        };
        let (with_subclusters, plain): (Vec<&Value>, Vec<&Value>) = nodes
            .iter()
            .filter(is_unfiltered)
            .partition(|node| node["image"]["format-specific"]["data"]["extended-l2"] == true);

        let triggers: [(&'static QemuDefect, bool); _] = [
            (&SUBCLUSTER_ZERO_WRITE, !with_subclusters.is_empty()),
            (&PARTIAL_ZERO_WRITE, !plain.is_empty()),
            (&SATA_TRIM_DEADLOCK, self.can_trim_sata()?),
            (&IO_THREAD_RBD_CRASH, has_io_threads && has_rbd),
            (&IO_THREAD_BACKUP_CRASH, has_io_threads),
            (&IO_THREAD_RACES, has_io_threads),
            (&IO_URING_STALL, TuningRecord::read(&self.run)?.uses_io_uring()),
        ];
        let mut exposures = Vec::new();
        for (defect, has_trigger) in triggers {
            if has_trigger && defect.affects(&version) {
                exposures.push(defect);
            }
        }
        Ok(exposures)
    }

    /// Refuses an operation if the guest is exposed to one of the `defects` that it would trigger.
    pub(super) async fn refuse_if_exposed(&self, defects: &[&QemuDefect]) -> Result<()> {
        for defect in self.exposures().await? {
            // Many guests never trim, and should keep their backups until their next start.
            let is_dormant = *defect == SATA_TRIM_DEADLOCK && !self.may_have_trimmed().await?;
            if defects.contains(&defect) && !is_dormant {
                return Err(refusal(defect));
            }
        }
        Ok(())
    }

    /// Whether the guest may have trimmed a SATA disk since it started.
    async fn may_have_trimmed(&self) -> Result<bool> {
        // The counters do not include what the guest has done in an earlier process.
        if self.has_argument("\0-incoming\0")? {
            return Ok(true);
        }

        let statistics = self.call("query-blockstats", Value::Null).await?;
        for device in items(&statistics).filter(|device| device["stats"]["unmap_operations"] != 0) {
            let kind = json!({"path": device["qdev"], "property": "type"});
            if self.call("qom-get", kind).await? == "ide-hd" {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Refuses to open a Ceph disk in a guest that it would expose.
    pub(super) async fn check_can_open_rbd(&self) -> Result<()> {
        let is_affected = IO_THREAD_RBD_CRASH.affects(&self.qemu_version().await?);
        if is_affected && self.has_io_threads().await? {
            return Err(refusal(&IO_THREAD_RBD_CRASH));
        }
        Ok(())
    }
}

fn refusal(defect: &QemuDefect) -> Error {
    let message = format!(
        "the guest lacks the workaround for QEMU's defect {}: {}",
        defect.id, defect.description
    );
    Error::unsupported(message).hint(format!("{} once", defect.remedy()))
}
