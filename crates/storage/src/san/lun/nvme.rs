//! Connects to an NVMe/TCP subsystem with nvme-cli. The kernel combines the paths and restores them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use futures::future::join_all;
use novacron_model::storage::pool::SanPath;
use novacron_model::{Error, Result};

use super::{Disk, entries, read, run};

/// The controller's directory in sysfs.
pub(super) fn controller(portal: SocketAddr, subsystem: &str) -> Option<PathBuf> {
    entries(Path::new("/sys/class/nvme"), "nvme").into_iter().find(|controller| {
        let address = read(&controller.join("address"));
        let value = |key: &str| address.split(',').find_map(|field| field.strip_prefix(key));
        read(&controller.join("subsysnqn")) == subsystem
            && value("traddr=").is_some_and(|host| host.parse() == Ok(portal.ip()))
            && value("trsvcid=").is_some_and(|port| port.parse() == Ok(portal.port()))
    })
}

pub(super) fn path_state(portal: SocketAddr, subsystem: &str) -> SanPath {
    let state = match controller(portal, subsystem) {
        Some(controller) => read(&controller.join("state")),
        None => "not connected".to_owned(),
    };

    let error = if state == "live" { None } else { Some(state) };
    SanPath { name: portal.to_string(), error }
}

/// Connects concurrently through the portals that have no controller, and returns the first error.
pub(super) async fn connect(portals: &[SocketAddr], subsystem: &str) -> Result<()> {
    if !Path::new("/sys/module/nvme_tcp").exists() {
        run("kmod", &["modprobe", "nvme-tcp"]).await?;
    }
    if read(Path::new("/sys/module/nvme_core/parameters/multipath")) != "Y" {
        return Err(Error::unsupported("the kernel's multipath for NVMe is off")
            .hint("boot with nvme_core.multipath=Y"));
    }

    let mut connections = Vec::new();
    for &portal in portals {
        if controller(portal, subsystem).is_none() {
            connections.push(connect_portal(portal, subsystem));
        }
    }
    join_all(connections).await.into_iter().collect()
}

async fn connect_portal(portal: SocketAddr, subsystem: &str) -> Result<()> {
    let address = format!("--traddr={}", portal.ip());
    let port = format!("--trsvcid={}", portal.port());

    // By default, the kernel gives up after ten minutes and removes the device.
    let args = ["nvme", "connect", "--transport=tcp", "--ctrl-loss-tmo=-1", &address, &port];
    if let Err(error) = run("nvme-cli", &[&args[..], &["--nqn", subsystem]].concat()).await {
        let message = format!("portal {portal}: {}", error.message);
        return Err(Error { message, ..error });
    }

    tracing::info!(%portal, subsystem, "connected to an NVMe subsystem");
    Ok(())
}

/// `None` while the kernel has no device for the namespace.
pub(super) fn disk(subsystem: &str, namespace: u32) -> Result<Option<Disk>> {
    let mut subsystems = entries(Path::new("/sys/class/nvme-subsystem"), "");
    subsystems.retain(|path| read(&path.join("subsysnqn")) == subsystem);
    if subsystems.len() > 1 {
        return Err(Error::unavailable("the portals lead to different subsystems"));
    }

    let mut children = subsystems.iter().flat_map(|path| entries(path, "nvme"));
    let found = children.find(|child| read(&child.join("nsid")).parse() == Ok(namespace));
    Ok(found.map(|path| Disk::from_path(&path)).filter(|disk| disk.node().exists()))
}
