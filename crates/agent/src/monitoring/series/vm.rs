//! Publishes the series of running VMs, their volumes and their NICs.
//!
//! They have no `node` label, so a VM keeps its series when it migrates.

use std::collections::HashMap;
use std::time::Duration;

use novacron_model::monitoring::collect::{Scrape, float};
use novacron_model::monitoring::details::{DiskDetails, GuestDetails, NicDetails};
use novacron_model::{Bytes, Name, Object, Project, ProjectName, Vm, Volume, key};
use novacron_store::{Snapshot, object};

use super::{VM_TOTALS, Writer, seconds, write_totals};
use crate::node::Node;

/// Number of characters of a disk's name that its serial number has.
const SERIAL_LENGTH: usize = 20;

pub(super) async fn write_all(node: &Node, out: &mut Scrape) {
    let mut measured = HashMap::new();
    for driver in node.drivers.enabled() {
        let Some(capability) = driver.metrics() else { continue };
        let mut guests = node.metrics.guests();
        guests.retain(|guest| guest.driver == driver.capabilities().driver);
        measured.extend(capability.details(&guests).await);
    }
    let state = node.store.snapshot();
    for vm in object::indexed::<Vm>(&state, key::NODE_INDEX, node.name()) {
        // During a migration both nodes have a process; only the VM's own node reports it.
        let placed_on = vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
        if let Some(details) = measured.get(&vm.meta.uid)
            && placed_on.is_some_and(|name| name.as_str() == node.name())
        {
            let project = vm.meta.project.as_ref().map_or("", ProjectName::as_str);
            let labels = [("project", project), ("vm", vm.name())];
            let info = [labels[0], labels[1], ("node", node.name())];
            out.gauge("novacron_vm_info", "The node of a running VM; always 1.", &info, 1.0);
            write_vm(&vm, labels, details, out);
            write_devices(&state, &vm, labels, details, out);
        }
    }
}

fn write_vm(vm: &Object<Vm>, labels: [(&str, &str); 2], details: &GuestDetails, out: &mut Scrape) {
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let (cpus, memory) = hardware.map_or((vm.spec.cpus, vm.spec.memory), |it| (it.cpus, it.memory));
    let bytes = |size: Option<Bytes>| size.map(|size| float(size.0));
    let mut writer = Writer { out, labels: &labels };
    write_totals(&mut writer, VM_TOTALS, &details.totals);
    writer.gauge("novacron_vm_cpus", "Number of CPUs.", f64::from(cpus));
    writer.gauge("novacron_vm_memory_max_bytes", "Total memory.", float(memory.0));
    writer.gauge("novacron_vm_memory_bytes", "Host memory in use.", bytes(details.totals.memory));
    let guest = details.memory.unwrap_or_default();
    let help = "Memory that the guest has.";
    writer.gauge("novacron_vm_guest_memory_total_bytes", help, bytes(guest.total));
    let help = "Memory that the guest can use without swapping.";
    writer.gauge("novacron_vm_guest_memory_available_bytes", help, bytes(guest.available));
    let help = "Memory that the guest has read back from swap.";
    writer.counter("novacron_vm_guest_swapped_in_bytes_total", help, bytes(guest.swapped_in));
    let help = "Page faults of the VM's process that waited for the host's disks.";
    writer.counter("novacron_vm_major_page_faults_total", help, details.major_faults.map(float));
    let total = |time: fn(&DiskDetails) -> Duration| {
        details.disks.iter().map(time).reduce(Duration::saturating_add).map(seconds)
    };
    let (reading, writing) = (total(|disk| disk.read_time), total(|disk| disk.write_time));
    writer.counter("novacron_vm_disk_read_seconds_total", "Total latency of reads.", reading);
    writer.counter("novacron_vm_disk_write_seconds_total", "Total latency of writes.", writing);
    let Some(longest) = details.cpu_waits.iter().max() else { return };
    let (help, waited) = ("Time that vCPUs waited for a host CPU.", details.cpu_waits.iter().sum());
    writer.counter("novacron_vm_cpu_steal_seconds_total", help, seconds(waited));
    let labels = [labels[0], labels[1], ("resource", "cpu")];
    let help = "Time that the most stalled vCPU waited for a host CPU.";
    out.counter("novacron_vm_pressure_seconds_total", help, &labels, seconds(*longest));
}

fn write_devices(
    state: &Snapshot,
    vm: &Object<Vm>,
    [project, owner]: [(&str, &str); 2],
    details: &GuestDetails,
    out: &mut Scrape,
) {
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let Ok(Some(scope)) = object::get::<Project>(state, None, project.1) else { return };
    for disk in hardware.map_or(&vm.spec.disks, |hardware| &hardware.disks) {
        let name = disk.volume.as_ref().map_or("", Name::as_str);
        let Ok(Some(volume)) = object::get::<Volume>(state, Some(scope.meta.uid), name) else {
            continue;
        };
        let labels = [project, owner, ("volume", name), ("pool", volume.spec.pool.as_str())];
        let mut writer = Writer { out, labels: &labels };
        writer.gauge("novacron_volume_size_bytes", "Size of the disk.", float(volume.spec.size.0));
        let serial: String = disk.name.as_str().chars().take(SERIAL_LENGTH).collect();
        if let Some(measured) = details.disks.iter().find(|measured| measured.serial == serial) {
            write_volume(&mut writer, measured);
        }
    }
    let nics = hardware.map(|hardware| &hardware.nics).or(vm.spec.nics.as_ref());
    for nic in &details.nics {
        let network = nics.and_then(|nics| nics.get(nic.index)?.network.as_ref());
        let index = nic.index.to_string();
        let labels = [
            project,
            owner,
            ("nic", index.as_str()),
            ("network", network.map_or("", Name::as_str)),
        ];
        write_nic(&mut Writer { out, labels: &labels }, nic);
    }
}

fn write_volume(writer: &mut Writer<'_>, disk: &DiskDetails) {
    for (name, help, value) in [
        ("novacron_volume_read_bytes_total", "Bytes read.", float(disk.counters.read)),
        ("novacron_volume_written_bytes_total", "Bytes written.", float(disk.counters.written)),
        ("novacron_volume_reads_total", "Read operations.", float(disk.counters.reads)),
        ("novacron_volume_writes_total", "Write operations.", float(disk.counters.writes)),
        ("novacron_volume_flushes_total", "Flush operations.", float(disk.flushes)),
        ("novacron_volume_read_seconds_total", "Total read latency.", seconds(disk.read_time)),
        ("novacron_volume_write_seconds_total", "Total write latency.", seconds(disk.write_time)),
        ("novacron_volume_flush_seconds_total", "Total flush latency.", seconds(disk.flush_time)),
    ] {
        writer.counter(name, help, value);
    }
}

fn write_nic(writer: &mut Writer<'_>, nic: &NicDetails) {
    for (name, help, count) in [
        ("novacron_nic_received_bytes_total", "Bytes received.", nic.bytes.received),
        ("novacron_nic_sent_bytes_total", "Bytes sent.", nic.bytes.sent),
        ("novacron_nic_received_packets_total", "Packets received.", nic.packets.received),
        ("novacron_nic_sent_packets_total", "Packets sent.", nic.packets.sent),
        ("novacron_nic_dropped_packets_total", "Packets dropped by the tap.", nic.dropped_packets),
    ] {
        writer.counter(name, help, float(count));
    }
}
