//! Pins a VM's machine type. With another one, Windows finds new devices: it may ask for activation
//! again, and loses the settings of its NICs.

use std::collections::BTreeSet;

use novacron_model::cluster::node::HypervisorReport;
use novacron_model::compute::driver::Driver;
use novacron_model::compute::vm::{Platform, Preset, VmSpec};
use novacron_model::{Error, Node, Object, Result, Vm, text};
use novacron_store::version::WINDOWS_GUESTS;
use novacron_store::{Snapshot, object};

use crate::cluster::member::version;

const FIELD: &str = "spec.machine_type";

/// Completes and checks the machine type of a VM or template. `old` is absent for a new one.
pub(crate) fn resolve(state: &Snapshot, old: Option<&VmSpec>, spec: &mut VmSpec) -> Result<()> {
    let current = old.and_then(|old| old.machine_type.clone());
    let requested = spec.machine_type.take().filter(|name| Some(name) != current.as_ref());

    spec.machine_type = match requested.as_deref() {
        Some("none") => None,
        Some(name) => Some(find(state, spec.driver, name).map_err(|error| error.at(FIELD))?),
        None if !spec.driver.is_qemu() => None,
        None if old.is_none() && spec.preset == Preset::Windows => latest(state),
        None => current,
    };
    Ok(())
}

/// Refuses a new pin that the VM's own node lacks, because its next start is there.
pub(super) fn check_node(state: &Snapshot, old: &Object<Vm>, new: &VmSpec) -> Result<()> {
    if new.machine_type == old.spec.machine_type {
        return Ok(());
    }
    let Some(name) = &new.machine_type else { return Ok(()) };
    let Some(node) = super::node(old) else { return Ok(()) };

    let report =
        object::get::<Node>(state, None, node.as_str())?.and_then(|node| node.status.report);
    if report.is_none_or(|report| report.hypervisors.iter().any(|own| own.has_machine_type(name))) {
        return Ok(());
    }
    let message = format!("the QEMU of node \"{node}\" has no machine type {name}");
    Err(Error::conflict(message).at(FIELD).hint("upgrade it, or migrate the VM first"))
}

/// Replaces the machine type of a restored VM if no node has it, and returns a line for the log.
pub(super) fn replace_unavailable(state: &Snapshot, spec: &mut VmSpec) -> Option<String> {
    let error = find(state, spec.driver, spec.machine_type.as_ref()?).err()?;
    spec.machine_type = latest(state);
    Some(format!("the VM has another machine type: {}", error.message))
}

/// Resolves `latest`, or checks that some node has the named machine type.
fn find(state: &Snapshot, driver: Driver, name: &str) -> Result<String> {
    if !driver.is_qemu() {
        return Err(Error::unsupported(format!("driver {driver} has no machine types")));
    }
    version::require(state, WINDOWS_GUESTS, "pinning a machine type")?;

    let found = if name == "latest" {
        latest(state)
    } else if hypervisors(state).iter().any(|report| report.has_machine_type(name)) {
        Some(name.to_owned())
    } else {
        None
    };
    found.ok_or_else(|| {
        Error::invalid(FIELD, format!("no node has the machine type \"{}\"", text::excerpt(name)))
            .hint("use a name such as pc-q35-7.2, or latest")
    })
}

/// The newest machine type that the most nodes have, once the cluster can store it.
fn latest(state: &Snapshot) -> Option<String> {
    if !version::is_active(state, WINDOWS_GUESTS) {
        return None;
    }

    let reports = hypervisors(state);
    let known = reports.iter().flat_map(|report| &report.machine_types);
    let mut seen = BTreeSet::new();
    let distinct: Vec<_> = known.filter(|name| seen.insert(*name)).cloned().collect();

    // The panic device does not affect the choice of the machine type.
    let pvpanic_pci = true;
    Platform::common(&distinct, pvpanic_pci, &reports).map(|platform| platform.machine_type)
}

fn hypervisors(state: &Snapshot) -> Vec<HypervisorReport> {
    let nodes = object::list::<Node>(state, None).into_iter();
    nodes.filter_map(|node| node.status.report).flat_map(|report| report.hypervisors).collect()
}
