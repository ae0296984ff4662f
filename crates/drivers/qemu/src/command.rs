//! Builds QEMU's command line. Pure: on one host, the same machine produces the same arguments.
//!
//! Disks, devices and networks are passed as JSON, so that no path or name can be parsed as an
//! option. Where QEMU accepts only `key=value` lists, commas are doubled. Every disk has an
//! explicit format and backing file; nothing is probed.

mod chipset;
mod drives;
mod firmware;
pub(crate) mod host_devices;
mod numbered_slots;
pub(crate) mod slots;
mod syntax;
pub(super) mod tuning;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::path::Path;

use novacron_model::compute::vm::platform::{ETHERNET_MTU, SATA_TRIM, UDP_OFFLOADS};
use novacron_model::compute::vm::{NicModel, NumaPolicy, Preset, Protocol};
use novacron_model::{Error, Result};
use serde_json::{Value, json};

use super::disk_io::DiskIo;
use super::workarounds::Workarounds;
use super::{address_bits, cpu};
use novacron_driver::{Boot, Forward, GuestCell, Machine, NicPort};
use novacron_host::hardware::Accelerator;
use novacron_network::Tap;

pub(super) use drives::{cdrom_id, disk_block, disk_device, medium_block, medium_nodes};
pub(super) use firmware::FirmwareFiles;

/// The number of empty PCI root ports for hot-plugged devices.
pub(super) const SPARE_PORTS: usize = 4;
/// The `pcie.0` slot whose functions are the spare ports. It is the last free slot, because QEMU
/// assigns the others from the first one up.
const SPARE_SLOT: u8 = 0x1e;
/// TCG's cache of translated code, in MiB; QEMU's own default may take an eighth of guest memory.
const TRANSLATION_CACHE_MIB: u32 = 256;
/// On a busy host, emulated timer interrupts arrive late. Linux counts them at boot and would panic
/// ("IO-APIC + timer doesn't work!") without this kernel parameter.
const TRUST_TIMERS: &str = "no_timer_check";
/// Hyper-V enlightenments that speed up Windows guests under KVM (QEMU's
/// `docs/system/i386/hyperv.rst`).
const HYPER_V: &str = "hv-relaxed=on,hv-vapic=on,hv-spinlocks=0x1fff,hv-vpindex=on,hv-runtime=on,\
    hv-synic=on,hv-time=on,hv-stimer=on,hv-frequencies=on,hv-tlbflush=on,hv-ipi=on";
/// The device type inside each `virtio-net-pci`.
pub(super) const VIRTIO_NET: &str = "virtio-net-device";
/// QEMU's seccomp policy, as strict as the features in use allow.
const SANDBOX: &str = "on,obsolete=deny,spawn=deny,resourcecontrol=deny";

/// The host-specific inputs to the command line.
pub(super) struct LaunchContext<'a> {
    pub accelerator: Accelerator,
    /// The user that QEMU switches to after startup; `None` keeps the daemon's user.
    pub user: Option<u32>,
    pub pid_file: &'a Path,
    pub serial_log: &'a Path,
    /// Descriptor numbers of inherited listening sockets.
    pub qmp: i32,
    pub serial: i32,
    pub agent: i32,
    /// UEFI firmware files; `None` for the built-in BIOS.
    pub firmware: Option<FirmwareFiles>,
    /// The descriptor of the socket that is connected to the TPM emulator.
    pub tpm: Option<i32>,
    /// Inherited tap devices, keyed by NIC index.
    pub taps: &'a BTreeMap<usize, Tap>,
    pub backends: Backends,
    pub workarounds: Workarounds,
}

/// How this host and its QEMU back the guest's devices.
#[derive(Debug, Clone, Default)]
pub(super) struct Backends {
    /// This QEMU does not accept JSON after `-netdev`.
    pub no_json_netdev: bool,
    /// The properties of this QEMU's virtio NIC for offloads that need a recent host kernel.
    pub udp_offloads: Vec<&'static str>,
    /// The I/O mode of each drive, in order.
    pub disks: Vec<DiskIo>,
    /// The pipes with the keys of the encrypted drives, by their source.
    pub key_pipes: BTreeMap<String, RawFd>,
    pub host_devices: Vec<host_devices::ClaimedDevice>,
}

