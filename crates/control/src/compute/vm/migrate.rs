//! Admission of migrations: chooses the target node, checks compatibility and reserves resources.
//!
//! A stopped VM moves in a single transaction, unless disks must be copied. Every other VM gets a
//! [`migration`](crate::compute::migration), which its planner carries on.

use novacron_model::cluster::node::HypervisorReport;
use novacron_model::compute::driver::Capability;
use novacron_model::compute::qemu_defect::SATA_TRIM_DEADLOCK;
use novacron_model::compute::vm::migration::{
    DEADLINE, DISKS_PER_SECOND, MAX_DOWNTIME_MS, MEMORY_PER_SECOND, Migration, MigrationMethod,
    MigrationMode, MigrationStep,
};
use novacron_model::compute::vm::platform::{POST_COPY_PREEMPT, SATA_TRIM};
use novacron_model::compute::vm::{CellShare, Cpu, DiskBus, NumaPolicy, Placement, Run, VmState};
use novacron_model::request::MigrateRequest;
use novacron_model::task::{Action, MigrationReport};
use novacron_model::{Bytes, Error, Kind, Name, Node, Object, Result, Seconds, Time, Vm, key};
use novacron_store::version::FIRMWARE_STATE;
use novacron_store::{Snapshot as StateSnapshot, Txn, object};

use super::{PLACEMENT, hardware, node, put_spec, storage_migration};
use crate::admission::{
    Admitted, ProjectRef, Request, require_unchanged, require_unchanged_record,
};
use crate::cluster::member::version;
use crate::compute::scheduler::{self, Assignment, PlacementConstraints};
use crate::compute::{capacity, migration};
use crate::conflict::{self, Operation, Subject};
use crate::events::display_ref;
use crate::task;

/// The allowed downtime limits. No network could meet a shorter one.
const DOWNTIME_MS: std::ops::RangeInclusive<u64> = 1..=60_000;
const DEADLINE_MAX: Seconds = Seconds(24 * 3600);
/// In bytes per second. With less, the hypervisor would send barely a page per iteration.
const BANDWIDTH_MIN: Bytes = Bytes(64 << 10);
/// The driver capability that both nodes need for live migration.
const MIGRATION_CAPABILITY: &str = "migration";
/// The driver capability that the target needs for post-copy.
const POST_COPY_CAPABILITY: &str = "post_copy";

/// Admits the migration of a VM to the requested node, or else to the best one.
///
/// A stopped VM with no data to copy moves in the returned transaction. For any other VM, the
/// transaction records a migration that is carried out later.
pub fn migrate(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &MigrateRequest,
) -> Result<Admitted> {
    vm.spec.driver.require(Capability::Migration)?;
    if vm.spec.driver.is_remote() {
        return super::remote::migrate(request, vm, body);
    }

    // `no_conflict` makes the commit fail if a conflicting activity begins meanwhile.
    let subject = Subject::vm(request.state, vm)?;
    let mut no_conflict = subject.admit(migration_operation(vm))?;
    // Only the node that has a SAN volume can copy it for a clone or template, so the VM must not
    // leave during such a copy. The conflict rule `MigrateDisks` refuses that. For local disks,
    // `start_migration` applies the same rule.
    if crate::storage::san::volume_of_vm(request.state, vm)?.is_some() {
        no_conflict.merge(subject.admit(Operation::MigrateDisks)?);
    }

    check_limits(body)?;
    let from = node(vm).ok_or_else(|| refused(vm, "has not been placed on a node yet"))?;
    let project = request.project_ref()?;
    let live = is_moved_live(request.state, vm)?;
    if live {
        super::devices::check_can_migrate_live(vm)?;
    }

    let mut constraints =
        scheduler::migration_constraints(request.state, &project, vm, body.pool.as_ref())?;
    storage_migration::check_pool(request.state, vm, &constraints, body.pool.as_ref())?;
    storage_migration::check(vm, &constraints, live)?;
    constraints.excluded_nodes.extend(ineligible_nodes(request.state, vm, from, live, body)?);

    // A running guest may be larger than its spec, and the target must hold it as it is.
    let needs = hardware::required_resources(vm, &vm.spec);
    let mut resized = vm.clone();
    resized.spec.cpus = needs.cpus;
    resized.spec.memory = needs.memory;
    let to = match choose_target(request.state, &resized, &constraints, body) {
        // No node that has current replicas of the volumes can take the VM, so the nodes that could
        // receive replicas are tried too. They come second, because a volume has no redundancy
        // while a replica moves.
        Err(_) if !constraints.replicated.is_empty() => {
            constraints.allow_new_copies(request.state)?;
            choose_target(request.state, &resized, &constraints, body)?
        }
        chosen => chosen?,
    };

    // A migration may have to copy a guest's memory, volumes in node-local pools (`local`), and
    // replicas that the target lacks.
    let target_has_replicas = constraints.copies_missing_on(to.node.name()).next().is_none();
    let has_nothing_to_copy = !live && constraints.local.is_empty() && target_has_replicas;
    let mut admitted = if has_nothing_to_copy {
        move_stopped(request, &project, vm, &to, &constraints)?
    } else {
        let parameters = MigrationParameters { body, constraints: &constraints, live };
        start_migration(request, &project, vm, &to, &parameters)?
    };
    admitted.txn.merge(no_conflict);
    Ok(admitted)
}

