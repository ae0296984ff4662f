//! Publishes the series of running VMs, their volumes and their NICs.
//!
//! They have no `node` label, so a VM keeps its series when it migrates.

use std::collections::HashMap;
use std::time::Duration;

use novacron_model::monitoring::collect::{Scrape, float};
use novacron_model::monitoring::details::{DiskDetails, GuestDetails, NicDetails};
use novacron_model::monitoring::filesystem::{GuestFilesystem, SIZE_METRIC, USED_METRIC};
use novacron_model::{Bytes, Name, Object, Project, ProjectName, Vm, Volume, key};
use novacron_store::{ReadExt, Snapshot, object};
use tokio::time::Instant;

use super::{VM_TOTALS, Writer, seconds, write_totals};
use crate::node::Node;

/// Number of characters of a disk's name that its serial number has.
const SERIAL_LENGTH: usize = 20;

/// Measures this node's guests and writes their metrics to `out`. It also stores each guest's
/// network counters in `node.metrics`.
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
        // A VM without a measurement, such as a stopped one, has no series.
        let Some(details) = measured.get(&vm.meta.uid) else { continue };

        // During a migration both nodes have a process; only the VM's own node reports it.
        let placed_on = vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
        if placed_on != Some(&node.config.node) {
            continue;
        }

        // The node derives the VM's current network rates from consecutive samples.
        if let Some(traffic) = details.totals.network {
            node.metrics.record_traffic(vm.meta.uid, traffic, Instant::now());
        }

        let project = vm.meta.project.as_ref().map_or("", ProjectName::as_str);
        let labels = [("project", project), ("vm", vm.name())];
        let info = [labels[0], labels[1], ("node", node.name())];
        out.record("novacron_vm_info", &info, 1.0);
        write_vm(&vm, labels, details, out);
        write_filesystems(&node.metrics.filesystems(vm.meta.uid), labels, out);
        write_devices(&state, &vm, labels, details, out);
    }
}

/// Writes the series of a VM as a whole.
fn write_vm(vm: &Object<Vm>, labels: [(&str, &str); 2], details: &GuestDetails, out: &mut Scrape) {
    // The running guest may not have the spec's latest size yet.
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let cpus = hardware.map_or(vm.spec.cpus, |hardware| hardware.cpus);
    let memory = hardware.map_or(vm.spec.memory, |hardware| hardware.memory);

    let bytes = |size: Option<Bytes>| size.map(|size| float(size.0));
    let mut writer = Writer { out, labels: &labels };
    write_totals(&mut writer, VM_TOTALS, &details.totals);
    writer.record("novacron_vm_cpus", f64::from(cpus));
    writer.record("novacron_vm_memory_max_bytes", float(memory.0));
    writer.record("novacron_vm_memory_bytes", bytes(details.totals.memory));

    // A value of `None` writes no series, so what the guest does not report is not shown as zero.
    let guest = details.memory.unwrap_or_default();
    writer.record("novacron_vm_guest_memory_total_bytes", bytes(guest.total));
    writer.record("novacron_vm_guest_memory_available_bytes", bytes(guest.available));
    writer.record("novacron_vm_guest_swapped_in_bytes_total", bytes(guest.swapped_in));
    writer.record("novacron_vm_major_page_faults_total", details.major_faults.map(float));

    let total = |time: fn(&DiskDetails) -> Duration| {
        details.disks.iter().map(time).reduce(Duration::saturating_add).map(seconds)
    };
    writer.record("novacron_vm_disk_read_seconds_total", total(|disk| disk.read_time));
    writer.record("novacron_vm_disk_write_seconds_total", total(|disk| disk.write_time));

    // Steal time is the sum over all vCPUs; pressure is that of the one that has waited longest.
    let Some(longest) = details.cpu_waits.iter().max() else { return };
    let waited = details.cpu_waits.iter().sum();
    writer.record("novacron_vm_cpu_steal_seconds_total", seconds(waited));
    let labels = [labels[0], labels[1], ("resource", "cpu")];
    out.record("novacron_vm_pressure_seconds_total", &labels, seconds(*longest));
}

/// Writes the series of each volume and NIC of a VM, as the running guest has them. A volume that
/// cannot be read is skipped; if the project cannot be read, nothing is written.
fn write_devices(
    state: &Snapshot,
    vm: &Object<Vm>,
    [project_label, vm_label]: [(&str, &str); 2],
    details: &GuestDetails,
    out: &mut Scrape,
) {
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let (_, project_name) = project_label;
    let Some(project) = object::get::<Project>(state, None, project_name).for_display() else {
        return;
    };

    for disk in hardware.map_or(&vm.spec.disks, |hardware| &hardware.disks) {
        let name = disk.volume.as_ref().map_or("", Name::as_str);
        let Some(volume) = object::get::<Volume>(state, Some(project.meta.uid), name).for_display()
        else {
            continue;
        };

        let labels =
            [project_label, vm_label, ("volume", name), ("pool", volume.spec.pool.as_str())];
        let mut writer = Writer { out, labels: &labels };
        writer.record("novacron_volume_size_bytes", float(volume.spec.size.0));

        // The driver identifies a disk by its serial number, which is the start of its name.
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
            project_label,
            vm_label,
            ("nic", index.as_str()),
            ("network", network.map_or("", Name::as_str)),
        ];
        write_nic(&mut Writer { out, labels: &labels }, nic);
    }
}

fn write_filesystems(
    filesystems: &[GuestFilesystem],
    [project_label, vm_label]: [(&str, &str); 2],
    out: &mut Scrape,
) {
    for filesystem in filesystems {
        let labels = [
            project_label,
            vm_label,
            ("mountpoint", filesystem.mountpoint.as_str()),
            ("fstype", filesystem.fstype.as_str()),
        ];
        out.record(SIZE_METRIC, &labels, float(filesystem.size_bytes.0));
        out.record(USED_METRIC, &labels, float(filesystem.used_bytes.0));
    }
}

fn write_volume(writer: &mut Writer<'_>, disk: &DiskDetails) {
    for (name, value) in [
        ("novacron_volume_read_bytes_total", float(disk.counters.read)),
        ("novacron_volume_written_bytes_total", float(disk.counters.written)),
        ("novacron_volume_reads_total", float(disk.counters.reads)),
        ("novacron_volume_writes_total", float(disk.counters.writes)),
        ("novacron_volume_flushes_total", float(disk.flushes)),
        ("novacron_volume_read_seconds_total", seconds(disk.read_time)),
        ("novacron_volume_write_seconds_total", seconds(disk.write_time)),
        ("novacron_volume_flush_seconds_total", seconds(disk.flush_time)),
    ] {
        writer.record(name, value);
    }
}

fn write_nic(writer: &mut Writer<'_>, nic: &NicDetails) {
    for (name, count) in [
        ("novacron_nic_received_bytes_total", nic.bytes.received),
        ("novacron_nic_sent_bytes_total", nic.bytes.sent),
        ("novacron_nic_received_packets_total", nic.packets.received),
        ("novacron_nic_sent_packets_total", nic.packets.sent),
        ("novacron_nic_dropped_packets_total", nic.dropped_packets),
    ] {
        writer.record(name, float(count));
    }
}
