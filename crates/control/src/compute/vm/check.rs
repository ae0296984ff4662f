//! Validates a VM's spec against itself and the nodes, and encrypts its secrets.

use novacron_model::compute::vm::cloud_init::{ssh_key, user_data};
use novacron_model::compute::vm::{CloudInit, VmSpec};
use novacron_model::meta::check_labels;
use novacron_model::units::Measure;
use novacron_model::yaml::{self, YamlError};
use novacron_model::{Bytes, Error, MilliCpu, Node, Object, Result, Secret, key, text};
use novacron_store::{ReadExt, Snapshot, object};

use crate::admission::Request;
use crate::compute::capacity::cells::{ResourceRequest, pinnable};
use crate::compute::capacity::{self, Capacity};

const MEMORY_MIN: Bytes = Bytes::mib(16);
const CPUS_MAX: u32 = 1024;
const TEXT_BYTES_MAX: usize = 64 << 10;
const KEYS_MAX: usize = 64;
const KEY_BYTES_MAX: usize = 16 << 10;

/// Rounds memory sizes up to whole MiB. Too little memory stays as given, for the error message.
pub(super) fn round_memory(spec: &mut VmSpec) {
    if spec.memory >= MEMORY_MIN {
        spec.memory = spec.memory.round_up(Bytes::MIB);
    }
    spec.max_memory = spec.max_memory.map(|max| max.round_up(Bytes::MIB));
}

/// Checks the limits for CPUs and memory, and that at least one empty node could run the VM.
pub(super) fn size(state: &Snapshot, spec: &VmSpec) -> Result<()> {
    let most_cpus = if spec.driver.is_qemu() { super::max_size::CPUS_MAX } else { CPUS_MAX };
    if !(1..=most_cpus).contains(&spec.cpus) {
        let message = format!("a VM has between 1 and {most_cpus} CPUs");
        return Err(Error::invalid("spec.cpus", message));
    }

    Measure::Memory.check_unitless(spec.memory.0).map_err(|error| error.at("spec.memory"))?;
    if spec.memory < MEMORY_MIN {
        let message = format!("{} of memory is below the minimum of {MEMORY_MIN}", spec.memory);
        return Err(Error::invalid("spec.memory", message));
    }

    if spec.pinned {
        check_pinned_cpus(state, spec)?;
    }
    check_fits_a_node(state, spec)
}

/// Refuses more CPUs or more memory than any node has. Passes while no node has reported.
///
/// It compares total capacities, whatever is allocated. It also passes if one node has enough CPUs
/// and only another has enough memory; the scheduler then finds no node for the VM.
fn check_fits_a_node(state: &Snapshot, spec: &VmSpec) -> Result<()> {
    if any_node_fits(state, spec) {
        return Ok(());
    }

    // The rest finds out which resource to name in the error. Nodes that have not reported have no
    // capacity, and are left out.
    let nodes = object::list::<Node>(state, None);
    let capacities: Vec<_> =
        nodes.iter().filter_map(|node| Some((node, capacity_for_guest(node, spec)?))).collect();

    // CPU capacity is counted in thousandths of a CPU.
    let most_cpu = capacities.iter().max_by_key(|(_, capacity)| capacity.cpu.0);
    if let Some((node, capacity)) = most_cpu
        && capacity.cpu.0 < u64::from(spec.cpus) * 1000
    {
        let node = node.name();
        let max = capacity.cpu.0 / 1000;
        let message = format!("{} CPUs are more than any node has (\"{node}\": {max})", spec.cpus);
        return Err(Error::invalid("spec.cpus", message));
    }

    let most_memory = capacities.iter().max_by_key(|(_, capacity)| capacity.memory.0);
    if let Some((node, capacity)) = most_memory
        && capacity.memory < spec.memory
    {
        let node = node.name();
        let max = capacity.memory;
        let message =
            format!("{} of memory is more than any node has (\"{node}\": {max})", spec.memory);
        return Err(Error::invalid("spec.memory", message));
    }
    Ok(())
}

/// A node's capacity without the overhead that this VM would have there.
fn capacity_for_guest(node: &Object<Node>, spec: &VmSpec) -> Option<Capacity> {
    let total = capacity::allocatable_on(node)?;
    let overhead = capacity::qemu_overhead(node, &ResourceRequest::of(spec));
    Some(Capacity { memory: Bytes(total.memory.0.saturating_sub(overhead.0)), ..total })
}