pub(crate) fn migration_operation(vm: &Object<Vm>) -> Operation {
    if super::is_live(vm) { Operation::MigrateLive } else { Operation::MigrateOffline }
}

fn check_limits(body: &MigrateRequest) -> Result<()> {
    if body.max_downtime_ms.is_some_and(|downtime| !DOWNTIME_MS.contains(&downtime)) {
        let message = format!(
            "the downtime limit must be between {} and {} ms",
            DOWNTIME_MS.start(),
            DOWNTIME_MS.end()
        );
        return Err(Error::invalid("max_downtime_ms", message));
    }

    if body.deadline.is_some_and(|deadline| deadline == Seconds(0) || deadline > DEADLINE_MAX) {
        return Err(Error::invalid("deadline", "the deadline must be between 1 s and a day"));
    }

    if body.bandwidth.is_some_and(|bandwidth| bandwidth < BANDWIDTH_MIN) {
        let message = format!("the bandwidth limit must be at least {BANDWIDTH_MIN} per second");
        return Err(Error::invalid("bandwidth", message));
    }
    Ok(())
}

/// Whether the migration is live. Fails for a VM in a transitional state.
fn is_moved_live(state: &StateSnapshot, vm: &Object<Vm>) -> Result<bool> {
    let busy = |reason: &str| Err(refused(vm, reason).hint("try again in a moment"));
    let Some(runtime) = &vm.status.runtime else { return busy("is being created") };
    match (runtime.state, vm.spec.run) {
        (VmState::Running, Run::Running) | (VmState::Paused, Run::Paused) if vm.spec.tpm => {
            version::require(state, FIRMWARE_STATE, "migration of a VM with a TPM")?;
            Ok(true)
        }
        (VmState::Running, Run::Running) | (VmState::Paused, Run::Paused) => Ok(true),
        (VmState::Paused, _) => Err(refused(vm, "was halted by its hypervisor")
            .hint(format!("fix the cause shown by `novacron show {}`, then resume it", vm.name()))),
        (VmState::Stopped | VmState::Failed, _) => {
            check_can_move_offline(state, vm)?;
            Ok(false)
        }
        _ => busy("is changing its state"),
    }
}

/// Checks that a stopped VM has no node-local state besides its disks.
fn check_can_move_offline(state: &StateSnapshot, vm: &Object<Vm>) -> Result<()> {
    if vm.status.runtime.is_none() {
        return Err(refused(vm, "is being created").hint("try again in a moment"));
    }
    if vm.spec.has_firmware_state() && !super::firmware_can_move(state, vm)? {
        let hint = "start it first: its UEFI variables and TPM state then move with it";
        return Err(refused(vm, "has firmware variables stored on its node").hint(hint));
    }
    Ok(())
}

