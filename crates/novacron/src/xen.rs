//! The Xen driver's settings, its start, and its checks for `novacron doctor`.

use std::sync::Arc;

use anyhow::{Result, anyhow};
use novacron_agent::HostFacts;
use novacron_driver::MissingDriver;
use novacron_driver_qemu::doctor::{Finding, Verdict};
use novacron_driver_xen::XenHypervisor;
use novacron_model::compute::driver::Driver;
use serde::{Deserialize, Serialize};

use crate::data_dir::DataDir;
use crate::drivers::{HostDrivers, QEMU_CHECKS};

#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    pub enabled: bool,
}

/// Opens the Xen driver, and gives the node the capacity of the Xen host instead of that of dom0.
/// The guests of other drivers would run in dom0, so the node has none.
pub async fn open(data: &DataDir, host: &mut HostFacts) -> Result<HostDrivers> {
    let opened = XenHypervisor::new(data.path()).await;
    let xen = opened.map_err(|error| anyhow!(error.with_hint()))?;
    (host.cpus, host.memory) = xen.capacity();
    host.cells.clear();

    let qemu = Arc::new(MissingDriver::new(Driver::Qemu));
    Ok(HostDrivers { qemu, others: vec![Arc::new(xen)], guest_user: None })
}

/// On a Xen node, replaces the findings about QEMU with one about Xen.
pub async fn update_findings(settings: &Settings, findings: &mut Vec<Finding>) {
    if !settings.enabled {
        return;
    }

    // The check of Xen also covers the privileges.
    findings.retain(|finding| !QEMU_CHECKS.contains(&finding.check) && finding.check != "rights");
    let (verdict, sentence, todo) = match novacron_driver_xen::check_host().await {
        Ok(version) => (Verdict::Ok, format!("this host is the dom0 of Xen {version}"), None),
        Err(error) => (Verdict::Fail, error.message, error.hint),
    };
    findings.insert(0, Finding { check: "Xen", verdict, sentence, todo });
}
