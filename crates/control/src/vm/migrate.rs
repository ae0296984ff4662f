//! The wish to bring a VM to another node: which node, whether it can, and what it takes.
//!
//! One that is stopped is there with the same transaction, unless disks have to be copied. All others get
//! a [`migration`](crate::migration), whose planner takes it from there.

use novacron_model::request::MigrateRequest;
use novacron_model::snapshot::SnapshotState;
use novacron_model::task::{Action, Migrated};
use novacron_model::vm::migration::{
    DEADLINE, DISKS_PER_SECOND, MAX_DOWNTIME_MS, Migration, MigrationMethod, MigrationMode,
    MigrationStep,
};
use novacron_model::vm::{CellShare, Cpu, Firmware, NumaPolicy, Placement, Run, VmState};
use novacron_model::{Bytes, Error, Kind, Name, Node, Object, Result, Seconds, Snapshot, Vm, key};
use novacron_store::{Snapshot as At, Txn, object};

use super::{PLACEMENT, along, hardware, node, put_spec};
use crate::admission::{Admitted, Home, Request, unchanged, unchanged_record};
use crate::index;
use crate::journal::called;
use crate::scheduler::{self, Berth, Ties};
use crate::{capacity, migration, task};

/// Shorter pauses are nothing that a network would keep.
const DOWNTIME_MS: std::ops::RangeInclusive<u64> = 1..=60_000;
const DEADLINE_MAX: Seconds = Seconds(24 * 3600);
/// In a second. With less, hardly a page would go in each of the hypervisor's rounds.
const BANDWIDTH_MIN: Bytes = Bytes(64 << 10);
/// The power that both nodes need for a guest that runs.
const POWER: &str = "migration";
/// The one that its target needs for a post-copy.
const POST_COPY: &str = "post_copy";

pub fn migrate(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &MigrateRequest,
) -> Result<Admitted> {
    super::check_stays(vm)?;
    check_goal(body)?;
    let from = node(vm).ok_or_else(|| refused(vm, "waits for a node itself"))?;
    let home = request.home()?;
    let live = is_moved_live(request.at, vm)?;
    let mut ties = scheduler::moving(request.at, &home, vm, body.pool.as_ref())?;
    along::check_pool(request.at, vm, &ties, body.pool.as_ref())?;
    along::check(vm, &ties, live)?;
    ties.barred.extend(barred(request.at, vm, from, live, body.mode)?);
    let needs = hardware::needs(vm, &vm.spec);
    let mut held = vm.clone();
    (held.spec.cpus, held.spec.memory) = (needs.cpus, needs.memory);
    let to = choose(request.at, &held, &ties, body)?;
    if !live && ties.local.is_empty() {
        return carry(request, &home, vm, &to, &ties);
    }
    send(request, &home, vm, &to, &Terms { body, ties: &ties, live })
}

fn check_goal(body: &MigrateRequest) -> Result<()> {
    if body.max_downtime_ms.is_some_and(|downtime| !DOWNTIME_MS.contains(&downtime)) {
        let message = format!(
            "a guest may stand still for {} to {} ms",
            DOWNTIME_MS.start(),
            DOWNTIME_MS.end()
        );
        return Err(Error::invalid("max_downtime_ms", message));
    }
    if body.deadline.is_some_and(|deadline| deadline == Seconds(0) || deadline > DEADLINE_MAX) {
        return Err(Error::invalid("deadline", "a migration takes between 1 s and a day"));
    }
    if body.bandwidth.is_some_and(|bandwidth| bandwidth < BANDWIDTH_MIN) {
        let message = format!("memory needs at least {BANDWIDTH_MIN} in a second");
        return Err(Error::invalid("bandwidth", message));
    }
    Ok(())
}