/// The nodes that cannot be the target regardless of capacity, each with the reason.
///
/// `from` is the VM's present node, and `live` says whether a guest is running or paused there.
fn ineligible_nodes(
    state: &StateSnapshot,
    vm: &Object<Vm>,
    from: &Name,
    live: bool,
    body: &MigrateRequest,
) -> Result<Vec<(Name, String)>> {
    let source = object::get::<Node>(state, None, from.as_str())?;
    // Only an explicit post-copy rules nodes out. The other modes fall back to pre-copy.
    let needs_post_copy = live && body.mode == Some(MigrationMode::PostCopy);
    let needs_safe_trim = !body.allow_qemu_defects && trims_safely(vm, source.as_ref(), live);

    let mut excluded_nodes = Vec::new();
    for node in object::list::<Node>(state, None) {
        let name = Name::new(node.name())?;
        let reason = if name == *from {
            Some("it is there already".to_owned())
        } else if node.status.active_hold().is_some() {
            // A hold is a request to keep all of a node's guests stopped before a host shutdown.
            Some("it has shut its guests down".to_owned())
        } else if needs_post_copy && !supports_post_copy(&node) {
            Some("it may not use userfaultfd, which a post-copy needs".to_owned())
        } else if needs_post_copy && !same_post_copy(state, from, &node) {
            Some("a post-copy needs QEMU 7.1 or newer on both nodes, or on neither".to_owned())
        } else if needs_safe_trim && hangs_on_trim(&node) {
            Some(format!(
                "its QEMU has the defect {}; restart the VM first, or allow the defect \
                 (CLI: --allow-qemu-defects)",
                SATA_TRIM_DEADLOCK.id
            ))
        } else if live {
            // If the source node was removed, there is nothing to compare the target with.
            source.as_ref().and_then(|source| incompatibility(vm, source, &node))
        } else {
            // A stopped VM boots on the target, so the two nodes need not be compatible.
            None
        };
        if let Some(reason) = reason {
            excluded_nodes.push((name, reason));
        }
    }
    Ok(excluded_nodes)
}

/// Whether a running or suspended guest may trim a SATA disk, and is not yet exposed by that. Its
/// disks keep offering TRIM until a cold start.
fn trims_safely(vm: &Object<Vm>, source: Option<&Object<Node>>, live: bool) -> bool {
    let Some(runtime) = &vm.status.runtime else { return false };
    let (disks, platform) = match (&runtime.hardware, vm.status.loadable_state(runtime)) {
        (Some(hardware), _) if live => (&hardware.disks, &hardware.platform),
        (_, Some(saved)) => (&vm.spec.disks, &saved.platform),
        _ => return false,
    };
    let default_bus = vm.spec.preset.disk_bus();
    let trims = disks.iter().any(|disk| disk.bus.unwrap_or(default_bus) == DiskBus::Sata)
        && !platform.as_ref().is_some_and(|platform| platform.disables(SATA_TRIM));

    // The guest's process may be older than its node's QEMU.
    let is_exposed = source.is_some_and(hangs_on_trim)
        || runtime.qemu_defects.iter().any(|id| id == SATA_TRIM_DEADLOCK.id);
    trims && !is_exposed
}

fn hangs_on_trim(node: &Object<Node>) -> bool {
    let mut drivers = node.status.report.iter().flat_map(|report| &report.hypervisors);
    drivers.any(|driver| driver.has_defect(&SATA_TRIM_DEADLOCK))
}

fn supports_post_copy(node: &Object<Node>) -> bool {
    let mut drivers = node.status.report.iter().flat_map(|report| &report.hypervisors);
    drivers.any(|driver| driver.powers.iter().any(|capability| capability == POST_COPY_CAPABILITY))
}

