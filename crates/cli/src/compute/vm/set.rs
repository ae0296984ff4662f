//! `novacron set`: changes a VM. Changes apply live where the guest supports it, otherwise at the
//! next start.

use std::time::{Duration, Instant};

use clap::Args;
use novacron_model::compute::vm::{LiveChange, VmState};
use novacron_model::request::PortText;
use novacron_model::{Bytes, Object, Vm, text};
use serde_json::{Value, json};

use super::add_disk::AddDiskArgs;
use super::cloud_init::CloudInitArgs;
use super::container::ContainerArgs;
use super::ha::HaArgs;
use super::{NOUN, create, hardware, placement};
use crate::args::{LabelArgs, memory_size, put, typed, whole_mib};
use crate::decode::decode;
use crate::failure::{Failure, Result};
use crate::network::nic::{ClearPortArgs, PortArgs};
use crate::output;
use crate::session::Session;
use crate::verbs::set;

const HOTPLUG_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Args)]
pub struct SetArgs {
    /// Name of the VM
    #[arg(value_name = "VM")]
    name: String,
    /// Number of virtual CPUs
    #[arg(long, value_name = "N")]
    cpus: Option<u32>,
    /// Memory size (512MiB, 4GiB)
    #[arg(long, value_name = "SIZE", value_parser = memory_size)]
    memory: Option<Bytes>,
    /// Restart policy when the guest exits; always includes a clean shutdown
    #[arg(long, value_enum)]
    restart: Option<create::Restart>,
    /// Allow an imported VM to run while its source does
    #[arg(long)]
    forget_source: bool,
    #[command(flatten)]
    ha: HaArgs,
    /// Network of the first NIC; repeat it for the next NICs
    #[arg(long = "network", value_name = "NETWORK")]
    networks: Vec<String>,
    #[command(flatten)]
    port: PortArgs,
    #[command(flatten)]
    clear_port: ClearPortArgs,
    /// Replace the port forwards of the first NIC ([ADDR:]HOST:GUEST[/udp]); may be repeated
    #[arg(long = "port", value_name = "PORTS", value_parser = typed::<PortText>)]
    ports: Vec<PortText>,
    /// Remove all port forwards from the first NIC
    #[arg(long, conflicts_with = "ports")]
    no_ports: bool,
    /// Add a NIC on this network; may be repeated
    #[arg(long = "add-nic", value_name = "NETWORK")]
    add_nics: Vec<String>,
    /// Remove the NIC with this index, counted from 0; only the last is removed without a restart
    #[arg(long, value_name = "INDEX")]
    remove_nic: Option<usize>,
    /// Disconnect the NIC with this index, as if its cable were pulled; may be repeated
    #[arg(long = "disconnect-nic", value_name = "INDEX")]
    disconnect_nics: Vec<usize>,
    /// Connect the NIC with this index again; may be repeated
    #[arg(long = "connect-nic", value_name = "INDEX")]
    connect_nics: Vec<usize>,
    #[command(flatten)]
    disk: AddDiskArgs,
    #[command(flatten)]
    hardware: hardware::HardwareArgs,
    /// Eject the ISOs from all CD-ROM drives
    #[arg(long, conflicts_with = "isos", help_heading = "Machine")]
    eject: bool,
    /// Remove the answer file
    #[arg(long, conflicts_with = "unattend", help_heading = "Machine")]
    no_unattend: bool,
    /// Remove all host devices
    #[arg(long, conflicts_with = "devices", help_heading = "Machine")]
    no_devices: bool,
    #[command(flatten)]
    placement: placement::PlacementArgs,
    /// Remove the zone and node label constraints
    #[arg(long, conflicts_with_all = ["zone", "node_labels"], help_heading = "Placement")]
    anywhere: bool,
    /// Remove the VM from all placement groups
    #[arg(long, conflicts_with = "groups", help_heading = "Placement")]
    no_group: bool,
    #[command(flatten)]
    labels: LabelArgs,
    #[command(flatten)]
    cloud_init: CloudInitArgs,
    /// Another image, imported or in a registry; the container keeps only its volumes
    #[arg(long, help_heading = "Container")]
    image: Option<String>,
    #[command(flatten)]
    container: ContainerArgs,
}