/// Builds the arguments of a guest's process.
///
/// The order matters: QEMU gives each PCI device without an address the next free slot, and a
/// migration needs the same addresses on both sides.
pub(super) fn arguments(machine: &Machine, context: &LaunchContext<'_>) -> Result<Vec<OsString>> {
    let mut args = Args {
        backends: context.backends.clone(),
        io_threads: tuning::io_threads(machine),
        is_isolated: machine.test_boot.is_some(),
        nic_mtus: machine.platform.iter().flat_map(|platform| platform.nic_mtus.clone()).collect(),
        no_sata_trim: is_disabled(machine, SATA_TRIM, context.workarounds.no_sata_trim),
        ..Args::default()
    };

    args.identity(machine);
    args.process_options(context)?;
    args.cpus(machine, context.accelerator)?;
    args.option("-m", format!("size={}k", machine.memory.0 / 1024));
    args.timers(machine, context.accelerator);
    args.sleep_states(machine);
    args.tuning(machine);
    args.memory(machine);
    args.hotplug_slots(machine);
    args.offloads(machine);

    args.channels(context)?;
    args.firmware(machine, context.firmware.as_ref(), context.tpm)?;
    args.boot(&machine.boot, context.accelerator);

    for (index, drive) in machine.drives.iter().enumerate() {
        let slot = args.disk_slot(index, drive)?;
        args.drive(slot, drive)?;
    }
    for cdrom in &machine.cdroms {
        args.cdrom(cdrom)?;
    }
    if let Some(cidata) = &machine.cidata {
        args.cidata(cidata, machine.drives.len())?;
    }

    // A numbered NIC must appear to the guest in a given PCI slot, and gets a port on an extra root
    // bus for that.
    let (numbered, others): (Vec<_>, Vec<_>) =
        machine.nics.iter().enumerate().partition(|(_, nic)| nic.pci_slot.is_some());
    for (index, nic) in others {
        args.nic(index, nic, context.taps.get(&index))?;
    }
    args.fixed_devices(machine);
    args.host_devices(&context.backends.host_devices);

    // The extra bus comes last, because QEMU puts a PCI device that names no bus on the newest root
    // bus.
    args.numbered_slots(&machine.nics);
    for (index, nic) in numbered {
        args.nic(index, nic, context.taps.get(&index))?;
    }

    if machine.paused || machine.incoming {
        args.arg("-S");
    }
    if machine.incoming {
        args.option("-incoming", "defer");
        // A second monitor can recover a broken post-copy while the main one is blocked.
        for (option, value) in super::oob_monitor::OPTIONS {
            args.option(option, value);
        }
    }
    Ok(args.items)
}

/// Whether the guest is not offered a feature of its devices. A guest that has run in another
/// process keeps what it knows; at a cold start, this host's `wish` counts too.
fn is_disabled(machine: &Machine, feature: &str, wish: bool) -> bool {
    let is_recorded = machine.platform.as_ref().is_some_and(|platform| platform.disables(feature));
    is_recorded || (wish && !machine.incoming)
}

#[derive(Default)]
struct Args {
    items: Vec<OsString>,
    io_threads: usize,
    backends: Backends,
    /// The MTUs that the guest knows already, if it has run before in another process.
    nic_mtus: Vec<u32>,
    /// Each NIC is alone on a hub.
    is_isolated: bool,
    no_sata_trim: bool,
    has_scsi: bool,
    /// The number of SATA ports assigned so far.
    sata: usize,
    slots: Option<novacron_driver::HotplugSlots>,
}

impl Args {
    fn arg(&mut self, arg: impl Into<OsString>) {
        self.items.push(arg.into());
    }

    fn option(&mut self, option: &str, value: impl Into<OsString>) {
        self.arg(option);
        self.arg(value);
    }

    #[expect(clippy::needless_pass_by_value, reason = "callers write the JSON in place")]
    fn json(&mut self, option: &str, value: Value) {
        self.option(option, value.to_string());
    }

    fn netdev(&mut self, netdev: Value) {
        if self.backends.no_json_netdev {
            self.option("-netdev", syntax::key_values(&netdev));
        } else {
            self.json("-netdev", netdev);
        }
    }