/// Whether both nodes use the same post-copy protocol.
fn same_post_copy(state: &StateSnapshot, from: &Name, to: &Object<Node>) -> bool {
    let preempts = |node: &str| migration::hypervisor_has(state, node, POST_COPY_PREEMPT);
    preempts(from.as_str()) == preempts(to.name())
}

/// Explains why the guest that runs on `source` cannot migrate live to `node`, which the text calls
/// "it". Returns `None` if no obstacle is known.
fn incompatibility(vm: &Object<Vm>, source: &Object<Node>, node: &Object<Node>) -> Option<String> {
    // Without both reports there is nothing to compare. The scheduler itself rejects a target that
    // has not reported.
    let source_report = source.status.report.as_ref()?;
    let target_report = node.status.report.as_ref()?;

    let can_migrate = |driver: &&HypervisorReport| {
        driver.powers.iter().any(|capability| capability == MIGRATION_CAPABILITY)
    };
    let Some(from) = source_report.hypervisors.iter().find(can_migrate) else {
        return Some(format!("node \"{}\" does not support live migration", source.name()));
    };
    let Some(to) = target_report.hypervisors.iter().find(can_migrate) else {
        return Some("it does not support live migration".to_owned());
    };
    if from.driver != to.driver || from.accelerator != to.accelerator {
        return Some(format!(
            "its guests run on {}, this one on {}",
            to.accelerator, from.accelerator
        ));
    }

    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    // The platform is the guest's machine type and the devices that depend on the QEMU build.
    let platform = from.guest_platform(hardware.and_then(|hardware| hardware.platform.as_ref()));
    if let Some(mismatch) = platform.and_then(|platform| platform.mismatch(to)) {
        return Some(mismatch);
    }
    // If the guest's CPU is recorded, the target only has to provide that CPU.
    if let Some(cpu) = hardware.and_then(|hardware| hardware.cpu.as_ref()) {
        return cpu_mismatch(cpu, to.cpu.as_ref());
    }

    // The guest's CPU is not recorded, so the nodes must have the same one. Under TCG it is
    // emulated, and the host's CPU model does not matter.
    let same_model =
        from.accelerator != "kvm" || source_report.cpu_model == target_report.cpu_model;
    // `Cpu::kvm` has the CPUID family, model and stepping and the paravirtual features. Not every
    // version of NovaCron reports it, so the comparison leaves it out.
    let features = |cpu: Option<&Cpu>| cpu.map(|cpu| Cpu { kvm: None, ..cpu.clone() });
    if same_model && features(from.cpu.as_ref()) == features(to.cpu.as_ref()) {
        return None;
    }
    Some(format!("its CPU model differs from the guest's ({})", target_report.cpu_model))
}

/// Describes the CPU vendor mismatch or the missing CPU features, if any.
fn cpu_mismatch(cpu: &Cpu, target_cpu: Option<&Cpu>) -> Option<String> {
    let Some(target_cpu) = target_cpu else {
        return Some("it has not reported a guest CPU model".to_owned());
    };
    if cpu.vendor != target_cpu.vendor {
        return Some(format!("its CPUs are {}, the guest's is {}", target_cpu.vendor, cpu.vendor));
    }

    let missing_features = target_cpu.lacks(cpu);
    if missing_features.is_empty() {
        return None;
    }
    Some(format!("its CPUs lack {}", missing_features.join(", ")))
}

/// Returns the node that the request names, or else the best one, with the VM's allocation there.
/// Fails if the VM does not fit.
fn choose_target(
    state: &StateSnapshot,
    vm: &Object<Vm>,
    constraints: &PlacementConstraints,
    body: &MigrateRequest,
) -> Result<Assignment> {
    let Some(name) = &body.to else {
        let any_node = None;
        return scheduler::choose(state, vm, constraints, any_node)
            .map_err(|no_fit| refused(vm, &format!("cannot migrate: {}", no_fit.message)));
    };

    let Some(target) = object::get::<Node>(state, None, name.as_str())? else {
        return Err(Error::not_found(Node::KIND, name.as_str()).at("to"));
    };
    if let Some(remote) = target.status.remote {
        let reason = format!("cannot migrate to a host of hypervisor \"{}\"", remote.hypervisor);
        return Err(refused(vm, &reason).at("to"));
    }

    scheduler::choose(state, vm, constraints, Some(name)).map_err(|no_fit| {
        let error = refused(vm, &format!("cannot migrate to node \"{name}\": {}", no_fit.message));
        // `--pool` can help only if there are local disks to copy and the node was rejected because
        // of a pool.
        if constraints.local.is_empty() || !no_fit.is_due_to_pool {
            return error.at("to");
        }
        let field = if body.pool.is_some() { "pool" } else { "to" };
        error.at(field).hint("choose the destination pool for its disks (CLI: `--pool`)")
    })
}