pub async fn set(session: &Session, args: SetArgs) -> Result<()> {
    let mut spec = json!({});
    put(&mut spec, "cpus", args.cpus);
    put(&mut spec, "import_source", args.forget_source.then_some(Value::Null));
    put(&mut spec, "memory", args.memory.map(whole_mib));
    put(&mut spec, "restart", args.restart.map(create::Restart::api_name));
    args.ha.put(&mut spec);
    args.hardware.put(&mut spec)?;
    put(&mut spec, "unattend", args.no_unattend.then_some(Value::Null));
    if args.hardware.profile.is_some() {
        // The server then copies the profile's current options, even if its name is unchanged.
        spec["tuning"] = Value::Null;
    }
    let cloud_init = args.cloud_init.settings(Vec::new())?;
    let changes_cloud_init = cloud_init.is_some();
    put(&mut spec, "cloud_init", cloud_init);
    let image = args.image.as_deref();
    let changes_container = args.container.patch(session, &args.name, image, &mut spec).await?;
    if args.no_devices {
        spec["devices"] = json!([]);
    }
    if args.no_group {
        spec["groups"] = json!([]);
    }
    if args.anywhere {
        spec["on"] = Value::Null;
    }
    put_lists(session, &args, &mut spec).await?;
    let only_adds_disk = args.disk.is_given() && spec == json!({}) && args.labels.patch().is_none();
    if !only_adds_disk {
        let changes_guest =
            ["cpus", "memory", "devices", "nics"].iter().any(|field| spec.get(field).is_some());
        let mut vm = set::patch(session, &NOUN, &args.name, &args.labels, spec).await?;
        if changes_guest {
            vm = wait_for_hotplug(session, &args.name, vm).await?;
        }
        // JSON and YAML output is one document, which adding the disk prints.
        if session.is_table() || !args.disk.is_given() {
            set::report(session, &NOUN, &args.name, &vm)?;
        }
        note_later_effects(changes_container, changes_cloud_init && session.is_table());
    }
    args.disk.add(session, &args.name).await
}

/// Adds the fields that depend on the VM's current spec. A merge patch replaces lists as a whole,
/// so they start from the current ones. They stay JSON to keep the fields that this version does
/// not know.
async fn put_lists(session: &Session, args: &SetArgs, spec: &mut Value) -> Result<()> {
    let media = args.eject || !args.hardware.isos.is_empty();
    let ports = args.no_ports || !args.ports.is_empty();
    let nic_count = args.remove_nic.is_some() || !args.add_nics.is_empty();
    let links = !args.disconnect_nics.is_empty() || !args.connect_nics.is_empty();
    let mut nic = args.port.fields(&args.clear_port);
    let first_nic = ports || !args.networks.is_empty() || nic != json!({});
    if !(media || first_nic || nic_count || links) && args.placement.is_empty() {
        args.placement.put(spec, None);
        return Ok(());
    }
    let isos = hardware::images(session, &args.hardware.isos).await?;
    let vm = session.read(&NOUN, &args.name).await?;
    args.placement.put(spec, vm["spec"].get("on"));
    if media {
        spec["cdroms"] = hardware::cdroms(vm["spec"].get("cdroms"), &isos);
    }
    if first_nic {
        if ports {
            nic["ports"] = create::ports(&args.ports)?;
        }
        spec["nics"] = nics(vm["spec"].get("nics"), nic, &args.networks);
    }
    if nic_count || links {
        let current = spec.get("nics").or(vm["spec"].get("nics"));
        spec["nics"] = resized_nics(current, args.remove_nic, &args.add_nics)?;
    }
    for (indexes, is_down) in [(&args.disconnect_nics, true), (&args.connect_nics, false)] {
        for index in indexes {
            let count = spec["nics"].as_array().map_or(0, Vec::len);
            let nic = spec["nics"].get_mut(index).ok_or_else(|| no_such_nic(*index, count))?;
            nic["link_down"] = json!(is_down);
        }
    }
    Ok(())
}

fn no_such_nic(index: usize, count: usize) -> Failure {
    let hint = format!("it has {}, counted from 0", text::count(count, "NIC"));
    Failure::usage(format!("the VM has no NIC {index}")).hint(hint)
}

