//! Reduces a guest's tuning options to those that this host supports, and records the outcome in
//! its run directory.

use std::fs;
use std::io::ErrorKind;

use novacron_driver::{Machine, NicPort};
use novacron_host::features::{self, HUGE_PAGE};
use novacron_host::hardware::Accelerator;
use novacron_model::compute::profile::{ProfileSpec, TuningState};
use novacron_model::compute::vm::{DiskBus, NicModel};
use novacron_model::{Error, Result};
use serde::{Deserialize, Serialize};

use super::Shared;
use super::disk_io::DiskIo;
use super::run_dir::{RunDir, io_failed};
use super::workarounds::Workarounds;

const RECORD: &str = "tuning.json";
const UNSAFE_IN_QEMU: &str = "this version of QEMU has a known defect";
const NO_BRIDGED_NIC: &str = "the VM has no virtio NIC on a bridge";

/// The options that a guest was started with.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct TuningRecord {
    pub options: Option<ProfileSpec>,
    pub states: Vec<TuningState>,
}

impl TuningRecord {
    /// A guest that an earlier version started has no record.
    pub fn read(run: &RunDir) -> Result<Self> {
        match fs::read(run.path().join(RECORD)) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_default()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(io_failed("read in", run.path(), &error)),
        }
    }

    /// Whether `io_uring` was wanted and available when the guest started.
    pub fn uses_io_uring(&self) -> bool {
        self.states.iter().any(|state| state.setting == "io_uring" && state.reason.is_none())
    }

    pub fn write(&self, run: &RunDir) -> Result<()> {
        let bytes = serde_json::to_vec(self).map_err(|error| Error::internal(error.to_string()))?;
        let written = fs::write(run.path().join(RECORD), bytes);
        written.map_err(|error| io_failed("write to", run.path(), &error))
    }
}

impl Shared {
    /// The machine without the options that this host lacks. The guest cannot see the difference,
    /// so it can migrate between hosts with and without them.
    pub(super) fn supported_machine(&self, machine: &Machine, workarounds: Workarounds) -> Machine {
        let tuning = machine.tuning.map(|wanted| ProfileSpec {
            io_uring: wanted.io_uring && self.why_no_io_uring(workarounds).is_none(),
            vhost_net: wanted.vhost_net && self.why_no_vhost_net(machine).is_none(),
            io_threads: if workarounds.no_io_threads { 0 } else { wanted.io_threads },
            ..wanted
        });

        let huge_pages =
            tuning.is_some_and(|tuning| tuning.huge_pages) && why_no_huge_pages(machine).is_none();
        Machine { tuning, huge_pages, ..machine.clone() }
    }

    /// Records each tuning option that `machine` asks for: its name, its description for users, and
    /// the reason if it has no effect on this host.
    pub(super) fn tuning_record(
        &self,
        machine: &Machine,
        workarounds: Workarounds,
    ) -> TuningRecord {
        let Some(wanted) = machine.tuning else { return TuningRecord::default() };
        let mut states = self.disk_states(machine, &wanted, workarounds);

        if wanted.net_queues > 1 {
            states.push(net_queues_state(machine));
        }
        if wanted.vhost_net {
            states.push(TuningState::new("vhost_net", "vhost-net", self.why_no_vhost_net(machine)));
        }

        if wanted.huge_pages {
            states.push(TuningState::new("huge_pages", "huge pages", why_no_huge_pages(machine)));
        }
        if wanted.ksm {
            states.push(TuningState::new("ksm", "KSM", features::why_no_ksm()));
        }

        let why_no_cgroup = if self.cgroups.has_cpu_controller() {
            None
        } else {
            Some("the daemon may not use the cgroup CPU controller")
        };
        let weight = format!("CPU weight {}", wanted.cpu_weight);
        states.push(TuningState::new("cpu_weight", weight, why_no_cgroup));
        if wanted.cpu_limit > 0 {
            let limit = format!("CPU limit {} %", wanted.cpu_limit);
            states.push(TuningState::new("cpu_limit", limit, why_no_cgroup));
        }

        TuningRecord { options: Some(wanted), states }
    }