/// Requires that a running guest keeps its NUMA topology on the target.
fn check_keeps_numa_topology(vm: &Object<Vm>, from: &Placement, to: &Assignment) -> Result<()> {
    let guest_cells = |cells: &[CellShare]| match vm.spec.numa {
        NumaPolicy::Strict => cells.len().max(1),
        NumaPolicy::Preferred | NumaPolicy::Interleave => 1,
    };
    let before = guest_cells(&from.cells);
    let after = guest_cells(&to.allocation.cells);
    if before == after {
        return Ok(());
    }

    let node = to.node.name();
    let reason =
        format!("is split over {before} NUMA cells; node \"{node}\" would split it over {after}");
    Err(refused(vm, &reason).hint("stop the VM first, or name another node"))
}

/// The parameters of a migration.
struct MigrationParameters<'a> {
    body: &'a MigrateRequest,
    constraints: &'a PlacementConstraints,
    /// Whether the guest is running or paused.
    live: bool,
}

impl MigrationParameters<'_> {
    /// The requested mode, or pre-copy if these nodes cannot do a post-copy.
    fn mode(&self, state: &StateSnapshot, from: &Name, to: &Object<Node>) -> MigrationMode {
        let has_choice = self.live && supports_post_copy(to) && same_post_copy(state, from, to);
        if has_choice { self.body.mode.unwrap_or_default() } else { MigrationMode::PreCopy }
    }

    /// The requested deadline, or a default that grows with the memory and the disk data.
    fn deadline(&self, state: &StateSnapshot, to: &Object<Node>, memory: Bytes) -> Result<Seconds> {
        let mut disk_seconds =
            storage_migration::used_bytes(self.constraints).0 / DISKS_PER_SECOND.0;
        for replicated in self.constraints.copies_missing_on(to.name()) {
            let rate = replicated.pool(state)?.spec.replication.unwrap_or_default().resync_rate;
            disk_seconds += replicated.set.device_size.0 / rate.min(DISKS_PER_SECOND).0.max(1);
        }

        let rate = match self.body.bandwidth {
            // Like the default rate, this allows for two passes.
            Some(limit) => Bytes(limit.0 / 2).min(MEMORY_PER_SECOND),
            None => MEMORY_PER_SECOND,
        };
        let memory_seconds = if self.live { memory.0 / rate.0.max(1) } else { 0 };

        let default_deadline = Seconds(DEADLINE.0.max(memory_seconds) + disk_seconds);
        Ok(self.body.deadline.unwrap_or(default_deadline))
    }
}

