//! Encrypted volumes, and the recovery of their keys from the automatic state backups.

use std::fs;

use serde_json::Value;

use super::{Content, FIRST_NODE, Site, files_in, view};
use crate::support::daemon::eventually;

impl Site {
    /// An encrypted volume cannot be exported, so this reads a decrypted copy.
    pub(super) fn read_encrypted(&self, volume: &Value) -> Result<Content, String> {
        let clone = ["volume", "clone", view::name(volume), "decrypted", "--encrypted=false"];
        let output = self.daemon.cli(&clone);
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }

        let content = self.read_volume(&self.call("GET", "volumes/decrypted"));
        self.daemon.run(&["volume", "delete", "decrypted", "--yes"]);
        content
    }

    /// Restores the saved state, whose keys are outdated, and then the newest automatic backup.
    pub(super) fn restore_state_and_recover_keys(&mut self) -> Result<(), String> {
        let backups = self.path(FIRST_NODE).join("backups");
        let read_interim = || fs::read(backups.join("state-interim.backup")).ok();
        let wait_for_backup_after = |previous: &Option<Vec<u8>>| {
            eventually("a backup of the keys", || {
                let found = read_interim();
                found.is_some() && found != *previous
            });
        };

        // A daemon backs up the keys when it starts.
        self.daemon.stop();
        let previous = read_interim();
        self.start_daemon();
        wait_for_backup_after(&previous);
        self.daemon.stop();

        let newest = read_interim();
        self.start_from_state(&self.path("state"));
        wait_for_backup_after(&newest);

        let file = files_in(&backups).into_keys().find(|file| fs::read(file).ok() == newest);
        let file = file.ok_or("the state backup with the newest keys is gone")?;
        self.daemon.stop();
        self.start_from_state(&file);
        Ok(())
    }
}
