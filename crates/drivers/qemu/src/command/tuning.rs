//! Tuning options on the command line: I/O threads, huge pages, KSM and the queues of taps.

use novacron_driver::Machine;
use novacron_host::features::HUGE_PAGE;
use serde_json::{Value, json};

use super::Args;

impl Args {
    pub(super) fn tuning(&mut self, machine: &Machine) {
        let Some(tuning) = machine.tuning else { return };
        self.option("-machine", if tuning.ksm { "mem-merge=on" } else { "mem-merge=off" });
        for number in 0..tuning.io_threads {
            self.json("-object", json!({"qom-type": "iothread", "id": format!("io{number}")}));
        }
    }

    /// Assigns a virtio-blk disk or a SCSI controller to one of the I/O threads, in turn.
    pub(super) fn use_io_thread(&self, number: usize, device: &mut Value) {
        if let Some(thread) = number.checked_rem(self.io_threads) {
            device["iothread"] = json!(format!("io{thread}"));
        }
    }
}

pub(super) fn io_threads(machine: &Machine) -> usize {
    machine.tuning.map_or(0, |tuning| tuning.io_threads as usize)
}

/// Moves a memory backend to huge pages if the machine has them. They are allocated at once, so
/// that a shortage fails the start instead of killing the guest later.
pub(super) fn page_size(machine: &Machine, mut backend: Value) -> Value {
    if machine.huge_pages {
        backend["qom-type"] = json!("memory-backend-memfd");
        backend["hugetlb"] = json!(true);
        backend["hugetlbsize"] = json!(HUGE_PAGE.0);
        backend["prealloc"] = json!(true);
    }
    backend
}

/// A tap back end. `queues` and `vhost` hold descriptor numbers or names, one per queue; `vhost` is
/// empty without vhost-net.
pub(crate) fn tap_backend(id: &str, queues: &[String], vhost: &[String]) -> Value {
    let (fd, vhost_fd) = if queues.len() > 1 { ("fds", "vhostfds") } else { ("fd", "vhostfd") };
    let mut backend = json!({"type": "tap", "id": id});
    backend[fd] = json!(queues.join(":"));
    if !vhost.is_empty() {
        backend["vhost"] = json!(true);
        backend[vhost_fd] = json!(vhost.join(":"));
    }
    backend
}

pub(super) fn multiqueue(queues: usize, device: &mut Value) {
    if queues > 1 {
        device["mq"] = json!(true);
        // One interrupt for each direction of each queue, one for control, one for configuration.
        device["vectors"] = json!(2 * queues + 2);
    }
}
