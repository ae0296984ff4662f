//! Admission of nodes. Nodes register themselves; users configure their allocatable capacity.

use novacron_model::cluster::node::{Hold, NodeSpec, NodeStatus};
use novacron_model::request::{Draft, StopRequest};
use novacron_model::units::Measure;
use novacron_model::{Error, Level, Meta, Node, Object, Result, Time, key, name::Name};
use novacron_store::version::{DISK_ALERTS, GUEST_TIMEOUTS, LARGE_GUESTS};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{Admitted, DeleteOptions, Request, Resource, require_unchanged_record};
use crate::cluster::member::version;
use crate::compute::{capacity, vm};
use crate::events::{self, EventDraft};

const OVERCOMMIT: std::ops::RangeInclusive<f64> = 0.1..=64.0;

/// Creates the node's object when it is not there yet; otherwise the transaction is empty.
pub fn register(
    state: &Snapshot,
    now: Time,
    uid: Uuid,
    name: &Name,
    spec: NodeSpec,
) -> Result<Txn> {
    let mut txn = Txn::new();
    if object::get::<Node>(state, None, name.as_str())?.is_some() {
        return Ok(txn);
    }

    check_overcommit(&spec)?;
    let meta = self_registered_meta(name, uid, now);
    let node = Object::<Node> { meta, spec, status: NodeStatus::default() };
    object::create(&mut txn, None, &node, Vec::new())?;

    let joined = EventDraft {
        actor: &node.meta.owner,
        level: Level::Info,
        kind: "node.joined",
        object: Some(node.reference()),
        text: format!("node \"{name}\" joined"),
    };
    events::note(&mut txn, now, joined)?;
    Ok(txn)
}

/// The metadata of an object that a node creates for itself.
pub(crate) fn self_registered_meta(name: &Name, uid: Uuid, now: Time) -> Meta {
    Meta {
        name: name.to_string(),
        project: None,
        uid,
        owner: format!("node {name}"),
        revision: 0,
        generation: 1,
        created: now,
        deleting: None,
        labels: std::collections::BTreeMap::new(),
        annotations: std::collections::BTreeMap::new(),
    }
}

/// Status section that keeps the node's guests shut down.
const HOLD: &str = "hold";

/// Shuts the node's guests down until the host reboots or [`start_guests`] is called. The desired
/// state of their VMs does not change.
pub fn stop_guests(
    request: &mut Request<'_>,
    node: &Object<Node>,
    body: &StopRequest,
) -> Result<Admitted> {
    let name = node.name();
    let unknown = || Error::unavailable(format!("node \"{name}\" has not reported yet"));
    let report = node.status.report.as_ref().ok_or_else(unknown)?;

    let number = node.status.hold.as_ref().map_or(0, |hold| hold.number) + 1;
    let hold = Hold {
        number,
        boot_id: report.boot_id.clone(),
        since: request.now,
        stop: vm::stop_options(body, Hold::DEFAULT_TIMEOUT)?,
        use_vm_timeouts: body.timeout.is_none()
            && version::is_active(request.state, GUEST_TIMEOUTS),
        released: false,
        deferred_vms: None,
    };
    put_hold(request, node, &hold, "node.stop_guests", "was asked to shut its guests down")
}

/// Lets the guests start again after [`stop_guests`].
pub fn start_guests(request: &mut Request<'_>, node: &Object<Node>) -> Result<Admitted> {
    let Some(hold) = node.status.active_hold() else { return Ok(Admitted::done(Txn::new())) };
    let hold = Hold { released: true, ..hold.clone() };
    put_hold(request, node, &hold, "node.start_guests", "may start its guests again")
}

fn put_hold(
    request: &Request<'_>,
    node: &Object<Node>,
    hold: &Hold,
    kind: &str,
    description: &str,
) -> Result<Admitted> {
    let mut txn = Txn::new();
    put_hold_section(&mut txn, request.state, node.name(), hold)?;
    let text = format!("node \"{}\" {description}", node.name());
    request.record_event(&mut txn, kind, &node.reference(), text)?;
    Ok(Admitted::done(txn))
}