    fn identity(&mut self, machine: &Machine) {
        let name = escape_commas(&printable(&machine.name));
        self.option("-name", format!("guest={name},process=vm-{name}"));
        self.option("-uuid", machine.smbios_uuid.unwrap_or(machine.uid).to_string());
        if let Some(id) = machine.generation_id {
            self.json("-device", json!({"driver": "vmgenid", "guid": id}));
        }
    }

    /// Adds the options that govern the process's lifetime and privileges.
    fn process_options(&mut self, context: &LaunchContext<'_>) -> Result<()> {
        self.arg("-nodefaults");
        self.arg("-no-user-config");

        // Keep the process alive after shutdown; otherwise the reason would be lost with it.
        self.arg("-no-shutdown");
        self.option("-action", "panic=pause");

        if let Some(user) = context.user {
            // QEMU drops privileges with the same system calls that raise them, so they must stay
            // allowed. After the drop they fail anyway.
            self.option("-sandbox", SANDBOX);
            self.option("-run-with", format!("user={user}:{user}"));
        } else {
            self.option("-sandbox", format!("{SANDBOX},elevateprivileges=deny"));
        }

        self.option("-pidfile", text(context.pid_file)?);
        Ok(())
    }

    /// Adds the accelerator, the CPU model and the number of CPUs.
    fn cpus(&mut self, machine: &Machine, accelerator: Accelerator) -> Result<()> {
        let mut cpu = cpu::argument(machine.cpu.as_ref(), accelerator);
        let devices = &self.backends.host_devices;
        let iommu_bits = devices.iter().filter_map(|device| device.iommu_bits).min();
        if let Some(bits) = address_bits::choose(machine, accelerator, iommu_bits)? {
            // The host's own CPU model would ignore the number.
            if accelerator == Accelerator::Kvm && machine.cpu.is_none() {
                cpu.push_str(",host-phys-bits=off");
            }
            cpu = format!("{cpu},phys-bits={bits}");
        }
        if accelerator == Accelerator::Kvm && machine.preset == Preset::Windows {
            cpu = format!("{cpu},{HYPER_V}");
        }

        let accelerator = match accelerator {
            Accelerator::Kvm => "kvm".to_owned(),
            Accelerator::Tcg => format!("tcg,thread=multi,tb-size={TRANSLATION_CACHE_MIB}"),
        };
        self.option("-accel", accelerator);
        self.option("-cpu", cpu);
        self.option("-smp", machine.cpus.to_string());
        Ok(())
    }

    /// Adds a memory backend for each NUMA node (cell) of the guest, bound to NUMA nodes of the
    /// host. A guest without cells, huge pages or hot-plug slots keeps QEMU's implicit backend.
    fn memory(&mut self, machine: &Machine) {
        let cells = &machine.cells[..];

        // A single backend gets QEMU's default name, `pc.ram`, so that guests can migrate between
        // bound and unbound memory.
        let only_backend = match cells {
            [only] => Some(backend("pc.ram", only)),
            // Under TCG, a migration aborts QEMU if the first RAM block that it allocated has been
            // unplugged. So with hot-plug slots, the boot memory gets an explicit backend, which
            // QEMU allocates before those of the DIMMs.
            [] if machine.huge_pages || machine.slots.is_some() => Some(json!({
                "qom-type": "memory-backend-ram", "id": "pc.ram", "size": machine.memory.0,
            })),
            _ => None,
        };
        if let Some(only_backend) = only_backend {
            self.json("-object", tuning::page_size(machine, only_backend));
            self.option("-machine", "memory-backend=pc.ram");
            return;
        }

        // Each NUMA node gets the next range of CPUs.
        let mut next_cpu = 0;
        for (number, cell) in cells.iter().enumerate() {
            let id = format!("cell{number}");
            self.json("-object", tuning::page_size(machine, backend(&id, cell)));

            let cpus = match cell.cpus {
                0 => String::new(),
                count => format!(",cpus={next_cpu}-{}", next_cpu + count - 1),
            };
            next_cpu += cell.cpus;
            self.option("-numa", format!("node,nodeid={number},memdev={id}{cpus}"));
        }
    }

