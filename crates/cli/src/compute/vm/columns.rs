//! The columns of `vm list` and `vm show`.

use std::net::{IpAddr, Ipv4Addr};

use novacron_model::compute::vm::{
    CloudInit, Exit, Firmware, GuestAgent, PortForward, Protocol, VmState,
};
use novacron_model::{Object, Vm};

use super::endpoints::{node_of, port_forwards};
use super::{boot_wait, container, ha, hardware, placement};
use crate::resource_kind::ResourceKind;
use crate::suggestion;
use crate::table::{Column, NONE, lines, size, text};

pub const NOUN: ResourceKind<Vm> = ResourceKind::new(&[
    Column::NAME,
    Column::new("State", |vm| vm.status.shown_state()),
    Column::detail("Reason", |vm| text(&vm.status.reason)),
    Column::number("CPUs", |vm| text(&vm.spec.cpus)),
    Column::number("Memory", |vm| size(vm.spec.memory)),
    Column::list_only("Address", endpoint),
    Column::detail("Address", addresses),
    Column::detail("Host address", host_addresses),
    Column::new("Ports", ports),
    Column::detail("Login", login),
    Column::unless("Driver", "qemu", |vm| text(&vm.spec.driver)),
    Column::new("Image", container::image_column),
    Column::detail("Command", container::command_column),
    Column::detail("User", container::user_column),
    Column::detail("Shared memory", container::shm_column),
    Column::detail("Environment", container::env_column),
    Column::detail("Mounts", container::mounts_column),
    Column::new("Node", |vm| text(&vm.status.placement.as_ref().map(|placement| &placement.node))),
    Column::AGE,
    Column::detail("Hypervisor", super::remote::details),
    Column::detail("Migrating to", |vm| {
        text(&vm.status.migration.as_ref().map(|migration| &migration.to))
    }),
    Column::detail("Pending", |vm| hardware::format_pending(&vm.status.pending)),
    Column::detail("Disks", disks),
    Column::detail("NICs", nics),
    Column::detail("CD-ROM", cdroms),
    Column::detail("Host devices", crate::compute::device_class::of_vm),
    Column::detail("Preset", |vm| for_local_machine(vm, text(&vm.spec.preset))),
    Column::detail("Firmware", |vm| unless_container(vm, firmware(vm))),
    Column::detail("Certificates", super::secure_boot::certificates),
    Column::detail("CPU model", |vm| for_local_machine(vm, hardware::cpu(vm))),
    Column::detail("Hardware", hardware::version),
    Column::detail("Machine type", hardware::machine_type),
    Column::detail("Hot-plug", hardware::hotplug_limits),
    Column::detail("TPM", |vm| for_local_machine(vm, tpm(vm))),
    Column::detail("Answer file", |vm| text(&vm.spec.unattend.as_ref().map(|_| "set"))),
    Column::detail("Boot order", |vm| text(&vm.spec.boot)),
    Column::detail("Groups", |vm| text(&vm.spec.groups)),
    Column::detail("Node selector", node_selector),
    Column::detail("Reservation", placement::reservation),
    Column::detail("NUMA", |vm| for_local_machine(vm, placement::cells(vm))),
    Column::detail("Profile", |vm| text(&vm.spec.profile)),
    Column::detail("In effect", crate::compute::profile::in_effect),
    Column::detail("Not in effect", crate::compute::profile::not_in_effect),
    Column::wide("Protected", |vm| text(&vm.spec.protected)),
    Column::detail("Snapshots", crate::storage::snapshot::facts),
    Column::detail("Notes", |vm| text(&vm.spec.notes)),
    Column::detail("Restart", |vm| unless_remote(vm, text(&vm.spec.restart))),
    Column::detail("Restarts", restarts),
    Column::wide("HA", |vm| for_local_machine(vm, text(&vm.spec.ha))),
    Column::wide("Replication", replication),
    Column::detail("Restart order", ha::order),
    Column::detail("Later VMs wait for", ha::start_wait),
    Column::detail("Timeouts", ha::timeouts),
    Column::detail("Exit cause", |vm| text(&exit(vm).map(|exit| &exit.cause))),
    Column::detail("Exit detail", |vm| text(&exit(vm).map(|exit| &exit.detail))),
    Column::detail("Guest agent", missing_agent),
    Column::wide("Guest OS", |vm| text(&agent(vm).map(|agent| &agent.os))),
    Column::detail("Hostname", |vm| text(&agent(vm).map(|agent| &agent.hostname))),
    Column::detail("QEMU", |vm| {
        let is_outdated =
            vm.status.runtime.as_ref().is_some_and(|runtime| runtime.outdated_hypervisor);
        text(&is_outdated.then_some("older than the installed one; restart or migrate the VM"))
    }),
    Column::detail("QEMU defects", |vm| {
        text(&vm.status.runtime.as_ref().map(|runtime| runtime.qemu_defects.join(", ")))
    }),
    Column::detail("PID", |vm| text(&vm.status.runtime.as_ref().map(|runtime| &runtime.pid))),
    Column::LABELS,
    Column::OWNER,
    Column::UID,
]);

