//! The `hotplug` capability: hot-plugs disks, CPUs and memory (`compute`, `online`) and NICs
//! (`nics`), changes CD-ROM media, and edits the port forwards of user networks.
//!
//! QEMU asks the guest to release a disk, but reports nothing if the guest does not. The driver
//! polls for a limited time, and the caller may retry.

mod compute;
mod nics;
mod online;

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use novacron_host::hardware::Accelerator;
use novacron_model::compute::vm::DiskBus;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::volume::IoLimits;
use novacron_model::{Code, Error, Result};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::disk_io::DiskIo;
use super::failure::Refusal;
use super::guest::Guest;
use super::qmp::items;
use super::run_dir::Marker;
use super::{QemuHypervisor, command, disk_source, fdset};
use novacron_driver::{
    CdromDrive, Drive, Forward, Handle, Hotplug, Machine, PRIVILEGED_PORTS, no_such_device,
};

/// How long a guest may take to release a disk or a CD-ROM medium.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a CPU, a memory module or a NIC. A guest must first move pages out of a module.
const UNPLUG_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[async_trait]
impl Hotplug for QemuHypervisor {
    async fn attach(&self, handle: &Handle, drive: &Drive) -> Result<()> {
        self.guest(handle)?.attach(drive).await
    }

    async fn detach(&self, handle: &Handle, disk: &DiskSource) -> Result<()> {
        self.guest(handle)?.detach(disk).await
    }

    async fn limit(&self, handle: &Handle, disk: &DiskSource, limits: IoLimits) -> Result<()> {
        self.guest(handle)?.limit(disk, limits).await
    }

    async fn replace_key(&self, handle: &Handle, disk: &DiskSource, key: &VolumeKey) -> Result<()> {
        let guest = self.guest(handle)?;
        let Some(node) = guest.node_at(disk).await? else { return Ok(()) };
        guest.set_key(&node, key).await
    }

    async fn change_medium(&self, handle: &Handle, cdrom: &CdromDrive) -> Result<()> {
        self.guest(handle)?.change_medium(cdrom).await
    }

    async fn change_forwards(
        &self,
        handle: &Handle,
        nic: usize,
        to_remove: &[Forward],
        to_add: &[Forward],
    ) -> Result<()> {
        self.guest(handle)?.change_forwards(nic, to_remove, to_add).await
    }

    async fn attach_in_slot(
        &self,
        handle: &Handle,
        machine: &Machine,
        drive: &Drive,
    ) -> Result<()> {
        let guest = self.guest(handle)?;
        let workarounds = guest.workarounds().await?;
        let mut machine = self.shared.supported_machine(machine, workarounds);

        // An earlier release may have left the I/O threads out for another reason.
        if let Some(tuning) = &mut machine.tuning
            && !guest.has_io_threads().await?
        {
            tuning.io_threads = 0;
        }
        guest.attach_in_slot(&machine, drive).await
    }

    async fn set_cpus(&self, handle: &Handle, machine: &Machine) -> Result<()> {
        let can_remove = self.shared.accelerator == Accelerator::Kvm;
        self.guest(handle)?.set_cpus(machine, can_remove).await
    }

    async fn set_memory(&self, handle: &Handle, machine: &Machine) -> Result<()> {
        let guest = self.guest(handle)?;
        let machine = self.shared.supported_machine(machine, guest.workarounds().await?);
        guest.set_memory(&machine).await
    }

    async fn set_nics(&self, handle: &Handle, machine: &Machine, keep: usize) -> Result<()> {
        let guest = self.guest(handle)?;
        let machine = self.shared.supported_machine(machine, guest.workarounds().await?);
        guest.set_nics(&self.shared, &machine, keep).await
    }

    async fn set_link(&self, handle: &Handle, nic: usize, is_up: bool) -> Result<()> {
        // QEMU passes the state of a backend on to its NIC, which may have no ID.
        let link = json!({"name": format!("net{nic}"), "up": is_up});
        self.guest(handle)?.call("set_link", link).await.map(drop)
    }
}