pub(super) fn put_hold_section(
    txn: &mut Txn,
    state: &Snapshot,
    node: &str,
    hold: &Hold,
) -> Result<()> {
    let node_key = key::object::<Node>(None, node);
    txn.preconditions.push(Precondition::Present(Key::new(&node_key)));
    require_unchanged_record(txn, state, &key::section(&node_key, HOLD));
    object::put_section(txn, state, &node_key, HOLD, hold, Vec::new())
}

/// Status section with the time of the latest [`forget_disks`].
const DISKS_FORGOTTEN_AT: &str = "disks_forgotten_at";

/// Tells the node to forget the disks that are missing or unreadable when it sees the request.
pub fn forget_disks(request: &mut Request<'_>, node: &Object<Node>) -> Result<Admitted> {
    version::require(request.state, DISK_ALERTS, "forgetting disks")?;

    let node_key = key::object::<Node>(None, node.name());
    let now = request.now;
    let mut txn = Txn::new();
    txn.preconditions.push(Precondition::Present(Key::new(&node_key)));
    object::put_section(&mut txn, request.state, &node_key, DISKS_FORGOTTEN_AT, &now, Vec::new())?;

    let text = format!("node \"{}\" was asked to forget its unavailable disks", node.name());
    request.record_event(&mut txn, "node.forget_disks", &node.reference(), text)?;
    Ok(Admitted::done(txn))
}

/// The spec of a node that registers now. An upgraded cluster keeps its accounting, in which its VMs
/// are known to fit.
pub fn initial_spec(state: &Snapshot) -> NodeSpec {
    let nodes = object::list::<Node>(state, None);
    let mut hosts = nodes.iter().filter(|node| node.status.remote.is_none());
    let count_overhead =
        version::is_active(state, LARGE_GUESTS) && hosts.all(|node| node.spec.counts_overhead());
    NodeSpec { count_overhead: count_overhead.then_some(true), ..NodeSpec::default() }
}

impl Resource for Node {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::unsupported("nodes cannot be created directly")
            .hint("run `novacron server` on the machine; the node registers itself"))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        if old.spec.memory_reserved != new.spec.memory_reserved {
            let checked = Measure::Memory.check_unitless(new.spec.memory_reserved.0);
            checked.map_err(|error| error.at("spec.memory_reserved"))?;
        }

        // Clients of earlier releases replace the spec without this field.
        new.spec.count_overhead = new.spec.count_overhead.or(old.spec.count_overhead);
        if let Err(error) = version::require(request.state, LARGE_GUESTS, "this setting") {
            if new.spec.counts_overhead() {
                return Err(error.at("spec.count_overhead"));
            }
            new.spec.count_overhead = None;
        }
        check_overcommit(&new.spec)?;

        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        _request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let name = old.name();
        let message = format!("node \"{name}\" can be deleted only by removing its cluster member");
        Err(Error::unsupported(message).hint(format!("`novacron cluster remove {name}`")))
    }

    fn complete(state: &Snapshot, node: &mut Object<Self>) {
        node.status.allocated = capacity::allocated(state, node.name());
        node.status.cells = capacity::cells::used(state, node);
    }
}

fn check_overcommit(spec: &NodeSpec) -> Result<()> {
    let factors = [
        ("spec.cpu_overcommit", spec.cpu_overcommit),
        ("spec.memory_overcommit", spec.memory_overcommit),
    ];
    for (field, factor) in factors {
        if !OVERCOMMIT.contains(&factor) {
            let min = OVERCOMMIT.start();
            let max = OVERCOMMIT.end();
            return Err(Error::invalid(field, format!("{field} must be between {min} and {max}")));
        }
    }
    Ok(())
}