fn replication(vm: &Object<Vm>) -> String {
    let Some(section) = &vm.status.replication else { return NONE.to_owned() };
    let direction = if section.role.is_copy() { "from" } else { "to" };
    format!("{} in {}, {direction} {}", text(&section.role), section.replication, section.site)
}

/// Hides a setting that has no effect on a remote hypervisor.
fn unless_remote(vm: &Object<Vm>, value: String) -> String {
    if vm.spec.driver.is_remote() { NONE.to_owned() } else { value }
}

/// Hides a field that describes virtual hardware.
fn unless_container(vm: &Object<Vm>, value: String) -> String {
    if vm.spec.driver.is_container() { String::new() } else { value }
}

/// Shows a field only for a virtual machine that a node runs itself.
fn for_local_machine(vm: &Object<Vm>, value: String) -> String {
    unless_remote(vm, unless_container(vm, value))
}

/// The first of the VM's addresses, and the number of further ones. See [`super::list::list`].
fn endpoint(vm: &Object<Vm>) -> String {
    match vm.status.addresses.split_first() {
        Some((first, [])) => first.clone(),
        Some((first, more)) => format!("{first} +{}", more.len()),
        None if is_address_unknown(vm) => UNKNOWN_ADDRESS.to_owned(),
        None => NONE.to_owned(),
    }
}

fn host_addresses(vm: &Object<Vm>) -> String {
    match node_of(vm) {
        Some(node) if !vm.status.host_addresses.is_empty() => {
            format!("{} (from node {node})", vm.status.host_addresses.join(", "))
        }
        _ => NONE.to_owned(),
    }
}

/// The command that logs in from anywhere, if the VM has a key for it.
fn login(vm: &Object<Vm>) -> String {
    let has_key = vm.spec.cloud_init.as_ref().is_some_and(|settings| !settings.ssh_keys.is_empty());
    if has_key && vm.status.state == VmState::Running {
        suggestion::command(&format!("ssh {}", vm.name()))
    } else {
        NONE.to_owned()
    }
}

/// Shown only while a guest agent that the VM should have is missing.
fn missing_agent(vm: &Object<Vm>) -> String {
    let is_expected = vm.status.state == VmState::Running
        && vm.spec.cloud_init.as_ref().is_some_and(CloudInit::installs_guest_agent);
    match boot_wait::installation_text(vm) {
        Some(installation) => installation,
        None if is_expected && agent(vm).is_none() => "not running yet".to_owned(),
        None => NONE.to_owned(),
    }
}

const UNKNOWN_ADDRESS: &str = "unknown (no guest agent)";

/// Without a guest agent, the DHCP address of a bridged guest is unknown.
fn is_address_unknown(vm: &Object<Vm>) -> bool {
    vm.status.runtime.as_ref().is_some_and(|runtime| {
        runtime.agent.is_none() && runtime.nics.iter().any(|nic| nic.bridge.is_some())
    })
}

fn protocol_suffix(port: &PortForward) -> &'static str {
    if port.protocol == Protocol::Udp { "/udp" } else { "" }
}

/// The addresses that the guest agent reports, or else those of the VM's ports.
fn addresses(vm: &Object<Vm>) -> String {
    if agent(vm).is_none() && !vm.status.addresses.is_empty() {
        return text(&vm.status.addresses);
    }
    if is_address_unknown(vm) {
        return UNKNOWN_ADDRESS.to_owned();
    }
    text(&agent(vm).map(|agent| &agent.addresses))
}

fn agent(vm: &Object<Vm>) -> Option<&GuestAgent> {
    vm.status.runtime.as_ref()?.agent.as_ref()
}

fn exit(vm: &Object<Vm>) -> Option<&Exit> {
    vm.status.runtime.as_ref()?.exit.as_ref()
}