fn check_bus(drive: &Drive) -> Result<()> {
    if drive.bus == DiskBus::Sata {
        let message =
            format!("disk \"{}\" is on SATA, which does not support hot-plug", drive.serial);
        return Err(Error::unsupported(message));
    }
    Ok(())
}

impl Guest {
    /// Applies the I/O limits of all drives to a guest that has just started.
    pub(super) async fn limit_all(&self, drives: &[Drive]) -> Result<()> {
        for drive in drives.iter().filter(|drive| drive.limits != IoLimits::default()) {
            self.limit(&drive.source, drive.limits).await?;
        }
        Ok(())
    }

    async fn attach_in_slot(&self, machine: &Machine, drive: &Drive) -> Result<()> {
        check_bus(drive)?;

        if self.device_backed_by(&drive.source).await?.is_none() {
            let mut disk = command::slots::disk_options(machine, drive, self.workarounds().await?)?;
            if let Some(node) = self.node_at(&drive.source).await? {
                // An interrupted attempt has opened the disk.
                disk.device["drive"] = json!(self.top_node(&node).await?);
            } else {
                disk_source::link_sockets(&self.run, drive)?;
                self.add_disk_block(disk.backend, drive.key.as_ref()).await?;
            }
            // If this fails, the caller's `detach` closes the file.
            self.call("device_add", disk.device).await?;
        }

        self.limit(&drive.source, drive.limits).await
    }

    /// Whether a device with this id exists.
    async fn has_device(&self, id: &str) -> Result<bool> {
        let devices = self.call("qom-list", json!({"path": "/machine/peripheral"})).await?;
        Ok(items(&devices).any(|device| device["name"] == id))
    }

