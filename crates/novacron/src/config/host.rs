//! The `[host]` settings: the commands that update, reboot and power off this host.

use std::path::Path;

use anyhow::{Result, bail};
use novacron_host::commands::HostCommands;
use novacron_model::Seconds;
use serde::{Deserialize, Serialize};

const TIMEOUT: std::ops::RangeInclusive<Seconds> = Seconds(1)..=Seconds(86_400);

#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Host {
    pub update_command: Option<String>,
    pub update_timeout: Seconds,
    pub reboot_command: Option<String>,
    pub power_off_command: Option<String>,
}

impl Default for Host {
    fn default() -> Self {
        Self {
            update_command: None,
            update_timeout: Seconds(3600),
            reboot_command: None,
            power_off_command: None,
        }
    }
}

impl Host {
    pub(super) fn check(&self) -> Result<()> {
        if !TIMEOUT.contains(&self.update_timeout) {
            bail!("[host] update_timeout must be between one second and one day");
        }
        Ok(())
    }

    pub fn commands(&self, data_dir: &Path) -> HostCommands {
        HostCommands {
            dir: data_dir.join("host"),
            update: self.update_command.clone(),
            reboot: self.reboot_command.clone(),
            power_off: self.power_off_command.clone(),
            timeout: self.update_timeout,
        }
    }
}