/// Formats each NIC on one line: number, network, model, MAC address and why it is unplugged.
fn nics(vm: &Object<Vm>) -> String {
    lines(vm.spec.nics.iter().flatten().enumerate().map(|(index, nic)| {
        let mut parts = vec![format!("{index}: {}", text(&nic.network))];
        parts.extend(nic.link_down.then(|| "disconnected".to_owned()));
        parts.extend(nic.model.as_ref().map(text));
        parts.extend(nic.security_groups.iter().map(|group| format!("group {group}")));
        parts.extend(nic.bandwidth_mbps.map(|limit| format!("{limit} Mbit/s")));

        // Until it restarts, the guest may have this NIC at another position.
        let mac = nic.mac_address(vm.meta.uid, index).to_string();
        let mut states = vm.status.runtime.iter().flat_map(|runtime| &runtime.nics);
        let state = states.find(|state| state.mac == mac);
        parts.push(mac);
        if let Some(state) = state {
            parts.extend(state.unplugged.as_ref().map(|reason| format!("unplugged: {reason}")));
        }
        parts.join(", ")
    }))
}

/// Formats port forwards in `--port` syntax: `8080:80, 0.0.0.0:53:53/udp`.
fn ports(vm: &Object<Vm>) -> String {
    text(&port_forwards(vm).map(port).collect::<Vec<_>>())
}

fn port(port: &PortForward) -> String {
    let address = match port.address {
        IpAddr::V4(Ipv4Addr::LOCALHOST) => String::new(),
        IpAddr::V4(address) => format!("{address}:"),
        IpAddr::V6(address) => format!("[{address}]:"),
    };
    format!("{address}{}:{}{}", port.host, port.guest, protocol_suffix(port))
}

fn disks(vm: &Object<Vm>) -> String {
    lines(vm.spec.disks.iter().map(|disk| {
        let bus = disk.bus.map_or_default(|bus| format!(", {}", text(&bus)));
        let owned = if disk.owned { ", deleted with the VM" } else { "" };
        let capacity = disk.size.map_or_default(|bytes| format!(", {bytes}"));
        let pool = disk.pool.as_ref().map_or_default(|pool| format!(", pool {pool}"));
        format!("{} (volume {}{capacity}{pool}{bus}{owned})", disk.name, text(&disk.volume))
    }))
}

fn cdroms(vm: &Object<Vm>) -> String {
    lines(vm.spec.cdroms.iter().map(|drive| match &drive.image {
        None => format!("{} (empty)", drive.name),
        Some(image) => format!("{} (image {image})", drive.name),
    }))
}

/// The display name of the VM's firmware.
fn firmware(vm: &Object<Vm>) -> String {
    let name = match vm.spec.firmware {
        Firmware::Bios => "BIOS",
        Firmware::Uefi => "UEFI",
        Firmware::UefiSecure => "UEFI with secure boot",
    };
    name.to_owned()
}

fn tpm(vm: &Object<Vm>) -> String {
    if vm.spec.tpm { "2.0" } else { "no" }.to_owned()
}

/// Formats the VM's node constraints, if any: `nodes of zone east, disk=nvme`.
fn node_selector(vm: &Object<Vm>) -> String {
    let Some(selector) = &vm.spec.on else { return NONE.to_owned() };
    let zone = selector.zone.iter().map(|zone| format!("zone {zone}"));
    let labels = selector.labels.iter().map(|(key, value)| format!("{key}={value}"));
    let constraints = zone.chain(labels).collect::<Vec<_>>().join(", ");
    if constraints.is_empty() {
        return NONE.to_owned();
    }
    let preferred = if selector.preferred { ", preferred" } else { "" };
    format!("nodes of {constraints}{preferred}")
}

