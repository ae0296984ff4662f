//! Disks and CD-ROM drives on the command line.

use std::path::Path;

use novacron_model::compute::vm::DiskBus;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Error, Result};
use novacron_storage::layers::protocol_node;
use serde_json::{Value, json};

use super::{Args, SPARE_PORTS, SPARE_SLOT, root_port, text};
use crate::backup::live::helper;
use crate::disk_keys::{encrypt_option, secret_id};
use novacron_driver::backup::CapturePurpose;
use novacron_driver::{CdromDrive, Drive};

/// Disks beyond this share one SCSI controller: each virtio-blk disk takes a PCI slot.
pub(super) const BLK_DISKS: usize = 12;
/// The number of functions of one PCI slot.
const FUNCTIONS: usize = 8;
/// Ports per AHCI controller; q35 has one controller built in.
const SATA_PORTS: usize = 6;

impl Args {
    pub(super) fn drive(&mut self, index: usize, drive: &Drive) -> Result<()> {
        let node = format!("disk{index}");
        let io = self.backends.disks.get(index).copied().unwrap_or_default();
        let mut block = disk_block(&node, drive)?;

        if let Some(pipe) = self.backends.key_pipes.get(&drive.source.to_string()) {
            let id = secret_id(&node);
            let file = format!("/proc/self/fd/{pipe}");
            self.json("-object", json!({"qom-type": "secret", "id": id, "file": file}));
            // The overlay of a test has the key of the volume below it.
            if self.is_isolated {
                block["backing"]["encrypt"] = encrypt_option(&node);
            }
        }

        let block = io.apply(block);
        let device = disk_device(block["node-name"].as_str().unwrap_or_default(), drive);
        self.json("-blockdev", block);
        self.add_disk_device(index, device, drive);
        Ok(())
    }

    /// Adds the device of a disk, and first the port or controller that it needs.
    fn add_disk_device(&mut self, index: usize, mut device: Value, drive: &Drive) {
        device["bootindex"] = json!(drive.boot_index);

        if drive.bus == DiskBus::Sata {
            device["driver"] = json!("ide-hd");
            device["bus"] = json!(self.sata_port());
            if self.no_sata_trim {
                device["discard_granularity"] = json!(0);
            }
        } else if self.slots.is_some() {
            // A guest with hot-plug slots has a fixed address for each disk.
            self.place_disk(index, &mut device);
        } else if index < BLK_DISKS {
            device["driver"] = json!("virtio-blk-pci");
            // Guests usually boot from the first disk, so it stays on the root bus, where it cannot
            // be unplugged. The others get root ports, which allow that.
            if let Some(port) = index.checked_sub(1) {
                device["bus"] = json!(self.disk_port(port));
            }
        } else {
            // Each virtio-blk disk takes a PCI slot, so the remaining disks share a SCSI
            // controller.
            if !self.has_scsi {
                self.has_scsi = true;
                let mut scsi = json!({"driver": "virtio-scsi-pci", "id": "scsi"});
                self.use_io_thread(index, &mut scsi);
                self.json("-device", scsi);
            }
            device["driver"] = json!("scsi-hd");
            device["bus"] = json!("scsi.0");
        }

        if device["driver"] == "virtio-blk-pci" {
            self.use_io_thread(index, &mut device);
        }
        self.json("-device", device);
    }

    /// Adds a dedicated root port, so that the disk can be hot-unplugged. The first disk is on the
    /// root bus instead, because guests usually boot from it.
    fn disk_port(&mut self, number: usize) -> String {
        let id = format!("port{number}");
        let chassis = SPARE_PORTS + 1 + number;
        let slot = usize::from(SPARE_SLOT) - 1 - number / FUNCTIONS;
        let function = number % FUNCTIONS;
        self.json("-device", root_port(&id, chassis, slot, function));
        id
    }

    /// Adds the cloud-init disk so that the guest enumerates it last. Guests enumerate the root bus
    /// first and then the root ports in order, so the disk gets a port after those of all other
    /// disks.
    pub(super) fn cidata(&mut self, path: &Path, disks: usize) -> Result<()> {
        self.json(
            "-blockdev",
            json!({
                "node-name": "cidata",
                "driver": "raw",
                "read-only": true,
                "file": {"driver": "file", "filename": text(path)?, "read-only": true},
            }),
        );

        let mut device = json!({"driver": "virtio-blk-pci", "drive": "cidata", "serial": "cidata"});
        if self.slots.is_some() {
            super::slots::place_cidata(&mut device);
        } else if disks > 1 {
            let chassis = SPARE_PORTS + 1 + BLK_DISKS;
            self.json("-device", root_port("last", chassis, SPARE_SLOT.into(), SPARE_PORTS));
            device["bus"] = json!("last");
        }
        self.json("-device", device);
        Ok(())
    }

