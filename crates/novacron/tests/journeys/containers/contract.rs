//! The driver contract, on both engines.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use novacron_driver::contract::Fixture;
use novacron_driver::{Boot, Container, ContainerImage, Handle, Hypervisor, Machine};
use novacron_driver_container::engine::Engine;
use novacron_driver_container::{ContainerDriver, RegistryPolicy};
use novacron_driver_containerd::Containerd;
use novacron_driver_docker::Docker;
use novacron_lab::ContainerHost;
use novacron_model::Bytes;
use novacron_model::compute::vm::{Firmware, Preset};
use uuid::Uuid;

use super::fixture::{start_host, web_server};
use crate::support::daemon::signal;

struct Host {
    lab: ContainerHost,
    engine: Arc<dyn Engine>,
    image: PathBuf,
}

impl Host {
    fn start(driver: &str) -> Self {
        let lab = start_host(driver);
        let engine: Arc<dyn Engine> = if driver == "docker" {
            Arc::new(Docker::new(lab.socket(driver)))
        } else {
            Arc::new(Containerd::new(lab.socket(driver), lab.ctr_program(), true))
        };
        Self { image: lab.build_image("web", &web_server()).unwrap(), lab, engine }
    }
}

#[async_trait]
impl Fixture for Host {
    async fn driver(&self) -> Box<dyn Hypervisor> {
        let none = RegistryPolicy { insecure: Vec::new(), is_denied: |_| true };
        Box::new(ContainerDriver::new(self.engine.clone(), &self.lab.path("data"), none).await)
    }

    fn machine(&self) -> Machine {
        let container = Container {
            image: ContainerImage::Archive { uid: Uuid::nil(), path: self.image.clone() },
            entrypoint: None,
            user: None,
            shm_size: None,
            command: Vec::new(),
            env: Vec::new(),
            mounts: BTreeMap::new(),
            addresses: BTreeMap::new(),
        };
        Machine {
            uid: Uuid::now_v7(),
            name: "web".to_owned(),
            epoch: 1,
            cpus: 1,
            cpu: None,
            platform: None,
            tuning: None,
            huge_pages: false,
            memory: Bytes::mib(64),
            cells: Vec::new(),
            affinity: None,
            boot: Boot::Firmware,
            drives: Vec::new(),
            cdroms: Vec::new(),
            cidata: None,
            container: Some(container),
            nics: Vec::new(),
            devices: Vec::new(),
            preset: Preset::Linux,
            firmware: Firmware::Bios,
            tpm: false,
            paused: false,
            incoming: false,
            smbios_uuid: None,
            slots: None,
            test_boot: None,
            uefi_loader: None,
            enroll_certificates: false,
            generation_id: None,
            hardware_version: None,
        }
    }

    fn kill(&self, handle: &Handle) {
        signal(handle.pid, rustix::process::Signal::KILL);
    }
}

mod containerd {
    novacron_driver::hypervisor_contract! {
        super::Host::start("containerd"); start_paused pause logs metrics live_resize
    }
}

mod docker {
    novacron_driver::hypervisor_contract! {
        super::Host::start("docker"); start_paused pause logs metrics live_resize
    }
}
