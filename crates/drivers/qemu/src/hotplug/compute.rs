//! Adds and removes the CPUs and memory modules of a live guest, always at the end, so that a count
//! and a list of sizes describe the result.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use novacron_driver::Machine;
use novacron_model::{Error, Result};
use serde_json::{Value, json};

use crate::command::slots::{dimm_ids, dimm_options};
use crate::failure::Refusal;
use crate::guest::{Guest, allocation_time};
use crate::qmp::items;

/// The ACPI notification that tells a guest of a new device.
const DEVICE_CHECK: u64 = 1;

/// A hot-plugged memory module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Dimm {
    /// The guest-physical address.
    pub address: u64,
    pub size: u64,
}

/// The CPUs that a guest has now.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CpuCounts {
    pub total: usize,
    /// How many of them were added since this process started.
    pub hot_plugged: usize,
}

impl Guest {
    /// Plugs or unplugs CPUs until the guest has as many as `machine`.
    ///
    /// `can_remove` must be false under emulation, where QEMU may abort when a CPU is removed or
    /// added again.
    pub(super) async fn set_cpus(&self, machine: &Machine, can_remove: bool) -> Result<()> {
        let wanted = machine.current_cpus() as usize;
        let slots = self.cpu_slots().await?;
        if wanted > slots.len() {
            return Err(Error::unsupported(format!("the guest has {} CPU slots", slots.len())));
        }

        // The last CPU goes first, so that a failure leaves no gap.
        for (index, slot) in slots.iter().enumerate().skip(wanted).rev() {
            // Only an occupied slot has a `qom-path`.
            let Some(path) = slot["qom-path"].as_str() else { continue };
            if !can_remove {
                return Err(Error::unsupported("CPUs can be removed only under KVM"));
            }
            let is_gone = || async move {
                let current = self.cpu_slots().await?;
                Ok(current.get(index).is_none_or(|slot| slot["qom-path"].is_null()))
            };
            self.unplug(path, &format!("CPU {index}"), is_gone).await?;
        }

        let mut added = 0;
        for (index, slot) in slots.iter().enumerate().take(wanted) {
            if slot["qom-path"].is_null() {
                let mut device = slot["props"].clone();
                device["driver"] = slot["type"].clone();
                device["id"] = json!(cpu_id(index));
                self.call("device_add", device).await?;
                added += 1;
            }
        }

        // Each new CPU has a new thread, which is not pinned to its own host CPUs yet.
        if let Some(affinity) = &machine.affinity {
            self.set_affinity(affinity).await?;
        }
        // Some guests leave new CPUs offline. This is best effort, as it needs the guest agent.
        if added > 0 {
            self.online_cpus(wanted, added).await;
        }
        Ok(())
    }

    pub(crate) async fn cpu_counts(&self) -> Result<CpuCounts> {
        let slots = self.cpu_slots().await?;
        let paths: Vec<&str> = slots.iter().filter_map(|slot| slot["qom-path"].as_str()).collect();

        // Only a hot-plugged CPU has an id in its path.
        let numbered = paths.iter().enumerate();
        let hot_plugged = numbered.filter(|(index, path)| path.ends_with(&cpu_id(*index))).count();
        Ok(CpuCounts { total: paths.len(), hot_plugged })
    }

    /// All CPU slots in order; an occupied one has a `qom-path`.
    async fn cpu_slots(&self) -> Result<Vec<Value>> {
        let slots = self.call("query-hotpluggable-cpus", Value::Null).await?;
        let mut slots = slots.as_array().cloned().unwrap_or_default();
        slots.sort_by_key(|slot| ["socket-id", "core-id"].map(|id| slot["props"][id].as_u64()));
        Ok(slots)
    }

    /// Keeps the first memory modules that match `machine`, and replaces the others.
    pub(super) async fn set_memory(&self, machine: &Machine) -> Result<()> {
        let wanted = machine.slots.as_ref().map_or(&[][..], |slots| &slots.layout.dimms);
        let present = self.dimms().await?;
        // Both lists are in slot order, and modules are added and removed only at the end.
        let kept =
            present.iter().zip(wanted).take_while(|(dimm, size)| dimm.size == size.0).count();

        // The range includes the first empty slot, where an interrupted change may have left a
        // backend without its module.
        for slot in (kept..=present.len()).rev() {
            self.remove_dimm(slot).await?;
        }

        for (slot, size) in wanted.iter().enumerate().skip(kept) {
            let dimm = dimm_options(machine, slot, *size);
            let allocation = allocation_time(*size);
            self.call_slow("object-add", dimm.backend, allocation).await?;
            if let Err(error) = self.call_slow("device_add", dimm.device, allocation).await {
                // This frees the backend that was just added.
                self.remove_dimm(slot).await?;
                return Err(error);
            }
        }

        // Some guests leave new memory offline. The first call brings only the added modules
        // online. The slower fallback searches all modules for offline memory. Both are best
        // effort, as they need the guest agent.
        if !self.online_added_memory(kept).await {
            self.online_memory().await;
        }
        Ok(())
    }

    /// Removes a module and frees its memory, if they exist.
    async fn remove_dimm(&self, slot: usize) -> Result<()> {
        let (device, memory) = &dimm_ids(slot);
        if self.has_device(device).await? {
            self.unplug_dimm(device).await?;
        }

        match self.call("object-del", json!({"id": memory})).await {
            Err(error) if !Refusal::NotFound.matches(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Asks the guest to release a module, and waits until it has.
    ///
    /// For each request, QEMU notifies the guest of one event of the slot. If the module was added
    /// while the guest could not notice it, as during a boot, that event is the insertion. The
    /// request is then made again.
    async fn unplug_dimm(&self, device: &str) -> Result<()> {
        let may_be_inserting = &AtomicBool::new(!self.has_acknowledged_insertion(device).await?);

        let is_gone = || async move {
            if may_be_inserting.load(Relaxed) && self.has_acknowledged_insertion(device).await? {
                may_be_inserting.store(false, Relaxed);
                match self.request_unplug(device).await {
                    // The guest was only slow, and has acted on the first request.
                    Err(error) if Refusal::NotFound.matches(&error) => {}
                    requested => requested?,
                }
            }
            Ok(!self.has_device(device).await?)
        };
        self.unplug(device, "the memory", is_gone).await
    }

    /// Whether the last event to which the guest has responded for a module is its insertion.
    async fn has_acknowledged_insertion(&self, device: &str) -> Result<bool> {
        let slots = self.call("query-acpi-ospm-status", Value::Null).await?;
        Ok(items(&slots).any(|slot| slot["device"] == device && slot["source"] == DEVICE_CHECK))
    }

    /// The memory modules in slot order, which is also the order of their addresses.
    pub(super) async fn dimms(&self) -> Result<Vec<Dimm>> {
        let devices = self.call("query-memory-devices", Value::Null).await?;
        let dimm = |device: &Value| {
            let data = &device["data"];
            Some(Dimm { address: data["addr"].as_u64()?, size: data["size"].as_u64()? })
        };
        let mut dimms: Vec<Dimm> = items(&devices).filter_map(dimm).collect();
        dimms.sort_by_key(|dimm| dimm.address);
        Ok(dimms)
    }
}

fn cpu_id(index: usize) -> String {
    format!("cpu{index}")
}
