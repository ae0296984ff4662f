//! Sample data for console development: images and VMs in several states.

use std::sync::Arc;

use novacron_agent::Clock;
use novacron_control::Resource;
use novacron_model::compute::vm::{Disk, Nic, PortForward, Run, VmSpec};
use novacron_model::storage::image::{ImageSource, ImageSpec};
use novacron_model::storage::volume::{DiskFormat, VolumeSpec};
use novacron_model::{Bytes, Code, Image, Name, Result, Vm, Volume};
use novacron_store::Store;

use crate::user::SimUser;

/// Creates the missing sample objects; call it once planners and agents are running.
pub async fn fixtures(store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Result<()> {
    let user = SimUser { store, clock };
    let images = [
        ("debian-12", "https://images.example/debian-12.qcow2", "Debian 12"),
        ("micro", "https://images.example/micro.tar", "NovaCron micro guest"),
        ("broken", "https://images.example/missing", ""),
    ];
    for (name, url, os) in images {
        ensure::<Image>(&user, name, image(url, os)?).await?;
    }
    let volume = VolumeSpec {
        size: Bytes::gib(20),
        pool: Name::new("default")?,
        format: DiskFormat::Qcow2,
        image: None,
        source: None,
        limits: None,
        image_disk: None,
        encrypted: None,
        cluster_size: None,
    };
    ensure::<Volume>(&user, "data", volume).await?;
    let vms = [("web", Run::Running, 8080), ("db", Run::Running, 5432), ("build", Run::Stopped, 0)];
    for (name, run, port) in vms {
        ensure::<Vm>(&user, name, vm(run, port)?).await?;
    }
    Ok(())
}

async fn ensure<K: Resource>(user: &SimUser, name: &str, spec: K::Spec) -> Result<()> {
    match user.create::<K>(name, spec).await {
        Err(error) if error.code != Code::Conflict => Err(error),
        _ => Ok(()),
    }
}

fn image(url: &str, os: &str) -> Result<ImageSpec> {
    Ok(ImageSpec {
        format: None,
        source: ImageSource::Url(url.to_owned()),
        sha256: None,
        pool: Name::new("default")?,
        os: os.to_owned(),
    })
}

fn vm(run: Run, port: u16) -> Result<VmSpec> {
    let forward = |host| PortForward {
        address: std::net::Ipv4Addr::LOCALHOST.into(),
        host,
        guest: 80,
        protocol: novacron_model::compute::vm::Protocol::Tcp,
    };
    let ports = (port > 0).then(|| forward(port)).into_iter().collect();
    let disk = Disk {
        name: Name::new("root")?,
        volume: None,
        size: Some(Bytes::gib(10)),
        pool: None,
        image: None,
        owned: true,
        bus: None,
        encrypted: None,
    };
    Ok(VmSpec {
        run,
        disks: vec![disk],
        nics: Some(vec![Nic { ports, ..Nic::default() }]),
        ..VmSpec::default()
    })
}