    /// The state of each disk option that is `wanted`, with the reason if it has no effect.
    fn disk_states(
        &self,
        machine: &Machine,
        wanted: &ProfileSpec,
        workarounds: Workarounds,
    ) -> Vec<TuningState> {
        let mut states = Vec::new();
        let no_disk_reason = machine.drives.is_empty().then_some("the VM has no disk");

        if wanted.io_threads > 0 {
            let plural = if wanted.io_threads == 1 { "" } else { "s" };
            let text = format!("{} I/O thread{plural}", wanted.io_threads);
            let has_virtio = machine.drives.iter().any(|drive| drive.bus == DiskBus::Virtio);
            let reason = if has_virtio {
                workarounds.no_io_threads.then_some(UNSAFE_IN_QEMU)
            } else {
                Some("the VM has no virtio disk")
            };
            states.push(TuningState::new("io_threads", text, reason));
        }

        if wanted.io_uring {
            let reason = no_disk_reason.or_else(|| self.why_no_io_uring(workarounds));
            states.push(TuningState::new("io_uring", "io_uring", reason));
        }

        if wanted.direct_io {
            let mut drives = machine.drives.iter();
            let cached_drive = drives.find(|drive| !DiskIo::for_drive(drive, Some(wanted)).direct);
            let refusal = cached_drive.map(|drive| {
                format!("the file system of disk \"{}\" does not support it safely", drive.serial)
            });
            let reason = no_disk_reason.or(refusal.as_deref());
            states.push(TuningState::new("direct_io", "direct I/O", reason));
        }
        states
    }

    fn why_no_io_uring(&self, workarounds: Workarounds) -> Option<&'static str> {
        if workarounds.no_io_uring {
            return Some(UNSAFE_IN_QEMU);
        }
        self.no_io_uring.or(self.features.no_io_uring.then_some("QEMU was built without io_uring"))
    }

    fn why_no_vhost_net(&self, machine: &Machine) -> Option<&'static str> {
        if !machine.nics.iter().any(is_bridged_virtio) {
            return Some(NO_BRIDGED_NIC);
        }
        match self.accelerator {
            Accelerator::Kvm => features::why_no_vhost_net(),
            Accelerator::Tcg => Some("the node has no KVM"),
        }
    }
}

/// The state of the `net_queues` option of a machine that asks for several queues.
fn net_queues_state(machine: &Machine) -> TuningState {
    let queues = machine.nics.iter().map(|nic| net_queues(machine, nic)).max().unwrap_or(1);
    if queues > 1 {
        return TuningState::new("net_queues", format!("{queues} NIC queues"), None);
    }

    let reason = if machine.nics.iter().any(is_bridged_virtio) {
        "the guest booted with one CPU"
    } else {
        NO_BRIDGED_NIC
    };
    TuningState::new("net_queues", "multiqueue NICs", Some(reason))
}

fn why_no_huge_pages(machine: &Machine) -> Option<&'static str> {
    if !machine.huge_pages {
        return Some("too few were free on the node when the VM was placed or last stopped");
    }

    let mut sizes = machine.cells.iter().map(|cell| cell.memory).chain([machine.memory]);
    let uneven = sizes.any(|size| !size.0.is_multiple_of(HUGE_PAGE.0));
    uneven.then_some("the memory size is not a multiple of 2 MiB per NUMA cell")
}

fn is_bridged_virtio(nic: &NicPort) -> bool {
    (nic.bridge.is_some() || nic.namespace.is_some()) && nic.model == NicModel::Virtio
}

/// The number of queues of a NIC. The guest sees it, so it does not depend on the host.
pub(super) fn net_queues(machine: &Machine, nic: &NicPort) -> u32 {
    match machine.tuning {
        Some(tuning) if is_bridged_virtio(nic) => tuning.net_queues.min(machine.cpus).max(1),
        _ => 1,
    }
}

pub(super) fn uses_vhost_net(machine: &Machine, nic: &NicPort) -> bool {
    is_bridged_virtio(nic) && machine.tuning.is_some_and(|tuning| tuning.vhost_net)
}