/// Whether an empty node could run the VM. Stops at the first match, because a cluster may have
/// thousands of nodes.
fn any_node_fits(state: &Snapshot, spec: &VmSpec) -> bool {
    let cpu = MilliCpu(u64::from(spec.cpus) * 1000);
    let prefix = key::prefix::<Node>(None);
    let keys = state.scan(&prefix, &prefix).map(|record| &record.key);
    let keys = keys.filter(|key| key.section().is_none());
    let mut nodes =
        keys.filter_map(|key| object::by_key::<Node>(state, key.as_str()).skip_undecodable());

    nodes.any(|node| {
        capacity_for_guest(&node, spec)
            .is_some_and(|total| total.cpu >= cpu && total.memory >= spec.memory)
    })
}

/// Requires a node with enough CPUs for pinning.
fn check_pinned_cpus(state: &Snapshot, spec: &VmSpec) -> Result<()> {
    let nodes = object::list::<Node>(state, None);
    let pinnable_cpus = nodes.iter().rev().filter_map(|node| {
        let cells = &node.status.report.as_ref()?.cells;
        let cpus = cells.iter().map(|cell| pinnable(&cell.cpus).count()).sum::<u32>();
        Some((cpus, node.name()))
    });

    // Ties go to the first node by name, because `max_by_key` takes the last of the reversed list.
    let Some((max, node)) = pinnable_cpus.max_by_key(|(cpus, _)| *cpus) else { return Ok(()) };
    if max >= spec.cpus {
        return Ok(());
    }

    let message =
        format!("{} pinned CPUs are more than any node can provide (\"{node}\": {max})", spec.cpus);
    Err(Error::invalid("spec.pinned", message).hint("request fewer, or share CPUs with other VMs"))
}

/// Validates the labels of the node selector.
pub(super) fn node_selector(spec: &VmSpec) -> Result<()> {
    let Some(on) = &spec.on else { return Ok(()) };
    check_labels(&on.labels).map_err(|error| error.at("spec.on.labels"))
}

/// Requires that the initial node exists and runs its own guests.
pub(super) fn initial_node(state: &Snapshot, spec: &VmSpec) -> Result<()> {
    let Some(name) = &spec.initial_node else { return Ok(()) };
    let node = object::get::<Node>(state, None, name.as_str())?;
    if node.is_some_and(|node| node.status.remote.is_none()) {
        return Ok(());
    }
    Err(Error::invalid("spec.initial_node", format!("the cluster has no node \"{name}\""))
        .hint("`novacron node list` shows the nodes"))
}

/// Normalizes and validates the cloud-init settings, and encrypts the password. A password given as
/// `{set: true}` keeps the one in `old`, the stored settings.
///
/// SSH keys and documents that equal those in `old` are not checked again, so that a VM which an
/// older version stored with an invalid one can still be updated.
pub(super) fn cloud_init(
    request: &Request<'_>,
    new: &mut CloudInit,
    old: Option<&CloudInit>,
) -> Result<()> {
    check_hostname(new.hostname.as_deref())?;
    let stored_guest_agent = old.and_then(|old| old.guest_agent);
    if new.guest_agent.is_some() && new.guest_agent != stored_guest_agent {
        // Older nodes would ignore this setting, so a new value needs a recent cluster version.
        super::guest_agent::require_version(request.state)?;
    }
    if old.is_none_or(|old| old.ssh_keys != new.ssh_keys) {
        new.ssh_keys = parse_ssh_keys(&new.ssh_keys)?;
    }

    // `check_document` also replaces a changed document with its normalized text.
    let previous = old.and_then(|old| old.user_data.as_deref());
    check_document(
        "user_data",
        &mut new.user_data,
        previous,
        user_data::normalize,
        user_data::check,
    )?;

    let previous = old.and_then(|old| old.meta_data.as_deref());
    check_document("meta_data", &mut new.meta_data, previous, text::normalize, check_mapping)?;
    if let Some(meta_data) = new.meta_data.as_deref()
        && Some(meta_data) != previous
    {
        // An unquoted instance ID or host name such as `1e3` is refused, because it would be parsed
        // as a number and reach the guest as `1000.0`.
        check_names(meta_data)?;
    }

    let previous = old.and_then(|old| old.network_config.as_deref());
    check_document(
        "network_config",
        &mut new.network_config,
        previous,
        text::normalize,
        check_mapping,
    )?;

    if let Some(Secret::Plain(password)) = &new.password {
        check_password(password)?;
    }
    let stored = old.and_then(|old| old.password.clone());
    new.password = request.secret("spec.cloud_init.password", new.password.take(), stored)?;
    Ok(())
}