    /// Adds a CD-ROM drive. An empty drive can receive a medium later.
    pub(super) fn cdrom(&mut self, cdrom: &CdromDrive) -> Result<()> {
        let [node, _] = medium_nodes(&cdrom.name);
        if let Some(medium) = &cdrom.medium {
            self.json("-blockdev", medium_block(&node, medium)?);
        }

        let mut device = json!({
            "driver": "ide-cd",
            "id": cdrom_id(&cdrom.name),
            "bus": self.sata_port(),
            "bootindex": cdrom.boot_index,
        });
        if cdrom.medium.is_some() {
            device["drive"] = json!(node);
        }
        self.json("-device", device);
        Ok(())
    }

    /// Returns the next free SATA port, adding a controller if needed.
    fn sata_port(&mut self) -> String {
        let controller = self.sata / SATA_PORTS;
        let port = self.sata % SATA_PORTS;
        self.sata += 1;
        if controller == 0 {
            return format!("ide.{port}");
        }

        if port == 0 {
            self.json("-device", json!({"driver": "ich9-ahci", "id": format!("sata{controller}")}));
        }
        format!("sata{controller}.{port}")
    }
}

/// The block node `node` of a disk, with its file node `node-file`.
pub(in super::super) fn disk_block(node: &str, drive: &Drive) -> Result<Value> {
    let mut block = json!({
        "node-name": node,
        "driver": drive.format.as_str(),
        "discard": "unmap",
        "detect-zeroes": "unmap",
        "file": protocol_node(&drive.source)?,
    });
    block["file"]["node-name"] = json!(format!("{node}-file"));
    block["file"]["discard"] = json!("unmap");

    if drive.key.is_some() {
        block["encrypt"] = encrypt_option(node);
    }
    if drive.read_only {
        block["read-only"] = json!(true);
        block["file"]["read-only"] = json!(true);
    }

    match (&drive.backing, drive.format) {
        (Some((source, format)), DiskFormat::Qcow2) => {
            block["backing"] = backing(source, *format)?;
            // In an instant restore, the guest runs on top of a backup that is served over NBD.
            // `finish_fill` needs these names to detach the backup once its data is copied.
            if matches!(source, DiskSource::Nbd(_)) {
                block["backing"]["node-name"] =
                    json!(helper(CapturePurpose::Backup, "served", node));
                block["backing"]["file"]["node-name"] =
                    json!(helper(CapturePurpose::Backup, "nbd", node));
            }
        }
        // An explicit null keeps QEMU from opening a backing file that the header names. A
        // compromised QEMU could have written the path of any host file there.
        (None, DiskFormat::Qcow2) => block["backing"] = Value::Null,
        (Some(_), DiskFormat::Raw) => {
            return Err(Error::internal(format!(
                "disk \"{}\" is raw and cannot have a backing file",
                drive.serial
            )));
        }
        (None, DiskFormat::Raw) => {}
    }
    Ok(block)
}

/// The device options of a disk, without its bus address. With `werror=stop`, a guest whose disk
/// cannot grow is paused instead of receiving an I/O error.
pub(in super::super) fn disk_device(node: &str, drive: &Drive) -> Value {
    // Reads from a SAN fail while all its paths are down, which is temporary too.
    let is_san = drive.shared && matches!(drive.source, DiskSource::Block(_));
    json!({
        "drive": node,
        "serial": drive.serial,
        "werror": "stop",
        "rerror": if is_san { "stop" } else { "report" },
    })
}

/// The device id of a CD-ROM drive.
pub(in super::super) fn cdrom_id(name: &str) -> String {
    format!("cdrom-{name}")
}

/// The two block node names for a CD-ROM drive's media. The first is used at startup; the second
/// lets a new medium be opened while the old one is still inserted.
pub(in super::super) fn medium_nodes(drive: &str) -> [String; 2] {
    [format!("medium-{drive}"), format!("medium2-{drive}")]
}

pub(in super::super) fn medium_block(node: &str, path: &Path) -> Result<Value> {
    Ok(json!({
        "node-name": node,
        "driver": "raw",
        "read-only": true,
        "file": {"driver": "file", "filename": text(path)?, "read-only": true},
    }))
}

fn backing(source: &DiskSource, format: DiskFormat) -> Result<Value> {
    let mut block =
        json!({"driver": format.as_str(), "read-only": true, "file": protocol_node(source)?});
    block["file"]["read-only"] = json!(true);
    if format == DiskFormat::Qcow2 {
        block["backing"] = Value::Null;
    }
    Ok(block)
}
