//! Backups and instant restores, which share a guest's NBD server.

use std::fs;
use std::process::Command;
use std::time::Duration;

use novacron_backup::BlockSource;
use novacron_backup::nbd::NbdClient;
use novacron_driver::backup::{Capture, CaptureDisk, CapturePurpose, DiskLayers, Fill, NbdExport};
use novacron_driver::contract::{self, Fixture};
use novacron_driver::{Drive, Duplex, Handle, Machine};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Result};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use crate::monitor::Monitor;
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

fn machine_with_data_disk(qemu: &Qemu) -> (Machine, DiskLayers) {
    let disk = empty_disk(qemu, "data");
    let mut machine = qemu.machine();
    let first = machine.drives[0].clone();
    let source = disk.source.clone();
    machine.drives.push(Drive { serial: "data".into(), boot_index: 2, source, ..first });
    (machine, disk)
}

fn capture_of(
    handle: &Handle,
    purpose: CapturePurpose,
    disk: &DiskLayers,
    base_bitmap: Option<&str>,
    new_bitmap: &str,
) -> Capture {
    let disk = CaptureDisk {
        layers: disk.clone(),
        size: SIZE,
        base_bitmap: base_bitmap.map(str::to_owned),
        new_bitmap: Some(new_bitmap.to_owned()),
    };
    let handle = handle.clone();
    Capture {
        vm: handle.uid,
        purpose,
        handle: Some(handle),
        disks: vec![disk],
        scratch_limit: None,
    }
}

async fn connect(stream: Box<dyn Duplex>, name: String) -> Result<NbdClient> {
    Ok(NbdClient::connect(stream, &name, None).await.unwrap())
}

/// Asks for more data than the socket holds. No drain ends until the returned stream is dropped.
async fn begin_endless_read(export: NbdExport) -> Box<dyn Duplex> {
    let NbdExport::Guest { server, name } = export else { panic!("the guest has the disk open") };
    let mut stream = server.connect().await.unwrap();
    stream.read_exact(&mut [0; 18]).await.unwrap();

    // The flags `FIXED_NEWSTYLE` and `NO_ZEROES`, and the option `EXPORT_NAME`.
    stream.write_all(b"\0\0\0\x03IHAVEOPT\0\0\0\x01").await.unwrap();
    stream.write_u32(name.len().try_into().unwrap()).await.unwrap();
    stream.write_all(name.as_bytes()).await.unwrap();
    stream.read_exact(&mut [0; 10]).await.unwrap();

    // A request whose command, cookie and offset are zero is a read.
    stream.write_u32(0x2560_9513).await.unwrap();
    stream.write_all(&[0; 20]).await.unwrap();
    stream.write_u32(SIZE.0.try_into().unwrap()).await.unwrap();
    stream.read_u8().await.unwrap();
    stream
}