/// Whether a guest goes along; whoever is between two states waits until it is in one.
fn is_moved_live(at: &At, vm: &Object<Vm>) -> Result<bool> {
    let busy = |why: &str| Err(refused(vm, why).hint("try again in a moment"));
    let Some(runtime) = &vm.status.runtime else { return busy("is being made") };
    match (runtime.state, vm.spec.run) {
        (VmState::Running, _) | (VmState::Paused, Run::Paused) if vm.spec.tpm => {
            Err(refused(vm, "has a TPM, whose state cannot be moved yet"))
        }
        (VmState::Running, Run::Running) | (VmState::Paused, Run::Paused) => Ok(true),
        (VmState::Paused, _) => Err(refused(vm, "was halted by its hypervisor")
            .hint("see to the reason that `novacron info` tells, then resume it")),
        (VmState::Stopped | VmState::Failed, _) => check_rests(at, vm).map(|()| false),
        _ => busy("is changing its state"),
    }
}

/// Nothing is being done about a VM without a guest, and nothing is kept for it beside its disks.
fn check_rests(at: &At, vm: &Object<Vm>) -> Result<()> {
    let (orders, done) = (&vm.status.orders, vm.status.runtime.as_ref().map(|it| it.done));
    let restored = done.is_some_and(|done| done.restore >= orders.restore);
    let snapshots = object::indexed::<Snapshot>(at, index::VM, &vm.meta.uid.to_string());
    let busy = |snapshot: &Object<Snapshot>| {
        matches!(snapshot.status.state, SnapshotState::Creating | SnapshotState::Deleting)
    };
    if !restored || snapshots.iter().any(busy) {
        return Err(refused(vm, "has its disks worked on").hint("try again in a moment"));
    }
    if vm.spec.tpm || vm.spec.firmware != Firmware::Bios {
        let hint = "start it: a guest that runs takes its UEFI variables along";
        return Err(refused(vm, "keeps its firmware's variables on its node").hint(hint));
    }
    Ok(())
}

/// Nodes that the VM does not go to, whatever room they have.
fn barred(
    at: &At,
    vm: &Object<Vm>,
    from: &Name,
    live: bool,
    mode: Option<MigrationMode>,
) -> Result<Vec<(Name, String)>> {
    let source = object::get::<Node>(at, None, from.as_str())?;
    let mut barred = Vec::new();
    for node in object::list::<Node>(at, None) {
        let name = Name::new(node.name())?;
        let why = if name == *from {
            Some("it is there already".to_owned())
        } else if node.status.held().is_some() {
            Some("it has shut its guests down".to_owned())
        } else if live && mode == Some(MigrationMode::PostCopy) && !takes_post_copy(&node) {
            Some("it may not use userfaultfd, which a post-copy needs".to_owned())
        } else if live {
            source.as_ref().and_then(|source| unlike(vm, source, &node))
        } else {
            None
        };
        barred.extend(why.map(|why| (name, why)));
    }
    Ok(barred)
}

fn takes_post_copy(node: &Object<Node>) -> bool {
    let mut drivers = node.status.report.iter().flat_map(|report| &report.hypervisors);
    drivers.any(|driver| driver.powers.iter().any(|power| power == POST_COPY))
}

/// Why a guest of `source` cannot go on here.
fn unlike(vm: &Object<Vm>, source: &Object<Node>, node: &Object<Node>) -> Option<String> {
    let (theirs, ours) = (source.status.report.as_ref()?, node.status.report.as_ref()?);
    let able = |driver: &&novacron_model::node::HypervisorReport| {
        driver.powers.iter().any(|power| power == POWER)
    };
    let Some(from) = theirs.hypervisors.iter().find(able) else {
        return Some(format!("node \"{}\" cannot send guests", source.name()));
    };
    let Some(to) = ours.hypervisors.iter().find(able) else {
        return Some("it cannot take guests that run".to_owned());
    };
    if (&from.driver, &from.accelerator) != (&to.driver, &to.accelerator) {
        let (has, wants) = (&to.accelerator, &from.accelerator);
        return Some(format!("its guests run on {has}, this one on {wants}"));
    }
    let has =
        vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref()?.cpu.as_ref());
    if let Some(cpu) = has {
        return lacking(cpu, to.cpu.as_ref());
    }
    // Guests on TCG see what that offers, whatever the machine is.
    let same = from.accelerator != "kvm" || theirs.cpu_model == ours.cpu_model;
    let unlike = || format!("its CPUs are not the ones that the guest sees ({})", ours.cpu_model);
    (!same || from.cpu != to.cpu).then(unlike)
}