fn check_password(password: &str) -> Result<()> {
    if password.contains(['\n', '\r', '\0']) {
        return Err(Error::invalid("spec.cloud_init.password", "the password must be one line"));
    }
    if password == "R" || password == "RANDOM" {
        let message = "cloud-init would replace this password with a random one";
        return Err(Error::invalid("spec.cloud_init.password", message).hint("choose another"));
    }
    Ok(())
}

/// Checks a cloud-init document. An unchanged one passes, so that a VM that an older version stored
/// with an invalid document can still be updated.
fn check_document(
    name: &str,
    new: &mut Option<String>,
    old: Option<&str>,
    normalize: fn(&str) -> String,
    check: fn(&str) -> Result<(), YamlError>,
) -> Result<()> {
    let Some(text) = new else { return Ok(()) };
    if Some(text.as_str()) == old {
        return Ok(());
    }
    *text = normalize(text);

    let field = format!("spec.cloud_init.{name}");
    if text.len() > TEXT_BYTES_MAX {
        let message = format!("{field} is longer than {TEXT_BYTES_MAX} bytes");
        return Err(Error::invalid(field, message));
    }
    check(text).map_err(|error| Error::invalid(field.as_str(), format!("{field} {error}")))
}

/// A name such as `1e3` is a string to cloud-init, but would be written back as `1000.0`.
fn check_names(meta_data: &str) -> Result<()> {
    let document = yaml::parse(meta_data).unwrap_or_default();
    match ["instance-id", "local-hostname"].into_iter().find(|key| document[*key].is_f64()) {
        Some(key) => Err(Error::invalid(
            "spec.cloud_init.meta_data",
            format!("{key} in the meta-data reads as a number; put it in quotes"),
        )),
        None => Ok(()),
    }
}

/// Requires a mapping without duplicate keys that fits on the `cidata` disk when it is written.
fn check_mapping(text: &str) -> Result<(), YamlError> {
    let document = yaml::parse(text)?;
    if !document.is_object() && !document.is_null() {
        return Err(YamlError::NotMapping);
    }

    let other_files_bytes = KEYS_MAX * KEY_BYTES_MAX * 2 + 4 * TEXT_BYTES_MAX;
    if yaml::to_quoted(&document).len() + other_files_bytes > yaml::MAX_BYTES {
        return Err(YamlError::TooLarge);
    }
    Ok(())
}

fn check_hostname(name: Option<&str>) -> Result<()> {
    let Some(name) = name else { return Ok(()) };
    let is_valid_label = |label: &str| {
        label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
    };

    if name.len() > 253 || !name.split('.').all(is_valid_label) {
        let field = "spec.cloud_init.hostname";
        return Err(Error::invalid(field, "this is not a host name")
            .hint("use letters, digits and -, in parts joined by dots"));
    }
    Ok(())
}

/// Converts each entry, which may be a whole key file, to lines of `authorized_keys`.
fn parse_ssh_keys(entries: &[String]) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    for (position, entry) in entries.iter().enumerate() {
        let field = format!("spec.cloud_init.ssh_keys[{position}]");
        let invalid = |problem: String| Error::invalid(field.as_str(), problem);
        let parsed =
            ssh_key::parse(entry).map_err(|error| invalid(format!("SSH keys: {error}")))?;

        if parsed.is_empty() {
            return Err(invalid(format!("{field} contains no SSH public key")));
        }
        if parsed.iter().any(|key| key.len() > KEY_BYTES_MAX) {
            return Err(invalid(format!("an SSH key is longer than {KEY_BYTES_MAX} bytes")));
        }
        keys.extend(parsed);
    }

    if keys.len() > KEYS_MAX {
        let message = format!("more than {KEYS_MAX} SSH keys");
        return Err(Error::invalid("spec.cloud_init.ssh_keys", message));
    }
    Ok(keys)
}
