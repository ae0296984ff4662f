//! Opens the drivers that the settings enable on this host.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use novacron_driver::{Hypervisor, MissingDriver};
use novacron_driver_container::engine::{Engine, UserNamespace};
use novacron_driver_container::{ContainerDriver, RegistryPolicy};
use novacron_driver_containerd::Containerd;
use novacron_driver_docker::Docker;
use novacron_driver_qemu::doctor::{Finding, Verdict};
use novacron_driver_qemu::{QemuConfig, QemuHypervisor};
use novacron_model::compute::driver::Driver;
use novacron_network::linux::GuestUser;
use novacron_network::namespace::find_program;
use serde::{Deserialize, Serialize};

use crate::config::Config;
use crate::data_dir::{self, DataDir};

/// The findings of `doctor` that concern only QEMU.
pub const QEMU_CHECKS: [&str; 8] =
    ["QEMU", "TPM", "acceleration", "cgroups", "firmware", "memory", "sandbox", "test VM"];

const ENGINE_TIMEOUT: Duration = Duration::from_secs(5);

/// The `[containers]` settings.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ContainerSettings {
    pub containerd: Option<PathBuf>,
    pub docker: Option<PathBuf>,
    pub ctr: Option<PathBuf>,
    pub insecure_registries: Vec<String>,
    /// Run containerd's containers in a user namespace. Default: on new installations.
    pub user_namespaces: Option<bool>,
}

pub struct HostDrivers {
    pub qemu: Arc<dyn Hypervisor>,
    pub others: Vec<Arc<dyn Hypervisor>>,
    /// The user ID of each QEMU guest, if guests run as dedicated users.
    pub guest_user: Option<GuestUser>,
}

pub fn qemu_config(config: &Config, data: &DataDir) -> QemuConfig {
    QemuConfig {
        binary: config.qemu.binary.clone(),
        cpu_without: config.qemu.cpu_without.clone(),
        own_users: config.qemu.own_users,
        backup_scratch_dir: config.qemu.backup_scratch_dir.clone(),
        ..QemuConfig::new(data.path())
    }
}

/// Opens the container drivers and QEMU. Fails if QEMU is enabled, unusable, and the only driver.
/// Other problems become `remarks`.
pub async fn open(
    config: &Config,
    data: &DataDir,
    remarks: &mut Vec<String>,
) -> Result<HostDrivers> {
    let qemu = Arc::new(MissingDriver::new(Driver::Qemu));
    let mut drivers = HostDrivers { qemu, others: Vec::new(), guest_user: None };

    drivers.others.extend(open_containers(&config.containers, data, remarks).await?);
    if !drivers.others.is_empty() {
        // Without QEMU, the firewall need not treat root as a guest, which would block the
        // connections of load balancers to managed networks.
        drivers.guest_user = Some(novacron_network::guest_id);
    }

    if !config.qemu.enabled {
        return Ok(drivers);
    }
    match QemuHypervisor::new(qemu_config(config, data)).await {
        Ok(qemu) => {
            remarks.extend(qemu.remarks());
            drivers.guest_user = qemu.guest_user();
            drivers.qemu = Arc::new(qemu);
        }
        Err(error) if drivers.others.is_empty() => {
            return Err(error).context("`novacron doctor` lists the missing packages");
        }
        Err(error) => {
            remarks.push(format!("runs no QEMU VMs: {}", error.message));
            if !config.qemu.own_users {
                // Guests that an earlier daemon started may still run as root.
                drivers.guest_user = None;
            }
        }
    }
    Ok(drivers)
}

async fn open_containers(
    settings: &ContainerSettings,
    data: &DataDir,
    remarks: &mut Vec<String>,
) -> Result<Vec<Arc<dyn Hypervisor>>> {
    let engines = engines(settings, data.path());
    let is_root = rustix::process::geteuid().is_root();
    ensure!(is_root || engines.is_empty(), "[containers] needs a daemon that runs as root");

    let mut drivers: Vec<Arc<dyn Hypervisor>> = Vec::new();
    for engine in engines {
        remarks.extend(user_namespace_warning(&*engine).await);
        let registries = RegistryPolicy {
            insecure: settings.insecure_registries.clone(),
            is_denied: |address| novacron_http::address::is_denied(address, &[], &[]),
        };
        drivers.push(Arc::new(ContainerDriver::new(engine, data.path(), registries).await));
    }
    Ok(drivers)
}

/// Present if the engine's containers have no user namespace.
async fn user_namespace_warning(engine: &dyn Engine) -> Option<String> {
    let found = tokio::time::timeout(ENGINE_TIMEOUT, engine.user_namespace()).await.ok()?.ok()?;
    let UserNamespace::Absent(reason) = found else { return None };
    Some(format!("{} containers have no user namespace: {reason}", engine.driver()))
}

fn engines(settings: &ContainerSettings, data: &Path) -> Vec<Arc<dyn Engine>> {
    let mut engines: Vec<Arc<dyn Engine>> = Vec::new();
    if let Some(socket) = &settings.containerd {
        let ctr = settings.ctr.clone().unwrap_or_else(|| "ctr".into());
        let maps_users = settings.user_namespaces.unwrap_or_else(|| !data_dir::is_from_0_2(data));
        engines.push(Arc::new(Containerd::new(socket.clone(), ctr, maps_users)));
    }
    if let Some(socket) = &settings.docker {
        engines.push(Arc::new(Docker::new(socket.clone())));
    }
    engines
}

/// Adds the container engines to the findings of `doctor`, and drops those of a disabled QEMU.
pub async fn update_findings(config: &Config, data: &Path, findings: &mut Vec<Finding>) {
    if !config.qemu.enabled {
        findings.retain(|finding| !QEMU_CHECKS.contains(&finding.check));
    }

    let engines = engines(&config.containers, data);
    for engine in &engines {
        let (verdict, sentence, todo) = match engine.version().await {
            Ok(version) => (Verdict::Ok, format!("version {version}"), None),
            Err(error) => (Verdict::Fail, error.message, error.hint),
        };
        findings.push(Finding { check: engine.driver().as_str(), verdict, sentence, todo });

        if let Some(sentence) = user_namespace_warning(&**engine).await {
            let todo = Some(
                "set `user_namespaces = true` for containerd, or Docker's `userns-remap`".into(),
            );
            findings.push(Finding { check: "containers", verdict: Verdict::Warn, sentence, todo });
        }
    }

    let programs =
        [("slirp4netns", "slirp4netns", "user networks"), ("mke2fs", "e2fsprogs", "volumes")];
    for (program, package, feature) in programs {
        if !engines.is_empty() && find_program(program).is_none() {
            let sentence = format!("{program} is not installed: containers cannot use {feature}");
            let todo = Some(format!("sudo apt install {package}"));
            findings.push(Finding { check: "containers", verdict: Verdict::Warn, sentence, todo });
        }
    }
}