    /// Adds the sockets of QMP, the serial console and the guest agent.
    fn channels(&mut self, context: &LaunchContext<'_>) -> Result<()> {
        let socket = |id: &str, fd: i32| format!("socket,id={id},fd={fd},server=on,wait=off");
        self.option("-chardev", socket("qmp", context.qmp));
        self.option("-mon", "chardev=qmp,mode=control");

        let log = escape_commas(text(context.serial_log)?);
        let serial = socket("serial0", context.serial);
        self.option("-chardev", format!("{serial},logfile={log},logappend=on"));
        self.option("-serial", "chardev:serial0");

        self.option("-chardev", socket("agent0", context.agent));
        self.json("-device", json!({"driver": "virtio-serial-pci", "id": "channels"}));
        // Only a port with an id emits an event when a guest program opens it.
        self.json(
            "-device",
            json!({
                "driver": "virtserialport",
                "id": "agent",
                "bus": "channels.0",
                "chardev": "agent0",
                "name": "org.qemu.guest_agent.0",
            }),
        );
        Ok(())
    }

    fn boot(&mut self, boot: &Boot, accelerator: Accelerator) {
        self.option("-boot", "menu=off,strict=on");

        let Boot::Kernel { kernel, initrd, cmdline } = boot else { return };
        self.option("-kernel", kernel);
        if let Some(initrd) = initrd {
            self.option("-initrd", initrd);
        }
        match accelerator {
            Accelerator::Kvm => self.option("-append", cmdline),
            Accelerator::Tcg => self.option("-append", format!("{cmdline} {TRUST_TIMERS}")),
        }
    }

    /// Turns off the offloads that would tie the guest to hosts with a recent kernel. The options
    /// are global, so that they also apply to hot-plugged NICs.
    fn offloads(&mut self, machine: &Machine) {
        let is_wanted = true;
        if is_disabled(machine, UDP_OFFLOADS, is_wanted) {
            for property in self.backends.udp_offloads.clone() {
                self.option("-global", format!("{VIRTIO_NET}.{property}=off"));
            }
        }
    }

    /// Adds a NIC's backend: an empty hub for a test boot, else its tap or a user network.
    fn nic_backend(
        &mut self,
        id: &str,
        index: usize,
        nic: &NicPort,
        tap: Option<&Tap>,
    ) -> Result<()> {
        if self.is_isolated {
            self.netdev(json!({"type": "hubport", "id": id, "hubid": index}));
        } else if let Some(tap) = tap {
            let number = |fd: &OwnedFd| fd.as_raw_fd().to_string();
            let queues: Vec<_> = tap.queues().map(number).collect();
            let vhost: Vec<_> = tap.vhost.iter().map(number).collect();
            self.netdev(tuning::tap_backend(id, &queues, &vhost));
        } else {
            let forwards: Vec<Value> = nic.forwards.iter().map(forward).collect::<Result<_>>()?;
            self.netdev(json!({"type": "user", "id": id, "hostfwd": forwards}));
        }
        Ok(())
    }

    /// Adds a NIC and its backend. A NIC on a user network has no `tap`.
    fn nic(&mut self, index: usize, nic: &NicPort, tap: Option<&Tap>) -> Result<()> {
        let id = format!("net{index}");
        self.nic_backend(&id, index, nic, tap)?;

        let mac = nic.mac.map(|byte| format!("{byte:02x}")).join(":");
        let driver = match nic.model {
            NicModel::Virtio => "virtio-net-pci",
            NicModel::E1000e => "e1000e",
        };
        // Without the option ROM: guests do not boot from the network.
        let mut device = json!({"driver": driver, "netdev": id, "mac": mac, "romfile": ""});

        let mtu = match (tap, self.nic_mtus.get(index)) {
            (None, _) => ETHERNET_MTU,
            // A migration needs the same device, so the guest keeps the MTU that it booted with,
            // even if that of its managed network (one with a namespace) has changed since.
            (Some(_), Some(mtu_at_boot)) if nic.namespace.is_some() => *mtu_at_boot,
            // At a boot, and always on a bridge of the host, the bridge's current MTU applies.
            (Some(tap), _) => tap.mtu,
        };
        if mtu != ETHERNET_MTU && nic.model == NicModel::Virtio {
            // Virtio drivers adopt this MTU; other NIC models must learn it from DHCP.
            device["host_mtu"] = mtu.into();
        }

        let queues = tap.map_or(1, |tap| tap.queues().count());
        tuning::multiqueue(queues, &mut device);

        // A PCI slot number that the NIC asks for overrides its place on the hot-plug bridge.
        self.place_nic(index, nic.device_index_at(index), &mut device);
        if nic.pci_slot.is_some() {
            numbered_slots::place(index, &mut device);
        }
        self.json("-device", device);
        Ok(())
    }