/// Starts a migration and reserves the VM's resources on the target.
///
/// It only records the migration and its task; the VM's planner carries it out. The VM keeps its
/// allocation on the source until it is placed on the target.
fn start_migration(
    request: &mut Request<'_>,
    project: &ProjectRef,
    vm: &Object<Vm>,
    assignment: &Assignment,
    parameters: &MigrationParameters<'_>,
) -> Result<Admitted> {
    let state = request.state;
    let MigrationParameters { body, constraints, live } = *parameters;
    let missing = || Error::internal(format!("VM \"{}\" has lost its node", vm.name()));
    let placement = vm.status.placement.clone().ok_or_else(missing)?;
    let from = placement.node.clone().ok_or_else(missing)?;
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());

    let mut txn = Txn::new();
    if live {
        check_keeps_numa_topology(vm, &placement, assignment)?;
    } else {
        // An offline migration relies on there being no guest. The commit must fail if the node
        // reports meanwhile that it has restarted one.
        require_unchanged_record(&mut txn, state, &key::section(&vm_key, "runtime"));
    }

    // Writing the unchanged spec makes concurrent requests for this VM fail to commit. When they
    // are retried, they are checked against this migration.
    let new = put_spec(&mut txn, state, vm, vm.clone(), None)?;
    require_unchanged_record(&mut txn, state, &key::section(&vm_key, PLACEMENT));

    let Assignment { node: to, allocation } = assignment;
    require_unchanged(&mut txn, None, to);
    // A VM with replicated volumes may have CPUs and memory reserved for failover on another node.
    // They are released, because the VM would count twice if that node is the target.
    super::replicas::release_reservation(&mut txn, state, &vm_key, vm);
    txn.counters.extend(capacity::allocate(to, allocation));

    // This also makes `txn` require that the volumes to copy are unchanged.
    let disks = storage_migration::disks_to_move(state, &mut txn, project, vm, constraints, live)?;

    // Late reports on an earlier migration are deleted, so that they are not taken for the progress
    // of this one.
    migration::clear(&mut txn, state, &vm_key);

    // The epoch counts the VM's placements, so the task waits for the next one, on the target.
    let epoch_on_target = placement.epoch + 1;
    let task = task::start(request, &mut txn, Action::Migrate, &new, epoch_on_target)?;

    // The two nodes, and then the VM itself, may each restrict the requested mode to pre-copy.
    let mode = parameters.mode(state, &from, to);
    let mode = possible_mode(state, vm, mode, placement.huge_pages || allocation.huge_pages)?;
    let migration = Migration {
        task,
        method: initial_method(state, &from, to)?,
        from,
        to: Name::new(to.name())?,
        step: MigrationStep::Prepare,
        began: request.now,
        max_downtime_ms: body.max_downtime_ms.unwrap_or(MAX_DOWNTIME_MS),
        deadline: parameters.deadline(state, to, allocation.memory)?,
        mode,
        // The limit applies to the transfer of memory, which an offline migration does not have.
        bandwidth: if live { body.bandwidth } else { None },
        // The planner sets this when post-copy begins.
        split: false,
        cpu: allocation.cpu,
        memory: allocation.memory,
        cells: allocation.cells.clone(),
        huge_pages: allocation.huge_pages,
        devices: allocation.devices.clone(),
        // This marks an offline migration.
        still: !live,
        disks,
        pool: body.pool.clone(),
        forecast: None,
        // The planner sets this if the copy converges without throttling.
        calm: false,
        pause_ms: None,
        failure: None,
    };
    txn.merge(migration::put_migration(state, &vm_key, project, &migration)?);

    let reference = vm.reference();
    let text =
        format!("migration of {} to node \"{}\" was requested", display_ref(&reference), to.name());
    request.record_event(&mut txn, "vm.migrate", &reference, text)?;
    Ok(Admitted::task(txn, task))
}

/// Restricts the mode to pre-copy for a VM that a post-copy cannot move.
///
/// A post-copy needs the same page size on both nodes, and stalls the guest for every huge page.
/// It also reads the disks on the target before that node can learn how far SAN volumes have grown.
fn possible_mode(
    state: &StateSnapshot,
    vm: &Object<Vm>,
    mode: MigrationMode,
    uses_huge_pages: bool,
) -> Result<MigrationMode> {
    let obstacle = if uses_huge_pages {
        "uses huge pages"
    } else if crate::storage::san::volume_of_vm(state, vm)?.is_some() {
        "has a disk in a SAN pool"
    } else {
        return Ok(mode);
    };

    if mode == MigrationMode::PostCopy {
        return Err(refused(vm, &format!("{obstacle}, which a post-copy cannot move")).at("mode"));
    }
    Ok(MigrationMode::PreCopy)
}

