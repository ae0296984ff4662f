//! Remembers the host's disks, to notice one that has vanished or stopped answering.

use std::path::Path;
use std::{fs, io, mem};

use novacron_base::file::AtomicFile;
use novacron_model::Time;
use serde::{Deserialize, Serialize};

use super::{DISKS_MAX, DiskHealth, Scan};

/// Every disk that has reported its health and was not forgotten since.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskInventory {
    pub present: Vec<DiskHealth>,
    /// Other disks may have their device names by now.
    pub missing: Vec<DiskHealth>,
    /// Identifies the last request to forget disks. It is never compared with a clock.
    pub forgotten_at: Option<Time>,
}

impl DiskInventory {
    /// It is empty if the file does not exist.
    pub fn load(path: &Path) -> io::Result<Self> {
        match fs::read(path) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    pub fn save(&self, path: &Path) -> io::Result<()> {
        AtomicFile::new(path).private().write(serde_json::to_vec(self)?)
    }

    /// Reads all disks. If `smartctl` cannot list them, the known ones count as unreadable.
    pub async fn refresh(&mut self) {
        let scan = Scan::run().await.unwrap_or_else(|| Scan {
            unreadable: self.present.iter().map(|disk| disk.device.clone()).collect(),
            ..Scan::default()
        });
        self.apply(scan);
    }

    pub fn has_unavailable(&self) -> bool {
        !self.missing.is_empty() || self.present.iter().any(|disk| disk.is_unreadable)
    }

    /// Drops the missing and unreadable disks. One that answers later is watched again.
    pub fn forget_unavailable(&mut self, requested_at: Time) {
        self.missing.clear();
        self.present.retain(|disk| !disk.is_unreadable);
        self.forgotten_at = Some(requested_at);
    }

    fn apply(&mut self, scan: Scan) {
        let mut silent = mem::replace(&mut self.present, scan.disks);
        silent.retain(|disk| !disk.is_among(&self.present));
        self.missing.retain(|disk| !disk.is_among(&self.present));

        for mut disk in silent {
            disk.is_unreadable = scan.unreadable.contains(&disk.device);
            if disk.is_unreadable || scan.in_standby.contains(&disk.device) {
                self.present.push(disk);
            } else {
                self.missing.push(disk);
            }
        }
        self.missing.truncate(DISKS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn healthy(serial: &str) -> Value {
        json!({"serial_number": serial, "smart_status": {"passed": true}})
    }

    /// smartctl exits with 2 if it cannot open a device (`smartctl.cpp`), and with the status of
    /// `--nocheck` for one in standby (`ataprint.cpp`, `scsiprint.cpp`).
    fn exited(status: u64) -> Value {
        json!({"smartctl": {"exit_status": status}})
    }

    /// Names the devices in the order of their reports, as the kernel does.
    fn scan(reports: &[Value]) -> Scan {
        let mut scan = Scan::default();
        for (report, letter) in reports.iter().zip('a'..='z') {
            scan.add(format!("/dev/sd{letter}"), report);
        }
        scan
    }

    #[test]
    fn a_disk_is_missing_although_another_has_its_name() {
        let mut inventory = DiskInventory::default();
        inventory.apply(scan(&[healthy("A"), healthy("B")]));
        inventory.apply(scan(&[healthy("B")]));
        assert_eq!(inventory.missing, scan(&[healthy("A")]).disks);

        inventory.apply(scan(&[healthy("B"), healthy("A"), healthy("A")]));
        assert!(!inventory.has_unavailable());
        assert_eq!(inventory.present.len(), 2);
    }

    #[test]
    fn a_disk_that_cannot_be_opened_differs_from_one_in_standby() {
        let mut inventory = DiskInventory::default();
        inventory.apply(scan(&[healthy("A"), healthy("B")]));
        inventory.apply(scan(&[exited(2), exited(3)]));
        assert!(inventory.present[0].is_unreadable);
        assert!(!inventory.present[1].is_unreadable);

        inventory.forget_unavailable(Time(1));
        inventory.apply(scan(&[exited(2), exited(3)]));
        assert!(!inventory.has_unavailable());
        assert_eq!(inventory.present.len(), 1);
    }
}
