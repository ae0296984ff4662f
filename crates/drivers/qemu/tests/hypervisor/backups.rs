//! Backups and instant restores, which share a guest's NBD server.

use std::fs;
use std::process::Command;
use std::time::Duration;

use novacron_driver::Drive;
use novacron_driver::backup::{Capture, CaptureDisk, DiskLayers, Fill};
use novacron_driver::contract::{self, Fixture};
use novacron_model::Bytes;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;

use crate::qemu::Qemu;

const SIZE: Bytes = Bytes::mib(8);

fn empty_disk(qemu: &Qemu, name: &str) -> DiskLayers {
    let path = qemu.data.join(name);
    let mut create = Command::new("qemu-img");
    create.args(["create", "-q", "-f", "qcow2"]).arg(&path).arg(SIZE.0.to_string());
    assert!(create.status().unwrap().success());

    DiskLayers {
        source: DiskSource::File(path),
        format: DiskFormat::Qcow2,
        backing: None,
        key: None,
    }
}

#[tokio::test]
async fn the_end_of_a_backup_does_not_interrupt_the_fill_of_another_disk() {
    let qemu = Qemu::new();
    let base = qemu.data.join("base");
    fs::write(&base, vec![7; SIZE.0.try_into().unwrap()]).unwrap();
    let backing = Some((DiskSource::File(base), DiskFormat::Raw));
    let filled = DiskLayers { backing, ..empty_disk(&qemu, "filled") };
    let saved = empty_disk(&qemu, "saved");

    let mut machine = qemu.machine();
    for (boot_index, disk) in [(2, &filled), (3, &saved)] {
        let DiskLayers { source, format, backing, .. } = disk.clone();
        let serial = format!("disk{boot_index}");
        let first = machine.drives[0].clone();
        machine.drives.push(Drive { serial, boot_index, source, format, backing, ..first });
    }
    let driver = qemu.driver().await;
    let handle = contract::start(&*driver, &machine).await;

    let backups = driver.backups().unwrap();
    let capture = Capture {
        vm: machine.uid,
        handle: Some(handle.clone()),
        disks: vec![CaptureDisk { layers: saved, size: SIZE, base_bitmap: None }],
        new_bitmap: "new".to_owned(),
        scratch_limit: None,
    };
    backups.prepare(&capture).await.unwrap();
    backups.capture(&capture).await.unwrap();
    drop(backups.export(&capture).await.unwrap());

    let release_during_fill = async {
        while fs::metadata(filled.source.path().unwrap()).unwrap().len() < Bytes::MIB {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        backups.release(machine.uid).await
    };
    let fill = backups.fill_live(&handle, &filled, Some(Bytes::mib(2)));
    let result = tokio::try_join!(fill, release_during_fill);

    contract::cleanup(&*driver, &handle).await;
    assert!(matches!(result.unwrap(), (Fill::Complete, ())));
}
