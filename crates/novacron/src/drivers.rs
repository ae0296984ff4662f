//! Opens the drivers that the settings enable on this host.

use std::sync::Arc;

use anyhow::{Context, Result};
use novacron_driver::{Hypervisor, MissingDriver};
use novacron_driver_qemu::{QemuConfig, QemuHypervisor};
use novacron_model::compute::driver::Driver;
use novacron_network::linux::GuestUser;

use crate::config::Config;
use crate::data_dir::DataDir;

pub struct HostDrivers {
    pub qemu: Arc<dyn Hypervisor>,
    pub others: Vec<Arc<dyn Hypervisor>>,
    /// The user ID of each QEMU guest, if guests run as dedicated users.
    pub guest_user: Option<GuestUser>,
}

/// Fails if QEMU is enabled, unusable, and the only driver. Other problems become `remarks`.
pub async fn open(
    config: &Config,
    data: &DataDir,
    remarks: &mut Vec<String>,
) -> Result<HostDrivers> {
    let qemu = Arc::new(MissingDriver::new(Driver::Qemu));
    let mut drivers = HostDrivers { qemu, others: Vec::new(), guest_user: None };
    if !config.qemu.enabled {
        return Ok(drivers);
    }
    let qemu = QemuConfig {
        binary: config.qemu.binary.clone(),
        cpu_without: config.qemu.cpu_without.clone(),
        own_users: config.qemu.own_users,
        ..QemuConfig::new(data.path())
    };
    match QemuHypervisor::new(qemu).await {
        Ok(qemu) => {
            remarks.extend(qemu.remarks());
            drivers.guest_user = qemu.guest_user();
            drivers.qemu = Arc::new(qemu);
        }
        Err(error) if drivers.others.is_empty() => {
            return Err(error).context("`novacron doctor` says what to install");
        }
        Err(error) => remarks.push(format!("runs no QEMU VMs: {}", error.message)),
    }
    Ok(drivers)
}
