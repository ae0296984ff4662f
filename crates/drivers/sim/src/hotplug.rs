//! The `hotplug` capability of simulated guests. They release devices immediately unless
//! `refuses_unplug` is set. There is a delay between the steps of a change, during which a daemon
//! can die.

use async_trait::async_trait;
use novacron_model::compute::vm::DiskBus;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::IoLimits;
use novacron_model::{Code, Error, Result};

use super::SimHypervisor;
use super::disks::disk_key;
use super::world::{Guest, SimDrive};
use novacron_driver::{CdromDrive, Drive, Forward, Handle, Hotplug, Machine, no_such_device};

#[async_trait]
impl Hotplug for SimHypervisor {
    async fn attach(&self, handle: &Handle, drive: &Drive) -> Result<()> {
        self.latency().await;
        if drive.bus == DiskBus::Sata {
            return Err(Error::unsupported("SATA does not support hot-plug"));
        }

        self.world.update_guest(handle, |guest| {
            let (path, new) = SimDrive::of(drive);
            guest.drives.entry(path).or_insert(new).limits = drive.limits;
            Ok(())
        })
    }

    async fn detach(&self, handle: &Handle, disk: &DiskSource) -> Result<()> {
        self.latency().await;
        self.world.update_guest(handle, |guest| {
            if guest.refuses_unplug && guest.drives.contains_key(&disk_key(disk)) {
                return Err(Error::new(Code::Timeout, "the guest did not release the disk"));
            }
            guest.drives.remove(&disk_key(disk));
            Ok(())
        })
    }

    async fn limit(&self, handle: &Handle, disk: &DiskSource, limits: IoLimits) -> Result<()> {
        self.latency().await;
        self.world.update_guest(handle, |guest| {
            if let Some(drive) = guest.drives.get_mut(&disk_key(disk)) {
                drive.limits = limits;
            }
            Ok(())
        })
    }

    async fn change_medium(&self, handle: &Handle, cdrom: &CdromDrive) -> Result<()> {
        self.latency().await;
        self.world.update_guest(handle, |guest| {
            let drive = guest.media.get_mut(&cdrom.name);
            let drive = drive.ok_or_else(|| no_such_device(handle.uid, &cdrom.name))?;
            if guest.refuses_unplug && *drive != cdrom.medium {
                return Err(Error::new(Code::Timeout, "the guest has locked the medium"));
            }

            drive.clone_from(&cdrom.medium);
            Ok(())
        })
    }

    async fn change_forwards(
        &self,
        handle: &Handle,
        nic: usize,
        to_remove: &[Forward],
        to_add: &[Forward],
    ) -> Result<()> {
        let change = |to_remove: &[Forward], to_add: &[Forward]| {
            self.world.update_guest(handle, |guest| {
                let forwards = guest.forwards.get_mut(nic);
                let device = format!("nic{nic}");
                let forwards = forwards.ok_or_else(|| no_such_device(handle.uid, &device))?;
                forwards
                    .retain(|forward| !to_remove.contains(forward) && !to_add.contains(forward));
                forwards.extend_from_slice(to_add);
                Ok(())
            })
        };

        self.latency().await;
        change(&[], to_add)?;
        self.latency().await;
        change(to_remove, &[])
    }

    async fn attach_in_slot(&self, handle: &Handle, _: &Machine, drive: &Drive) -> Result<()> {
        self.attach(handle, drive).await
    }

    async fn set_cpus(&self, handle: &Handle, machine: &Machine) -> Result<()> {
        self.latency().await;
        self.world.update_guest(handle, |guest| {
            check_release(guest, machine.current_cpus() < guest.cpus, "CPU")?;
            guest.cpus = machine.current_cpus();
            Ok(())
        })
    }

    async fn set_memory(&self, handle: &Handle, machine: &Machine) -> Result<()> {
        self.latency().await;
        self.world.update_guest(handle, |guest| {
            check_release(guest, machine.current_memory() < guest.memory, "memory")?;
            guest.memory = machine.current_memory();
            Ok(())
        })
    }

    async fn set_nics(&self, handle: &Handle, machine: &Machine, keep: usize) -> Result<()> {
        self.latency().await;
        for bridge in machine.nics.iter().skip(keep).filter_map(|nic| nic.bridge.as_deref()) {
            self.world.check_bridge(bridge)?;
        }

        self.world.update_guest(handle, |guest| {
            check_release(guest, keep < guest.ports.len(), "NIC")?;
            guest.ports.truncate(keep);
            guest.forwards.truncate(keep);
            guest.links_down.retain(|nic| *nic < keep);

            for nic in machine.nics.iter().skip(guest.ports.len()) {
                guest.ports.push((nic.bridge.clone(), false));
                guest.forwards.push(nic.forwards.clone());
            }
            Ok(())
        })
    }

    async fn set_link(&self, handle: &Handle, nic: usize, is_up: bool) -> Result<()> {
        self.latency().await;
        self.world.update_guest(handle, |guest| {
            if nic >= guest.ports.len() {
                return Err(no_such_device(handle.uid, &format!("nic{nic}")));
            }

            guest.links_down.remove(&nic);
            guest.links_down.extend((!is_up).then_some(nic));
            Ok(())
        })
    }
}

fn check_release(guest: &Guest, removes: bool, device: &str) -> Result<()> {
    if removes && guest.refuses_unplug {
        return Err(Error::new(Code::Timeout, format!("the guest did not release the {device}")));
    }
    Ok(())
}