/// What a guest with this CPU would miss, by name.
fn lacking(cpu: &Cpu, there: Option<&Cpu>) -> Option<String> {
    let Some(there) = there else {
        return Some("it has not said which CPU its guests can have".to_owned());
    };
    if cpu.vendor != there.vendor {
        return Some(format!("its CPUs are {}, the guest's is {}", there.vendor, cpu.vendor));
    }
    let lacks = there.lacks(cpu);
    (!lacks.is_empty()).then(|| format!("its CPUs lack {}", lacks.join(", ")))
}

/// The node that was asked for, or the one that suits the VM best.
fn choose(at: &At, vm: &Object<Vm>, ties: &Ties, body: &MigrateRequest) -> Result<Berth> {
    let Some(name) = &body.to else {
        let why = |why| refused(vm, &format!("cannot go elsewhere: {why}"));
        return scheduler::choose(at, vm, ties, None).map_err(why);
    };
    if object::get::<Node>(at, None, name.as_str())?.is_none() {
        return Err(Error::not_found(Node::KIND, name.as_str()).at("to"));
    }
    scheduler::choose(at, vm, ties, Some(name)).map_err(|why| {
        let error = refused(vm, &format!("cannot go to node \"{name}\": {why}"));
        if ties.local.is_empty() || !why.contains(" pool \"") {
            return error.at("to");
        }
        let field = if body.pool.is_some() { "pool" } else { "to" };
        error.at(field).hint("`--pool` names the pool into which its disks come")
    })
}

/// A guest that runs goes on with the NUMA nodes that it sees.
fn check_cells(vm: &Object<Vm>, from: &Placement, to: &Berth) -> Result<()> {
    let seen = |cells: &[CellShare]| match vm.spec.numa {
        NumaPolicy::Strict => cells.len().max(1),
        NumaPolicy::Preferred | NumaPolicy::Interleave => 1,
    };
    let (has, gets) = (seen(&from.cells), seen(&to.share.cells));
    if has == gets {
        return Ok(());
    }
    let node = to.node.name();
    let why = format!("is split over {has} NUMA cells; node \"{node}\" would split it over {gets}");
    Err(refused(vm, &why).hint("stop the VM first, or name another node"))
}

/// How a VM is to go.
struct Terms<'a> {
    body: &'a MigrateRequest,
    ties: &'a Ties,
    /// With its guest.
    live: bool,
}

impl Terms<'_> {
    fn mode(&self, to: &Object<Node>) -> MigrationMode {
        let has_choice = self.live && takes_post_copy(to);
        if has_choice { self.body.mode.unwrap_or_default() } else { MigrationMode::PreCopy }
    }

    /// Disks take longer the more they hold.
    fn deadline(&self) -> Seconds {
        let longer = along::held(self.ties).0 / DISKS_PER_SECOND.0;
        self.body.deadline.unwrap_or(Seconds(DEADLINE.0 + longer))
    }
}