fn restarts(vm: &Object<Vm>) -> String {
    text(&vm.status.runtime.as_ref().map(|runtime| runtime.restarts).filter(|count| *count > 0))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use novacron_model::Time;
    use serde_json::{Value, json};

    use super::*;
    use crate::decode::fixture;
    use crate::table;

    #[test]
    fn show_includes_the_virtual_hardware() {
        let mut vm = web();
        vm["spec"]["preset"] = json!("windows");
        vm["spec"]["firmware"] = json!("uefi_secure");
        vm["spec"]["tpm"] = json!(true);
        vm["spec"]["boot"] = json!(["cd0", "root"]);
        vm["spec"]["disks"][1]["bus"] = json!("sata");
        vm["spec"]["nics"][0]["network"] = json!("lan");
        vm["spec"]["nics"][0]["model"] = json!("virtio");
        let shown = table::detail_view(NOUN.columns, &fixture(vm.clone()), Time(3_600_000));
        let machine = shown.lines().skip_while(|line| !line.starts_with("Disks"));
        let machine: Vec<_> = machine.take_while(|line| !line.starts_with("Restart:")).collect();
        expect![[r"
            Disks:       root (volume web-root, deleted with the VM)
                         data (volume data, sata)
            NICs:        0: lan, virtio, 52:00:00:00:00:00
            Preset:      windows
            Firmware:    UEFI with secure boot
            CPU model:   baseline
            Hardware:    version 1
            TPM:         2.0
            Boot order:  cd0, root
            NUMA:        preferred
            Protected:   no"]]
        .assert_eq(&machine.join("\n"));
        vm["spec"]["firmware"] = json!("bios");
        vm["spec"]["tpm"] = json!(false);
        let shown = table::detail_view(NOUN.columns, &fixture(vm), Time(3_600_000));
        assert!(
            shown.contains("Firmware:    BIOS\nCPU model:   baseline\nHardware:    version 1\nTPM:         no\n"),
            "{shown}"
        );
    }

    fn web() -> Value {
        json!({
            "meta": {"name": "web", "project": "default",  "owner": "root",
                "created": "1970-01-01T00:00:00Z", "labels": {"tier": "front"}},
            "spec": {"run": "running", "cpus": 2, "memory": 2_147_483_648_u64, "image": "debian",
                "disks": [{"name": "root", "volume": "web-root", "owned": true},
                    {"name": "data", "volume": "data"}],
                "nics": [{"network": "user", "ports": [
                    {"address": "127.0.0.1", "host": 8080, "guest": 80, "protocol": "tcp"},
                    {"address": "::", "host": 53, "guest": 53, "protocol": "udp"}]}],
                "restart": "on_failure", "unknown": true},
            "status": {"state": "running", "placement": {"node": "n1"},
                "runtime": {"state": "running", "since": "1970-01-01T00:00:00Z", "pid": 4711,
                    "observed_generation": 1, "restarts": 1,
                    "agent": {"version": "7",
                        "os": "Debian\u{1b}[31m 12", "addresses": ["10.0.2.15"]}}},
        })
    }

    #[test]
    fn list_shows_the_main_columns() {
        let mut vm = web();
        vm["status"]["addresses"] = json!(["127.0.0.1:8080", "[::1]:53/udp"]);
        expect![[r"
            NAME  STATE    CPUS  MEMORY  ADDRESS            PORTS                    IMAGE   NODE  AGE
            web   running     2   2 GiB  127.0.0.1:8080 +1  8080:80, [::]:53:53/udp  debian  n1    60m"]]
        .assert_eq(&table::list(NOUN.columns, &[fixture(vm)], Time(3_600_000)));
    }

    #[test]
    fn show_strips_control_characters_from_guest_text() {
        let shown = table::detail_view(NOUN.columns, &fixture(web()), Time(3_600_000));
        assert!(!shown.contains('\u{1b}'));
        expect![[r"
            Name:       web
            State:      running
            CPUs:       2
            Memory:     2 GiB
            Address:    10.0.2.15
            Ports:      8080:80, [::]:53:53/udp
            Image:      debian
            Node:       n1
            Age:        60m
            Disks:      root (volume web-root, deleted with the VM)
                        data (volume data)
            NICs:       0: user, 52:00:00:00:00:00
            Preset:     linux
            Firmware:   BIOS
            CPU model:  baseline
            Hardware:   version 1
            TPM:        no
            NUMA:       preferred
            Protected:  no
            Restart:    on_failure
            Restarts:   1
            HA:         none
            Guest OS:   Debian [31m 12
            PID:        4711
            Labels:     tier=front
            Owner:      root
            UID:        00000000-0000-0000-0000-000000000000"]]
        .assert_eq(&shown);
    }

    #[test]
    fn a_bridged_guest_without_an_agent_has_an_unknown_address() {
        let mut vm = web();
        vm["status"]["runtime"]["nics"] = json!([{"mac": "", "bridge": "br0"}]);
        vm["status"]["runtime"]["agent"] = Value::Null;
        assert_eq!(endpoint(&fixture(vm)), UNKNOWN_ADDRESS);
    }
}
