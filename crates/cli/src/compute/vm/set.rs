//! `novacron set`: changes a VM. Changes apply live where the guest supports it, otherwise at the
//! next start.

use std::time::{Duration, Instant};

use clap::Args;
use novacron_model::compute::host_device::DeviceRequest;
use novacron_model::compute::vm::{LiveChange, Nic, RestartPolicy, VmSpec, VmState};
use novacron_model::request::PortText;
use novacron_model::{Bytes, Name, Object, Vm, text};
use serde_json::Value;

use super::add_disk::AddDiskArgs;
use super::cloud_init::CloudInitArgs;
use super::container::ContainerArgs;
use super::ha::HaArgs;
use super::{NOUN, create, hardware, placement};
use crate::args::{LabelArgs, memory_size, typed, whole_mib};
use crate::decode::decode;
use crate::failure::{Failure, Result};
use crate::network::nic::{ClearPortArgs, PortArgs};
use crate::output;
use crate::partial::{Partial, field};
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

/// Patches the VM and waits for hot-plugged changes, then adds a disk if one is given.
pub async fn set(session: &Session, args: SetArgs) -> Result<()> {
    let mut spec = local_changes(&args)?;
    let changes_cloud_init = spec.has(field!(cloud_init));
    let image = args.image.as_deref();
    let changes_container = args.container.patch(session, &args.name, image, &mut spec).await?;
    add_list_changes(session, &args, &mut spec).await?;

    let only_adds_disk = args.disk.is_given() && spec.is_empty() && args.labels.patch().is_none();
    if !only_adds_disk {
        let changes_guest = spec.has(field!(cpus))
            || spec.has(field!(memory))
            || spec.has(field!(devices))
            || spec.has(field!(nics));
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

/// The merge patch for the flags that need nothing from the server.
fn local_changes(args: &SetArgs) -> Result<Partial<VmSpec>> {
    let mut spec = Partial::<VmSpec>::new();
    spec.set_some(field!(cpus), args.cpus);
    spec.set_some(field!(memory), args.memory.map(whole_mib));
    spec.set_some(field!(restart), args.restart.map(RestartPolicy::from));
    args.ha.apply(&mut spec);
    args.hardware.apply(&mut spec)?;
    spec.set_nonempty(field!(cloud_init), args.cloud_init.settings(Vec::new())?);

    if args.hardware.profile.is_some() {
        // The server then copies the profile's current options, even if its name is unchanged.
        spec.clear(field!(tuning));
    }

    if args.forget_source {
        spec.clear(field!(import_source));
    }
    if args.no_unattend {
        spec.clear(field!(unattend));
    }
    if args.no_devices {
        spec.set(field!(devices), Vec::<DeviceRequest>::new());
    }
    if args.no_group {
        spec.set(field!(groups), Vec::<Name>::new());
    }
    if args.anywhere {
        spec.clear(field!(on));
    }
    Ok(spec)
}

/// Adds the fields that depend on the VM's current spec. A merge patch replaces lists as a whole,
/// so they start from the current ones. They stay JSON to keep the fields that this version does
/// not know.
async fn add_list_changes(
    session: &Session,
    args: &SetArgs,
    spec: &mut Partial<VmSpec>,
) -> Result<()> {
    let mut first_nic = args.port.fields(&args.clear_port);
    if args.no_ports || !args.ports.is_empty() {
        first_nic.set(field!(ports), create::ports(&args.ports));
    }

    let changes_media = args.eject || !args.hardware.isos.is_empty();
    let configures_nics = !first_nic.is_empty() || !args.networks.is_empty();
    let changes_nic_count = args.remove_nic.is_some() || !args.add_nics.is_empty();
    let changes_links = !args.disconnect_nics.is_empty() || !args.connect_nics.is_empty();
    let changes_nics = configures_nics || changes_nic_count || changes_links;
    if !changes_media && !changes_nics && args.placement.is_empty() {
        args.placement.apply(spec, None);
        return Ok(());
    }

    let isos = hardware::images(session, &args.hardware.isos).await?;
    let vm = session.read(&NOUN, &args.name).await?;
    let current = field!(Object<Vm>, spec).partial(&vm);

    args.placement.apply(spec, Some(&current.nested(field!(on?))));
    if changes_media {
        spec.set(field!(cdroms), hardware::cdroms(&current.items(field!(cdroms)), &isos));
    }
    if changes_nics {
        let mut nics = current.items(field!(nics?));
        if configures_nics {
            configure_nics(&mut nics, first_nic, &args.networks);
        }
        remove_and_add_nics(&mut nics, args)?;
        set_links(&mut nics, args)?;
        spec.set(field!(nics), nics);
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
        let mut refusals =
            runtime.refused.iter().filter(|refusal| refusal.generation >= vm.meta.generation);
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
fn remove_and_add_nics(nics: &mut Vec<Partial<Nic>>, args: &SetArgs) -> Result<()> {
    if let Some(index) = args.remove_nic {
        if index >= nics.len() {
            return Err(no_such_nic(index, nics.len()));
        }
        nics.remove(index);
    }

    for network in &args.add_nics {
        nics.push(Partial::<Nic>::new().with(field!(network), network));
    }
    Ok(())
}

/// Disconnects and connects NICs by their indexes.
fn set_links(nics: &mut [Partial<Nic>], args: &SetArgs) -> Result<()> {
    let count = nics.len();
    for (indexes, is_down) in [(&args.disconnect_nics, true), (&args.connect_nics, false)] {
        for &index in indexes {
            let nic = nics.get_mut(index).ok_or_else(|| no_such_nic(index, count))?;
            nic.set(field!(link_down), is_down);
        }
    }
    Ok(())
}

/// Applies `settings` to the first NIC, and `networks` to the NICs in order. Adds those that the VM
/// lacks.
fn configure_nics(nics: &mut Vec<Partial<Nic>>, settings: Partial<Nic>, networks: &[String]) {
    nics.resize(nics.len().max(networks.len()).max(1), Partial::new());
    for (nic, network) in nics.iter_mut().zip(networks) {
        nic.set(field!(network), network);
    }
    nics[0].extend(settings);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nics(current: &Value, settings: Value, networks: &[String]) -> Value {
        let mut nics = Partial::<VmSpec>::from_json(json!({"nics": current})).items(field!(nics?));
        configure_nics(&mut nics, Partial::from_json(settings), networks);
        json!(nics)
    }

    #[test]
    fn settings_are_those_of_the_first_nic() {
        let current = json!([{"network": "lan", "ports": [1]}, {"network": "other"}]);
        let expected = json!([{"network": "lan", "ports": [2]}, {"network": "other"}]);
        assert_eq!(nics(&current, json!({"ports": [2]}), &[]), expected);
        let expected = json!([{"network": "dmz", "ports": [1]}, {"network": "other"}]);
        assert_eq!(nics(&current, json!({}), &["dmz".into()]), expected);
        let expected = json!([{"network": "a", "ports": [1]}, {"network": "b"}, {"network": "c"}]);
        assert_eq!(nics(&current, json!({}), &["a", "b", "c"].map(String::from)), expected);
        assert_eq!(nics(&json!([]), json!({"ports": []}), &[]), json!([{"ports": []}]));
    }
}