/// Begins a migration: the target holds the VM's share from here on.
fn send(
    request: &mut Request<'_>,
    home: &Home,
    vm: &Object<Vm>,
    to: &Berth,
    terms: &Terms<'_>,
) -> Result<Admitted> {
    let (at, Terms { body, ties, live }) = (request.at, terms);
    let missing = || Error::internal(format!("VM \"{}\" has lost its node", vm.name()));
    let placement = vm.status.placement.clone().ok_or_else(missing)?;
    let from = placement.node.clone().ok_or_else(missing)?;
    let family = key::object::<Vm>(Some(home.uid), vm.name());
    let mut txn = Txn::new();
    if *live {
        check_cells(vm, &placement, to)?;
    } else {
        // It may be about to start again.
        unchanged_record(&mut txn, at, &key::section(&family, "runtime"));
    }
    let Berth { node: to, share } = to;
    // Whoever has decided on the VM as it was decides anew, and is refused.
    let new = put_spec(&mut txn, at, vm, vm.clone(), None)?;
    unchanged_record(&mut txn, at, &key::section(&family, PLACEMENT));
    unchanged(&mut txn, None, to);
    txn.counters.extend(capacity::hold(to, share));
    let disks = along::take(at, &mut txn, home, vm, ties, *live)?;
    migration::clear(&mut txn, at, &family);
    let task = task::begin(request, &mut txn, Action::Migrate, &new, placement.epoch + 1)?;
    let begun = Migration {
        task,
        method: method(at, &from, to)?,
        from,
        to: Name::new(to.name())?,
        step: MigrationStep::Prepare,
        began: request.now,
        max_downtime_ms: body.max_downtime_ms.unwrap_or(MAX_DOWNTIME_MS),
        deadline: terms.deadline(),
        mode: terms.mode(to),
        bandwidth: body.bandwidth.filter(|_| *live),
        split: false,
        cpu: share.cpu,
        memory: share.memory,
        cells: share.cells.clone(),
        still: !live,
        disks,
        pool: body.pool.clone(),
        forecast: None,
        calm: false,
        pause_ms: None,
        failure: None,
    };
    txn.merge(migration::enter(at, &family, home, &begun)?);
    let about = vm.reference();
    let text = format!("migration of {} to node \"{}\" was asked for", called(&about), to.name());
    request.note(&mut txn, "vm.migrate", &about, text)?;
    Ok(Admitted::task(txn, task))
}

/// As far as it follows from the two nodes; the rest does from what they measure.
fn method(at: &At, from: &Name, to: &Object<Node>) -> Result<MigrationMethod> {
    let from = object::get::<Node>(at, None, from.as_str())?;
    let cpus = from.iter().chain([to]).filter_map(|node| Some(node.status.report.as_ref()?.cpus));
    let channels = migration::channels(cpus.min().unwrap_or(0));
    Ok(MigrationMethod { channels, ..MigrationMethod::default() })
}

/// A VM without a guest is there as soon as that is written.
fn carry(
    request: &mut Request<'_>,
    home: &Home,
    vm: &Object<Vm>,
    berth: &Berth,
    ties: &Ties,
) -> Result<Admitted> {
    let (at, now) = (request.at, request.now);
    let family = key::object::<Vm>(Some(home.uid), vm.name());
    let from = node(vm).cloned().ok_or_else(|| refused(vm, "has no node"))?;
    let epoch = vm.status.placement.as_ref().map_or(0, |placement| placement.epoch) + 1;
    let mut txn = scheduler::place(at, &family, home, vm, berth, ties, now)?;
    txn.appends.clear();
    let new = put_spec(&mut txn, at, vm, vm.clone(), None)?;
    // It may be about to start again.
    unchanged_record(&mut txn, at, &key::section(&family, "runtime"));
    migration::leave(&mut txn, at, &family, &from, Vec::new())?;
    let to = Name::new(berth.node.name())?;
    let migrated = Migrated { from, to, forecast: None, measured: None, method: None };
    migration::note_arrival(&mut txn, vm, &migrated, now)?;
    let task = task::begin(request, &mut txn, Action::Migrate, &new, epoch)?;
    task::note_migration(&mut txn, at, home, task, &migrated)?;
    Ok(Admitted::task(txn, task))
}

pub(super) fn refused(vm: &Object<Vm>, why: &str) -> Error {
    Error::conflict(format!("VM \"{}\" {why}", vm.name()))
}