#[tokio::test]
async fn a_client_that_connects_during_a_drain_does_not_hang_the_guest() {
    let qemu = Qemu::new();
    let (machine, disk) = machine_with_data_disk(&qemu);
    let driver = qemu.driver().await;
    let handle = contract::start(&*driver, &machine).await;

    let backups = driver.backups().unwrap();
    let capture = capture_of(&handle, CapturePurpose::Backup, &disk, None, "new");
    backups.prepare(&capture).await.unwrap();
    backups.capture(&capture).await.unwrap();
    let export = backups.export(&capture).await.unwrap().remove(0);
    let mut endless_read = Some(begin_endless_read(export.current.unwrap()).await);

    let (control, handle) = (driver.control().unwrap(), &handle);
    let opened = export.view.open(|stream, name| {
        let endless_read = endless_read.take();
        async move {
            let mut stream = BufReader::new(stream);
            if endless_read.is_some() {
                // QEMU accepts no connection during the drain, so its greeting must come first.
                stream.fill_buf().await.unwrap();
                let pause = control.pause(handle);
                assert!(timeout(Duration::from_secs(1), pause).await.is_err(), "nothing drains");
            }

            // QEMU 7.2 answers only after the drain.
            let mut handshake = Box::pin(connect(Box::new(stream), name));
            let during_drain = timeout(Duration::from_secs(1), &mut handshake).await;
            drop(endless_read);
            match during_drain {
                Ok(result) => result,
                Err(_) => handshake.await,
            }
        }
    });
    let view = opened.await.unwrap();

    let resumed = control.resume(handle).await;
    let data = view.read_at(0, 4096).await;
    drop(view);
    contract::cleanup(&*driver, handle).await;
    resumed.unwrap();
    assert_eq!(data.unwrap(), vec![0; 4096]);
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
    let capture = capture_of(&handle, CapturePurpose::Backup, &saved, None, "new");
    backups.prepare(&capture).await.unwrap();
    backups.capture(&capture).await.unwrap();
    drop(backups.export(&capture).await.unwrap());

    let release_during_fill = async {
        while fs::metadata(filled.source.path().unwrap()).unwrap().len() < Bytes::MIB {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        backups.release(machine.uid, CapturePurpose::Backup).await
    };
    let fill = backups.fill_live(&handle, &filled, Some(Bytes::mib(2)));
    let result = tokio::try_join!(fill, release_during_fill);

    contract::cleanup(&*driver, &handle).await;
    assert!(matches!(result.unwrap(), (Fill::Complete, ())));
}

/// Fills the 4 KiB at 1 MiB through the guest's second disk device, and returns the name of the
/// block node that the device uses.
fn write_as_guest(qemu: &Qemu, handle: &Handle, byte: u8) -> String {
    let mut monitor = Monitor::connect(qemu, handle);
    let blocks = monitor.call("query-block", &json!({}));
    let block = &blocks[1];

    let device = block["qdev"].as_str().unwrap();
    let line = format!("qemu-io -d {device} \"write -P {byte} 1M 4k\"");
    monitor.call("human-monitor-command", &json!({"command-line": line}));
    block["inserted"]["node-name"].as_str().unwrap().to_owned()
}

// Multi-threaded, so that the driver can close its QMP connection while this test blocks.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_works_after_a_daemon_has_died_just_after_stopping_the_nbd_server() {
    let qemu = Qemu::new();
    let (machine, disk) = machine_with_data_disk(&qemu);
    let handle = contract::start(&*qemu.driver().await, &machine).await;
    write_as_guest(&qemu, &handle, 7);

    let read_capture = async |purpose, bitmap| -> Result<_> {
        let driver = qemu.driver().await;
        let backups = driver.backups().unwrap();
        let capture = capture_of(&handle, purpose, &disk, None, bitmap);
        backups.prepare(&capture).await?;
        backups.capture(&capture).await?;
        let view = backups.export(&capture).await?.remove(0).view.open(connect).await?;
        Ok(view.read_at(Bytes::MIB, 4096).await.unwrap())
    };
    read_capture(CapturePurpose::Replication, "first").await.unwrap();
    Monitor::connect(&qemu, &handle).call("nbd-server-stop", &json!({}));

    let data = read_capture(CapturePurpose::Backup, "second").await;
    contract::cleanup(&*qemu.driver().await, &handle).await;
    assert_eq!(data.unwrap(), vec![7; 4096]);
}

// Multi-threaded, so that the driver can close its QMP connection while this test blocks.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_replication_capture_one_disk_in_any_order() {
    use CapturePurpose::{Backup, Replication};

    let qemu = Qemu::new();
    let (machine, disk) = machine_with_data_disk(&qemu);
    let handle = contract::start(&*qemu.driver().await, &machine).await;

    let mut byte = 1;
    let disk_node = write_as_guest(&qemu, &handle, byte);
    let orders = [[Backup, Replication], [Replication, Backup]];
    for (starts, releases) in orders.iter().flat_map(|starts| orders.map(|ends| (starts, ends))) {
        // Each step has a new driver, as after a restart of the daemon.
        let mut views = Vec::new();
        for &purpose in starts {
            let driver = qemu.driver().await;
            let backups = driver.backups().unwrap();
            let capture = capture_of(&handle, purpose, &disk, None, &format!("bitmap-{byte}"));
            backups.prepare(&capture).await.unwrap();
            backups.capture(&capture).await.unwrap();
            let view = backups.export(&capture).await.unwrap().remove(0).view;
            let view = view.open(connect).await.unwrap();
            views.push((purpose, view, byte));
            drop(driver);

            byte += 1;
            write_as_guest(&qemu, &handle, byte);
        }

        let mut node = String::new();
        for purpose in releases {
            for (_, view, captured) in &views {
                assert_eq!(view.read_at(Bytes::MIB, 4096).await.unwrap(), vec![*captured; 4096]);
            }
            views.retain(|(other, ..)| *other != purpose);
            qemu.driver().await.backups().unwrap().release(handle.uid, purpose).await.unwrap();

            byte += 1;
            node = write_as_guest(&qemu, &handle, byte);
        }

        assert_eq!(node, disk_node);
        let nodes = Monitor::connect(&qemu, &handle).call("query-named-block-nodes", &json!({}));
        for node in nodes.as_array().unwrap() {
            let name = node["node-name"].as_str().unwrap();
            assert!(!name.starts_with("backup-") && !name.starts_with("replication-"), "{name}");
        }
    }

    // The last capture, a backup, was followed by writes to one block.
    let driver = qemu.driver().await;
    let bitmaps = driver.backups().unwrap().bitmaps(Some(&handle), &disk).await.unwrap();
    let dirty = |name: &str| bitmaps.iter().find(|bitmap| bitmap.name == name).unwrap().dirty;
    assert_eq!(dirty("bitmap-13"), Some(Bytes(4096)));
    assert_eq!(dirty("bitmap-14"), Some(Bytes(65536)));
    contract::cleanup(&*driver, &handle).await;
}