/// The part of the method that depends on the two nodes. The rest depends on their measurements.
fn initial_method(
    state: &StateSnapshot,
    from: &Name,
    to: &Object<Node>,
) -> Result<MigrationMethod> {
    let from = object::get::<Node>(state, None, from.as_str())?;
    let cpus = from.iter().chain([to]).filter_map(|node| Some(node.status.report.as_ref()?.cpus));
    let channels = migration::channels(cpus.min().unwrap_or(0));
    Ok(MigrationMethod { channels, ..MigrationMethod::default() })
}

/// Moves a stopped VM without local disks in a single transaction.
fn move_stopped(
    request: &mut Request<'_>,
    project: &ProjectRef,
    vm: &Object<Vm>,
    assignment: &Assignment,
    constraints: &PlacementConstraints,
) -> Result<Admitted> {
    let state = request.state;
    let epoch = vm.status.placement.as_ref().map_or(0, |placement| placement.epoch) + 1;
    let (mut txn, migrated) = reassign(state, project, vm, assignment, constraints, request.now)?;

    let new = put_spec(&mut txn, state, vm, vm.clone(), None)?;
    let task = task::start(request, &mut txn, Action::Migrate, &new, epoch)?;
    task::note_migration(&mut txn, state, project, task, &migrated)?;
    Ok(Admitted::task(txn, task))
}

/// Places a VM that has no guest on the best other node, if one fits and no data has to be copied.
/// The inner `Err` says why it cannot be placed.
pub(super) fn place_on_other_node(
    state: &StateSnapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
    now: Time,
) -> Result<Result<Txn, String>> {
    let from = node(vm).ok_or_else(|| refused(vm, "has no node"))?;
    let can_move = vm
        .spec
        .driver
        .require(Capability::Migration)
        .and_then(|()| check_can_move_offline(state, vm))
        .and_then(|()| conflict::admit_vm(state, Operation::MigrateOffline, vm));
    let no_conflict = match can_move {
        Ok(txn) => txn,
        Err(error) => return Ok(Err(error.message)),
    };

    // Unlike those of a migration, these constraints allow only nodes that can use the volumes
    // where they are.
    let mut constraints = scheduler::placement_constraints(state, project, vm)?;
    let live = false;
    let defaults = MigrateRequest::default();
    constraints.excluded_nodes.extend(ineligible_nodes(state, vm, from, live, &defaults)?);
    let any_node = None;
    let assignment = match scheduler::choose(state, vm, &constraints, any_node) {
        Ok(assignment) => assignment,
        Err(no_fit) => return Ok(Err(no_fit.message)),
    };

    // This move has no task that the migration report could be stored with.
    let (mut txn, _report) = reassign(state, project, vm, &assignment, &constraints, now)?;
    txn.merge(no_conflict);
    Ok(Ok(txn))
}

/// Gives a VM that has no guest another node, and has the previous one clean up.
fn reassign(
    state: &StateSnapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
    assignment: &Assignment,
    constraints: &PlacementConstraints,
    now: Time,
) -> Result<(Txn, MigrationReport)> {
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    let from = node(vm).cloned().ok_or_else(|| refused(vm, "has no node"))?;
    let mut txn = scheduler::place(state, &vm_key, project, vm, assignment, constraints, now)?;
    // The migration's event replaces the scheduler's.
    txn.appends.clear();

    // The guest may be about to restart.
    require_unchanged_record(&mut txn, state, &key::section(&vm_key, "runtime"));
    migration::request_cleanup(&mut txn, state, &vm_key, &from, Vec::new())?;

    let to = Name::new(assignment.node.name())?;
    let migrated = MigrationReport { from, to, forecast: None, measured: None, method: None };
    migration::note_arrival(&mut txn, vm, &migrated, now)?;
    Ok((txn, migrated))
}

pub(super) fn refused(vm: &Object<Vm>, reason: &str) -> Error {
    Error::conflict(format!("VM \"{}\" {reason}", vm.name()))
}
