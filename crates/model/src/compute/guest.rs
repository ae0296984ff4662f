//! How a guest boots and how it is found again. Drivers share these types with image import and the
//! fencing watchdogs.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::driver::Driver;

/// How a guest boots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Boot {
    /// The firmware boots the drives in their order.
    Firmware,
    Kernel {
        kernel: PathBuf,
        initrd: Option<PathBuf>,
        /// Kernel command line.
        cmdline: String,
    },
}

/// Identifies a started guest, even across daemon restarts. Stored with the VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handle {
    pub driver: String,
    pub uid: Uuid,
    pub epoch: u64,
    /// The driver's own identifier of this run of the guest. No other code interprets it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The guest's process on this host; zero if it has none.
    #[serde(default)]
    pub pid: u32,
    /// Clock ticks after boot at which the process started (field 22 of `/proc/PID/stat`).
    #[serde(default)]
    pub start_ticks: u64,
    /// The host's boot id when the guest started; empty if the guest survives a reboot of it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub boot_id: String,
}

impl Handle {
    /// The handle of a guest that is not a process of this host.
    pub fn opaque(driver: Driver, uid: Uuid, epoch: u64, id: impl Into<String>) -> Self {
        let driver = driver.as_str().to_owned();
        let id = id.into();
        Self { driver, uid, epoch, id, pid: 0, start_ticks: 0, boot_id: String::new() }
    }

    /// The ID of the guest's process on this host, if it has one.
    pub fn process(&self) -> Option<u32> {
        (self.pid != 0).then_some(self.pid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The agent compares stored handles as JSON, so an old one must be written back unchanged.
    #[test]
    fn a_handle_of_the_first_release_is_preserved() {
        let stored = serde_json::json!({
            "driver": "qemu", "uid": Uuid::nil(), "epoch": 3, "pid": 42, "start_ticks": 7,
            "boot_id": "b",
        });
        let handle: Handle = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(handle.process(), Some(42));
        assert_eq!(serde_json::to_value(handle).unwrap(), stored);
        assert_eq!(Handle::opaque(Driver::Xen, Uuid::nil(), 1, "5").process(), None);
    }
}