    /// Adds the devices that every guest has.
    fn fixed_devices(&mut self, machine: &Machine) {
        self.json(
            "-object",
            json!({"qom-type": "rng-random", "id": "random", "filename": "/dev/urandom"}),
        );
        self.json("-device", json!({"driver": "virtio-rng-pci", "rng": "random"}));

        let on_pci = machine.platform.as_ref().is_none_or(|platform| platform.pvpanic_pci);
        let pvpanic = if on_pci { "pvpanic-pci" } else { "pvpanic" };
        self.json("-device", json!({"driver": pvpanic}));

        self.json("-device", json!({"driver": "VGA"}));
        // A tablet gives the screen an absolute pointer.
        self.json("-device", json!({"driver": "qemu-xhci", "id": "usb"}));
        self.json("-device", json!({"driver": "usb-tablet", "bus": "usb.0"}));
        // Connections are passed in over QMP; no VNC socket listens.
        self.option("-vnc", "none");

        for port in 0..SPARE_PORTS {
            let id = spare_port(port);
            self.json("-device", root_port(&id, port + 1, SPARE_SLOT.into(), port));
        }
    }
}

fn backend(id: &str, cell: &GuestCell) -> Value {
    if cell.from.is_empty() {
        return json!({"qom-type": "memory-backend-ram", "id": id, "size": cell.memory.0});
    }

    let policy = match cell.policy {
        NumaPolicy::Preferred => "preferred",
        NumaPolicy::Strict => "bind",
        NumaPolicy::Interleave => "interleave",
    };
    json!({
        "qom-type": "memory-backend-ram",
        "id": id,
        "size": cell.memory.0,
        "host-nodes": cell.from,
        "policy": policy,
    })
}

/// An empty PCI root port for hot-plug, at function `function` of slot `slot`.
fn root_port(id: &str, chassis: usize, slot: usize, function: usize) -> Value {
    json!({
        "driver": "pcie-root-port",
        "id": id,
        "chassis": chassis,
        "port": chassis - 1,
        "addr": format!("{slot:#x}.{function}"),
        "multifunction": function == 0,
    })
}

pub(super) fn spare_port(number: usize) -> String {
    format!("spare{number}")
}

/// Formats a port forward in QEMU's syntax: `tcp:127.0.0.1:8080-:80`.
pub(super) fn forward_rule(forward: &Forward) -> Result<String> {
    let protocol = match forward.protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
    };
    let IpAddr::V4(address) = forward.address else {
        return Err(Error::unsupported(format!(
            "port {} cannot be forwarded from {}: user networks forward IPv4 only",
            forward.host, forward.address
        ))
        .hint("give an IPv4 address such as 127.0.0.1"));
    };
    Ok(format!("{protocol}:{address}:{}-:{}", forward.host, forward.guest))
}

fn forward(forward: &Forward) -> Result<Value> {
    Ok(json!({"str": forward_rule(forward)?}))
}

/// Converts a path to a string, because JSON holds only Unicode.
fn text(path: &Path) -> Result<&str> {
    path.to_str().ok_or_else(|| {
        Error::new(
            novacron_model::Code::Invalid,
            format!("the path {} is not valid UTF-8", path.display()),
        )
    })
}

/// In a `key=value,…` list a doubled comma stands for a comma.
fn escape_commas(text: &str) -> String {
    text.replace(',', ",,")
}

fn printable(name: &str) -> String {
    name.chars().map(|c| if c.is_control() { '?' } else { c }).collect()
}

#[cfg(test)]
mod tests;