fn note_later_effects(changes_container: bool, changes_cloud_init: bool) {
    if changes_container {
        output::note(
            "the container's new settings take effect at the next start, which discards \
             all files outside the container's mounts, also those in the image's VOLUME paths; \
             save them first",
        );
    }
    if changes_cloud_init {
        output::note(
            "cloud-init applies most settings at the first boot only; if the guest has booted \
             before, run `cloud-init clean` in it, then stop and start the VM",
        );
    }
}

/// Waits until the guest has accepted or refused the new CPUs, memory and NICs.
async fn wait_for_hotplug(session: &Session, name: &str, mut vm: Value) -> Result<Value> {
    let started = Instant::now();
    while decode::<Object<Vm>>(&vm).is_ok_and(|vm| is_resizing(&vm)) {
        if started.elapsed() > HOTPLUG_TIMEOUT {
            output::note(format!("the guest is still being changed; see `novacron show {name}`"));
            break;
        }
        tokio::time::sleep((started.elapsed() / 20).clamp(POLL_MIN, POLL_MAX)).await;
        vm = session.read(&NOUN, name).await?;
    }
    Ok(vm)
}

/// Whether a change to the CPUs, memory or NICs of the running guest has not been tried yet.
fn is_resizing(vm: &Object<Vm>) -> bool {
    let Some(runtime) = &vm.status.runtime else { return false };
    let Some(hardware) = &runtime.hardware else { return false };
    let is_open = |change: &LiveChange| {
        let mut refusals = runtime.refused.iter().filter(|it| it.generation >= vm.meta.generation);
        matches!(
            change,
            LiveChange::Cpus(_)
                | LiveChange::Size { .. }
                | LiveChange::Memory(_)
                | LiveChange::Nics(_)
                | LiveChange::Link { .. }
                | LiveChange::HostDevices(_)
        ) && !refusals.any(|refused| refused.device == change.device())
    };
    matches!(runtime.state, VmState::Starting | VmState::Running | VmState::Paused)
        && hardware.live_changes(&vm.spec.hardware()).iter().any(is_open)
}

/// Removes one NIC, then adds one for each network.
fn resized_nics(current: Option<&Value>, remove: Option<usize>, add: &[String]) -> Result<Value> {
    let mut nics = current.and_then(Value::as_array).cloned().unwrap_or_default();
    if let Some(index) = remove {
        if index >= nics.len() {
            return Err(no_such_nic(index, nics.len()));
        }
        nics.remove(index);
    }
    nics.extend(add.iter().map(|network| json!({"network": network})));
    Ok(Value::Array(nics))
}

/// Applies `settings` to the first NIC, and `networks` to the NICs in order. Adds those that the VM
/// lacks.
fn nics(current: Option<&Value>, settings: Value, networks: &[String]) -> Value {
    let mut nics = current.and_then(Value::as_array).cloned().unwrap_or_default();
    nics.resize(nics.len().max(networks.len()).max(1), json!({}));
    for (nic, network) in nics.iter_mut().zip(networks) {
        nic["network"] = json!(network);
    }
    if let (Some(first), Value::Object(settings)) = (nics[0].as_object_mut(), settings) {
        first.extend(settings);
    }
    Value::Array(nics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_those_of_the_first_nic() {
        let current = json!([{"network": "lan", "ports": [1]}, {"network": "other"}]);
        let expected = json!([{"network": "lan", "ports": [2]}, {"network": "other"}]);
        assert_eq!(nics(Some(&current), json!({"ports": [2]}), &[]), expected);
        let expected = json!([{"network": "dmz", "ports": [1]}, {"network": "other"}]);
        assert_eq!(nics(Some(&current), json!({}), &["dmz".into()]), expected);
        let expected = json!([{"network": "a", "ports": [1]}, {"network": "b"}, {"network": "c"}]);
        assert_eq!(nics(Some(&current), json!({}), &["a", "b", "c"].map(String::from)), expected);
        assert_eq!(nics(Some(&json!([])), json!({"ports": []}), &[]), json!([{"ports": []}]));
    }
}
