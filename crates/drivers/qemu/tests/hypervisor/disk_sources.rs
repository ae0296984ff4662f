//! Disks that are not regular files.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use novacron_driver::Drive;
use novacron_driver::contract::{self, Fixture};
use novacron_model::Bytes;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;

use crate::qemu::Qemu;

struct LoopDevice(PathBuf);

impl LoopDevice {
    fn create(file: &Path, size: Bytes) -> Self {
        File::create(file).unwrap().set_len(size.0).unwrap();
        let output = Command::new("losetup").args(["--find", "--show"]).arg(file).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Self(String::from_utf8(output.stdout).unwrap().trim().into())
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        let _detached = Command::new("losetup").arg("--detach").arg(&self.0).status();
    }
}

#[tokio::test]
async fn block_devices_are_opened_at_start_and_hot_plugged() {
    let qemu = Qemu::new();
    let (driver, mut machine) = (qemu.driver().await, qemu.machine());
    let sizes = [Bytes::mib(2), Bytes::mib(3)];
    let devices = sizes.map(|size| LoopDevice::create(&qemu.data.join(size.0.to_string()), size));
    let on_device = |serial: &str, device: &LoopDevice| Drive {
        serial: serial.to_owned(),
        boot_index: 2,
        source: DiskSource::Block(device.0.clone()),
        format: DiskFormat::Raw,
        ..machine.drives[0].clone()
    };
    let disks = [on_device("early", &devices[0]), on_device("late", &devices[1])];
    machine.drives.push(disks[0].clone());
    let handle = contract::start(&*driver, &machine).await;
    driver.hotplug().unwrap().attach(&handle, &disks[1]).await.unwrap();
    for (disk, size) in disks.iter().zip(sizes) {
        let found = driver.online_resize().unwrap().grow(&handle, &disk.source, Bytes(0)).await;
        assert_eq!(found, Ok(Some(size)));
    }
    contract::cleanup(&*driver, &handle).await;
}