    /// Asks the guest to release a device and waits until `is_gone`. `what` names it for users.
    pub(super) async fn unplug<Gone: Future<Output = Result<bool>>>(
        &self,
        device: &str,
        what: &str,
        is_gone: impl Fn() -> Gone,
    ) -> Result<()> {
        // The request would stay pending, and take effect when nothing expects it.
        if self.run_state().await? != "running" {
            let message = format!("a paused guest cannot release {what}");
            return Err(Error::conflict(message).hint("resume the VM"));
        }

        self.request_unplug(device).await?;
        let started = Instant::now();
        while !is_gone().await? {
            if started.elapsed() > UNPLUG_TIMEOUT {
                let message = format!("the guest did not release {what}");
                return Err(Error::new(Code::Timeout, message).hint("restart the VM"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Attaches a drive to a guest without slots, which then cannot migrate before it restarts.
    async fn attach(&self, drive: &Drive) -> Result<()> {
        check_bus(drive)?;

        if self.device_backed_by(&drive.source).await?.is_none() {
            self.run.mark(Marker::DisksChanged)?;
            let node = self.open(drive).await?;
            if let Err(error) = self.plug_in(&node, drive).await {
                // Report the first error. A leftover node is found by its path later.
                let _ = self.delete_block(&node).await;
                return Err(error);
            }
        }

        self.limit(&drive.source, drive.limits).await
    }

    /// Opens the file of a drive, and returns its block node.
    async fn open(&self, drive: &Drive) -> Result<String> {
        if let Some(node) = self.node_at(&drive.source).await? {
            return Ok(node);
        }

        let node = format!("plug-{}", drive.serial);
        let io = DiskIo::for_drive(drive, None).with_workarounds(drive, self.workarounds().await?);
        disk_source::link_sockets(&self.run, drive)?;
        let block = io.apply(command::disk_block(&node, drive)?);
        self.add_disk_block(block, drive.key.as_ref()).await?;
        Ok(node)
    }

    /// Plugs a disk into the first free port.
    async fn plug_in(&self, node: &str, drive: &Drive) -> Result<()> {
        let mut device = command::disk_device(&self.top_node(node).await?, drive);
        device["driver"] = json!("virtio-blk-pci");

        for port in 0..command::SPARE_PORTS {
            device["bus"] = json!(command::spare_port(port));
            match self.call("device_add", device.clone()).await {
                Err(error) if Refusal::SlotOccupied.matches(&error) => {}
                done => return done.map(drop),
            }
        }

        let message = format!("all {} disk hot-plug slots are in use", command::SPARE_PORTS);
        Err(Error::conflict(message).hint("detach another disk, or restart the VM"))
    }

    /// Unplugs a disk and closes its file. Skips the steps that an earlier attempt has done.
    async fn detach(&self, disk: &DiskSource) -> Result<()> {
        let started = Instant::now();

        if let Some(device) = self.device_backed_by(disk).await? {
            // Only a guest with hot-plug slots has this bridge. Without slots, a migration target
            // cannot reproduce the remaining devices, so the marker forbids migrations until a
            // restart.
            if !self.has_device(command::slots::BRIDGE).await? {
                self.run.mark(Marker::DisksChanged)?;
            }

            self.request_unplug(&device).await?;
            while self.device_backed_by(disk).await?.is_some() {
                if started.elapsed() > RELEASE_TIMEOUT {
                    let message = "the guest did not release the disk";
                    let hint = "unmount it in the guest, or stop the VM";
                    return Err(Error::new(Code::Timeout, message).hint(hint));
                }
                sleep(POLL_INTERVAL).await;
            }
        }

        while let Some(node) = self.node_at(disk).await? {
            match self.delete_block(&node).await {
                // QEMU finishes removing the device shortly after it stops listing it.
                Err(error)
                    if Refusal::InUse.matches(&error) && started.elapsed() <= RELEASE_TIMEOUT =>
                {
                    sleep(POLL_INTERVAL).await;
                }
                done => done?,
            }
        }

        // A daemon that died while it attached the disk may have left QEMU a descriptor of it.
        match disk.path() {
            Some(path) => self.remove_fdset(path).await,
            None => Ok(()),
        }
    }

    async fn request_unplug(&self, device: &str) -> Result<()> {
        // The file of a virtio disk belongs to a child object of the device.
        let id = device.strip_suffix("/virtio-backend").unwrap_or(device);
        match self.call("device_del", json!({"id": id})).await {
            Ok(_) => Ok(()),
            Err(error) if Refusal::UnplugPending.matches(&error) => Ok(()),
            Err(error) if Refusal::NotHotpluggable.matches(&error) => {
                Err(Error::unsupported("the disk's slot does not support hot-unplug"))
            }
            Err(error) => Err(error),
        }
    }

    async fn limit(&self, disk: &DiskSource, limits: IoLimits) -> Result<()> {
        let Some(device) = self.device_backed_by(disk).await? else { return Ok(()) };
        let limits = json!({
            "id": device,
            "bps": limits.bandwidth.map_or(0, |bytes| bytes.0),
            "bps_rd": 0,
            "bps_wr": 0,
            "iops": limits.iops.unwrap_or(0),
            "iops_rd": 0,
            "iops_wr": 0,
        });
        self.call("block_set_io_throttle", limits).await.map(drop)
    }

    /// Replaces or ejects the medium of a CD-ROM drive, and leaves the tray closed.
    async fn change_medium(&self, cdrom: &CdromDrive) -> Result<()> {
        let id = command::cdrom_id(&cdrom.name);
        let drive = self.drive_of(&id).await?;
        let wanted = cdrom.medium.as_deref();
        let inserted = &drive["inserted"]["file"];
        let is_wanted = match wanted {
            Some(path) => fdset::refers_to(path, inserted),
            None => inserted.is_null(),
        };
        if is_wanted && drive["tray_open"] != true {
            return Ok(());
        }

        // Open the new medium before ejecting the old one, so an unreadable file changes nothing.
        let old_node = drive["inserted"]["node-name"].as_str();
        let new_node = match wanted {
            Some(medium) => Some(self.open_medium(&cdrom.name, old_node, medium).await?),
            None => None,
        };

        if !self.open_tray(&id).await? {
            if let Some(new_node) = &new_node {
                self.close_medium(new_node).await?;
            }
            let message = format!("the guest has locked the medium in drive \"{}\"", cdrom.name);
            return Err(Error::new(Code::Timeout, message).hint("eject it in the guest"));
        }

        self.call("blockdev-remove-medium", json!({"id": id})).await?;
        if let Some(new_node) = &new_node {
            self.call("blockdev-insert-medium", json!({"id": id, "node-name": new_node})).await?;
        }

        // A drive's media alternate between two node names. This closes the old medium, and any
        // node left by an interrupted attempt.
        for node in command::medium_nodes(&cdrom.name) {
            if new_node.as_ref() != Some(&node) {
                self.close_medium(&node).await?;
            }
        }
        self.call("blockdev-close-tray", json!({"id": id})).await.map(drop)
    }

    /// Opens the tray of a CD-ROM drive. Returns `false` if the guest keeps it locked.
    async fn open_tray(&self, id: &str) -> Result<bool> {
        self.call("blockdev-open-tray", json!({"id": id})).await?;

        let started = Instant::now();
        while self.drive_of(id).await?["tray_open"] != true {
            if started.elapsed() > RELEASE_TIMEOUT {
                return Ok(false);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    /// Opens a medium in addition to the inserted one (`inserted`), and returns its block node.
    async fn open_medium(
        &self,
        drive: &str,
        inserted: Option<&str>,
        medium: &Path,
    ) -> Result<String> {
        let [one, other] = command::medium_nodes(drive);
        let node = if inserted == Some(one.as_str()) { other } else { one };

        // An interrupted attempt may have left this node behind.
        self.close_medium(&node).await?;
        self.add_block(command::medium_block(&node, medium)?).await?;
        Ok(node)
    }

    /// Deletes the block node of a medium, if it exists.
    async fn close_medium(&self, node: &str) -> Result<()> {
        if self.block_nodes().await?.iter().any(|open| open["node-name"] == node) {
            self.call("blockdev-del", json!({"node-name": node})).await?;
        }
        Ok(())
    }

    /// Removes and adds port forwards of a NIC on a user network. A failure is rolled back, except
    /// that the refusal of a privileged port keeps the forwards that were added on free ports.
    async fn change_forwards(
        &self,
        nic: usize,
        to_remove: &[Forward],
        to_add: &[Forward],
    ) -> Result<()> {
        let reuses_port = |added: &Forward| {
            to_remove
                .iter()
                .any(|removed| removed.host == added.host && removed.protocol == added.protocol)
        };
        let mut privileged = Vec::new();
        let mut reused = Vec::new();
        let mut free = Vec::new();
        for forward in to_add {
            // `user` is the host user to which QEMU has dropped its root privileges, if any.
            if PRIVILEGED_PORTS.contains(&forward.host) && self.run.user().is_some() {
                privileged.push(forward);
            } else if reuses_port(forward) {
                reused.push(forward);
            } else {
                free.push(forward);
            }
        }

        // Forwards on free ports are added before any is removed, so that a failure here leaves the
        // existing ones working.
        self.add_forwards(nic, &free).await?;

        // QEMU can bind a privileged port only at its start. So such a forward is accepted only if
        // QEMU has it already, and `to_remove` does not close its port.
        //
        // A refusal keeps the forwards that were just added: a guest that has migrated here gets
        // its unprivileged forwards back through this call, and must not lose them.
        for forward in privileged {
            if reuses_port(forward) || !self.has_forward(forward).await? {
                let message = format!(
                    "port {} is privileged and can be forwarded only when the VM starts",
                    forward.host
                );
                return Err(Error::conflict(message)
                    .hint("restart the VM, or forward a port of 1024 or above"));
            }
        }

        // A port that another forward of this guest uses can be bound only after that is removed.
        let Err(error) = self.replace_forwards(nic, to_remove, &reused).await else {
            return Ok(());
        };

        // Roll back as far as possible, and report the first error.
        for forward in free {
            let _ = self.remove_forward(nic, forward).await;
        }
        for forward in to_remove {
            // This also fails for a forward that was never removed.
            if let Err(error) = self.add_forward(nic, forward).await {
                tracing::debug!(
                    uid = %self.handle.uid,
                    port = forward.host,
                    %error,
                    "cannot restore a port forward"
                );
            }
        }
        Err(error)
    }

    async fn replace_forwards(
        &self,
        nic: usize,
        to_remove: &[Forward],
        to_add: &[&Forward],
    ) -> Result<()> {
        for forward in to_remove {
            self.remove_forward(nic, forward).await?;
        }
        self.add_forwards(nic, to_add).await
    }

    /// Adds all of the forwards, or none.
    async fn add_forwards(&self, nic: usize, forwards: &[&Forward]) -> Result<()> {
        for (index, forward) in forwards.iter().enumerate() {
            // An interrupted attempt may have added it already.
            self.remove_forward(nic, forward).await?;
            let Err(error) = self.add_forward(nic, forward).await else { continue };

            for added in &forwards[..index] {
                self.remove_forward(nic, added).await?;
            }
            return Err(error);
        }
        Ok(())
    }

    async fn add_forward(&self, nic: usize, forward: &Forward) -> Result<()> {
        let rule = command::forward_rule(forward)?;
        let output = self.hmp(format!("hostfwd_add net{nic} {rule}")).await?;
        if output.is_empty() {
            return Ok(());
        }

        let message =
            format!("port {} on {} cannot be used: {output}", forward.host, forward.address);
        Err(Error::conflict(message).hint("stop the program that uses it, or forward another port"))
    }

    async fn has_forward(&self, forward: &Forward) -> Result<bool> {
        let kind = format!("{:?}[HOST_FORWARD]", forward.protocol).to_uppercase();
        let ports = [forward.host, forward.guest].map(|port| port.to_string());

        let connections = self.hmp("info usernet".to_owned()).await?;
        Ok(connections.lines().any(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let [entry_kind, _, _, host, _, guest, ..] = fields[..] else { return false };
            entry_kind == kind && ports == [host, guest]
        }))
    }

    /// Removes a port forward, if it exists.
    async fn remove_forward(&self, nic: usize, forward: &Forward) -> Result<()> {
        let rule = command::forward_rule(forward)?;
        let from = rule.split_once('-').map_or(&*rule, |(from, _)| from);
        self.hmp(format!("hostfwd_remove net{nic} {from}")).await.map(drop)
    }

    /// Runs a human monitor (HMP) command. QMP has no commands for port forwards or I/O ports.
    pub(super) async fn hmp(&self, line: String) -> Result<String> {
        let response = self.call("human-monitor-command", json!({"command-line": line})).await?;
        Ok(response.as_str().unwrap_or_default().trim().to_owned())
    }

    /// Returns the QOM path or id of the device backed by `disk`.
    async fn device_backed_by(&self, disk: &DiskSource) -> Result<Option<String>> {
        let Some(node) = self.node_at(disk).await? else { return Ok(None) };
        let top = self.top_node(&node).await?;
        let blocks = self.call("query-block", Value::Null).await?;
        let block = items(&blocks).find(|block| block["inserted"]["node-name"] == top);
        Ok(block.and_then(|block| block["qdev"].as_str()).map(str::to_owned))
    }

    /// Returns the name of the block node backed by `disk`.
    pub(super) async fn node_at(&self, disk: &DiskSource) -> Result<Option<String>> {
        let nodes = self.block_nodes().await?;
        let node = disk_source::node_backed_by(&nodes, disk);
        Ok(node.and_then(|node| node["node-name"].as_str()).map(str::to_owned))
    }

    /// Returns the `query-block` entry of a drive with removable media.
    async fn drive_of(&self, id: &str) -> Result<Value> {
        let blocks = self.call("query-block", Value::Null).await?;
        let drive = items(&blocks).find(|block| block["qdev"] == id);
        drive.cloned().ok_or_else(|| no_such_device(self.handle.uid, id))
    }
}
