//! Node capacity and allocation, kept in store counters whose limits are checked at commit.
//!
//! A [`VmAllocation`] includes the VM's allocation in the node's NUMA [`cells`]. Code that places a
//! VM reserves a share and records it in the placement; the release later uses that record.

use std::collections::BTreeMap;

use novacron_model::cluster::node::Allocation;
use novacron_model::compute::host_device::AssignedDevice;
use novacron_model::compute::vm::{CellShare, Migration, Placement};
use novacron_model::storage::replication::FailoverReservation;
use novacron_model::{Bytes, Code, Error, MilliCpu, Node, Object, Vm};
use novacron_store::{CounterAdd, Snapshot, object};

use crate::index;

pub(crate) mod cells;
pub(crate) mod devices;
pub(crate) mod huge_pages;

use cells::{CELL_CPU, CELL_MEMORY, NumaMisfit, ResourceRequest};

/// An amount of CPU and memory, such as the allocatable capacity of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Capacity {
    pub cpu: MilliCpu,
    pub memory: Bytes,
}

/// The allocatable capacity of a node; `None` until the node has reported.
pub fn allocatable_on(node: &Object<Node>) -> Option<Capacity> {
    let report = node.status.report.as_ref()?;
    let memory = node.spec.available_memory(report).0;
    Some(Capacity {
        cpu: MilliCpu(scaled(u64::from(report.cpus) * 1000, node.spec.cpu_overcommit)),
        memory: Bytes(scaled(memory, node.spec.memory_overcommit)),
    })
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "amounts are far below 2^53 and factors are validated as positive"
)]
fn scaled(amount: u64, factor: f64) -> u64 {
    (amount as f64 * factor) as u64
}

/// The resources allocated to the VMs on a node, read from its counters.
pub fn allocated(state: &Snapshot, node: &str) -> Allocation {
    let read = |resource: &str| u64::try_from(state.counter(&counter(resource, node))).unwrap_or(0);
    Allocation {
        cpu: MilliCpu(read(CPU)),
        memory: Bytes(read(MEMORY)),
        vms: read(VMS),
        huge_pages: Bytes(read(HUGE_PAGES)),
    }
}

/// The resources allocated to one VM on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct VmAllocation {
    pub cpu: MilliCpu,
    pub memory: Bytes,
    pub cells: Vec<CellShare>,
    pub huge_pages: bool,
    pub devices: Vec<AssignedDevice>,
    /// The VM is stopped and has no CPUs or memory.
    pub released: bool,
}

impl VmAllocation {
    pub fn released() -> Self {
        Self { released: true, ..Self::default() }
    }

    pub fn of(placement: &Placement) -> Self {
        let Placement { cpu, memory, cells, huge_pages, devices, released, .. } = placement;
        Self {
            released: *released,
            cpu: *cpu,
            memory: *memory,
            cells: cells.clone(),
            huge_pages: *huge_pages,
            devices: devices.clone(),
        }
    }

    /// The resources reserved on the target of a migration.
    pub fn reserved(migration: &Migration) -> Self {
        let Migration { cpu, memory, cells, huge_pages, devices, .. } = migration;
        Self {
            released: migration.still && *memory == Bytes(0),
            cpu: *cpu,
            memory: *memory,
            cells: cells.clone(),
            huge_pages: *huge_pages,
            devices: devices.clone(),
        }
    }

    fn for_failover(reservation: &FailoverReservation) -> Self {
        Self { cpu: reservation.cpu, memory: reservation.memory, ..Self::default() }
    }

    /// Records the allocation in a placement.
    pub fn write_to(self, placement: &mut Placement) {
        let Self { cpu, memory, cells, huge_pages, devices, released } = self;
        placement.cpu = cpu;
        placement.memory = memory;
        placement.cells = cells;
        placement.huge_pages = huge_pages;
        placement.devices = devices;
        placement.released = released;
    }
}

/// The CPU and memory that a VM is charged on a node.
pub(crate) fn charged_size(node: &Object<Node>, request: &ResourceRequest) -> Capacity {
    let cpu_cost = if request.pinned { pinned_cpu_cost(node).0 } else { 1000 };
    let memory = Bytes(request.memory.0 + qemu_overhead(node, request).0);
    Capacity { cpu: MilliCpu(u64::from(request.cpus) * cpu_cost), memory }
}

/// The memory of QEMU itself, its vCPU threads, and the host's and KVM's page tables for the guest.
pub(crate) fn qemu_overhead(node: &Object<Node>, request: &ResourceRequest) -> Bytes {
    let mut drivers = node.status.report.iter().flat_map(|report| &report.hypervisors);
    let runs_qemu = request.is_qemu && drivers.any(|report| report.driver == "qemu");

    // An allocation on huge pages must equal the pages that the guest takes.
    if !node.spec.counts_overhead() || !runs_qemu || request.huge_pages {
        return Bytes(0);
    }
    Bytes::mib(64 + 8 * u64::from(request.cpus) + request.memory.0 / Bytes::MIB / 256)
}

/// The cost of a pinned CPU: the whole overcommitted capacity of one physical CPU.
fn pinned_cpu_cost(node: &Object<Node>) -> MilliCpu {
    MilliCpu(scaled(1000, node.spec.cpu_overcommit))
}

/// Recomputes the allocation of a VM that stays on its node. `live` means that a running guest uses
/// the current placement.
pub(crate) fn reallocate(
    state: &Snapshot,
    node: &Object<Node>,
    request: &ResourceRequest,
    placement: &Placement,
    live: bool,
) -> Result<VmAllocation, NumaMisfit> {
    let size = charged_size(node, request);
    let mut capacities = cells::free_capacities(state, node);
    // The VM may keep its current allocation, even if the node's capacity has shrunk.
    capacities.iter_mut().for_each(cells::CellCapacity::allow_current);
    cells::release_cells(&mut capacities, &placement.cells);

    // A running guest's memory cannot move to the cell of its devices.
    let devices = placement.devices.clone();
    let cells = match cells::fit_near(&capacities, request, &devices) {
        Some(cells) if !live => cells,
        _ => cells::refit(&capacities, request, &placement.cells, live)?,
    };

    let huge_pages = gets_huge_pages(state, node, request, placement, live);
    let Capacity { cpu, memory } = size;
    Ok(VmAllocation { cpu, memory, cells, huge_pages, devices, released: false })
}

/// Whether a VM that stays on its node gets huge pages. A running guest keeps its page size.
fn gets_huge_pages(
    state: &Snapshot,
    node: &Object<Node>,
    request: &ResourceRequest,
    placement: &Placement,
    live: bool,
) -> bool {
    if live {
        return placement.huge_pages;
    }

    let others = huge_pages::without(allocated(state, node.name()), placement);
    huge_pages::granted(node, &others, request)
}

/// Whether a changed allocation on ordinary pages leaves the node's free huge pages untouched.
pub(crate) fn fits_page_size(
    state: &Snapshot,
    node: &Object<Node>,
    from: &Placement,
    to: &VmAllocation,
) -> bool {
    let needs_more_ordinary_pages = !to.huge_pages && (from.huge_pages || to.memory > from.memory);
    if !needs_more_ordinary_pages {
        return true;
    }

    let others = huge_pages::without(allocated(state, node.name()), from);
    let used = others.memory.0.saturating_sub(from.memory.0) + to.memory.0;
    allocatable_on(node)
        .is_some_and(|total| used + huge_pages::unused(node, &others).0 <= total.memory.0)
}

/// Returns a corrected allocation for a placed VM, with the counter updates. A correction is needed
/// if the VM now needs less, if the node's settings have changed what it is charged, if the node
/// has since reported NUMA cells, or if the VM gains or loses huge pages. `live` means that a guest
/// is running on the current allocation. The caller has checked that such a guest already has the
/// size in `request`, so shrinking frees nothing that it uses.
///
/// Returns `None`, and the VM keeps what it has, if nothing changes, if the VM is stopped and has
/// released its allocation, or if the new allocation does not fit.
pub(crate) fn corrected_allocation(
    state: &Snapshot,
    node: &Object<Node>,
    request: &ResourceRequest,
    placement: &Placement,
    live: bool,
) -> Option<(VmAllocation, Vec<CounterAdd>)> {
    let size = charged_size(node, request);
    let shrinks = size.cpu < placement.cpu || size.memory < placement.memory;

    // Admission has charged for any growth of the spec. Only two charges can rise afterwards: a
    // pinned CPU's, with the node's overcommit ratio, and QEMU's memory, if the node counts it.
    let costs_more = (request.pinned && size.cpu > placement.cpu)
        || (node.spec.counts_overhead() && size.memory > placement.memory);

    let has_cells = node.status.report.as_ref().is_some_and(|report| report.cells.len() > 1);
    let lacks_cell_shares = has_cells && placement.cells.is_empty();
    let changes_page_size =
        gets_huge_pages(state, node, request, placement, live) != placement.huge_pages;
    let is_outdated = shrinks || costs_more || lacks_cell_shares || changes_page_size;
    if placement.released || !is_outdated {
        return None;
    }

    let allocation = reallocate(state, node, request, placement, live).ok()?;
    if !fits_page_size(state, node, placement, &allocation) {
        return None;
    }

    // A correction that exceeds a limit would fail at every commit.
    let counter_updates = resize(node, placement, &allocation);
    let exceeds_limit =
        |add: &CounterAdd| add.max.is_some_and(|max| state.counter(&add.name) + add.delta > max);
    if counter_updates.is_empty() || counter_updates.iter().any(exceeds_limit) {
        return None;
    }
    Some((allocation, counter_updates))
}

/// Allocates a VM's share. The commit fails if it exceeds the capacity of the node or a cell.
pub(crate) fn allocate(node: &Object<Node>, share: &VmAllocation) -> Vec<CounterAdd> {
    let mut adds = counter_changes(node, &VmAllocation::default(), share);
    adds.push(CounterAdd { name: counter(VMS, node.name()), delta: 1, min: None, max: None });
    adds
}

/// Changes the allocation of a placed VM.
pub(crate) fn resize(node: &Object<Node>, from: &Placement, to: &VmAllocation) -> Vec<CounterAdd> {
    counter_changes(node, &VmAllocation::of(from), to)
}

/// Releases a VM's allocation.
pub(crate) fn release(placement: &Placement) -> Vec<CounterAdd> {
    let Some(node) = &placement.node else { return Vec::new() };

    let mut allocated = amounts(node.as_str(), &VmAllocation::of(placement));
    allocated.insert(counter(VMS, node.as_str()), 1);
    let negate =
        |(name, amount): (String, i64)| CounterAdd { name, delta: -amount, min: None, max: None };
    allocated.into_iter().map(negate).filter(|add| add.delta != 0).collect()
}

/// Reserves CPUs and memory for a failover. The commit fails if it exceeds the node's capacity.
pub(crate) fn allocate_for_failover(
    node: &Object<Node>,
    reservation: &FailoverReservation,
) -> Vec<CounterAdd> {
    counter_changes(node, &VmAllocation::default(), &VmAllocation::for_failover(reservation))
}

pub(crate) fn release_for_failover(reservation: &FailoverReservation) -> Vec<CounterAdd> {
    let reserved = amounts(reservation.node.as_str(), &VmAllocation::for_failover(reservation));
    let negate =
        |(name, amount): (String, i64)| CounterAdd { name, delta: -amount, min: None, max: None };
    reserved.into_iter().map(negate).collect()
}

/// The counter updates that turn one allocation on a node into another.
fn counter_changes(node: &Object<Node>, from: &VmAllocation, to: &VmAllocation) -> Vec<CounterAdd> {
    let mut deltas = amounts(node.name(), to);
    for (name, amount) in amounts(node.name(), from) {
        *deltas.entry(name).or_default() -= amount;
    }

    let limits = limits(node);
    let mut adds = Vec::new();
    for (name, delta) in deltas {
        if delta == 0 {
            continue;
        }

        let is_exclusive = name.starts_with(PINNED) || name.starts_with(devices::DEVICE);
        let limit = if is_exclusive { Some(1) } else { limits.get(&name).copied() };
        // A decrease must succeed even on a node that stays over its capacity.
        let max = if delta > 0 { limit } else { None };
        adds.push(CounterAdd { name, delta, min: None, max });
    }
    adds
}

/// The amounts of an allocation, by counter name.
fn amounts(node: &str, share: &VmAllocation) -> BTreeMap<String, i64> {
    let mut amounts = BTreeMap::from([
        (counter(CPU, node), signed(share.cpu.0)),
        (counter(MEMORY, node), signed(share.memory.0)),
    ]);
    if share.huge_pages {
        amounts.insert(counter(HUGE_PAGES, node), signed(share.memory.0));
    }

    let addresses = share.devices.iter().flat_map(AssignedDevice::addresses);
    amounts.extend(addresses.map(|address| (devices::counter(node, address), 1)));

    for cell in &share.cells {
        amounts.insert(cell_counter(CELL_CPU, node, cell.cell), signed(cell.cpu.0));
        amounts.insert(cell_counter(CELL_MEMORY, node, cell.cell), signed(cell.memory.0));
        amounts.extend(cell.pinned.iter().map(|cpu| (cell_counter(PINNED, node, cpu), 1)));
    }
    amounts
}

/// The limits of a node's counters, except those for pinned CPUs and host devices.
fn limits(node: &Object<Node>) -> BTreeMap<String, i64> {
    let Some(total) = allocatable_on(node) else { return BTreeMap::new() };
    let Some(report) = &node.status.report else { return BTreeMap::new() };

    let name = node.name();
    let mut limits = BTreeMap::from([
        (counter(CPU, name), signed(total.cpu.0)),
        (counter(MEMORY, name), signed(total.memory.0)),
        (counter(HUGE_PAGES, name), signed(report.huge_pages.0)),
    ]);

    for (cell, total) in report.cells.iter().zip(cells::split_capacity(total, report)) {
        limits.insert(cell_counter(CELL_CPU, name, cell.cell), signed(total.cpu.0));
        limits.insert(cell_counter(CELL_MEMORY, name, cell.cell), signed(total.memory.0));
    }
    limits
}

/// The error for a VM that does not fit in the NUMA cells of its node.
pub(crate) fn numa_misfit_error(node: &str, misfit: NumaMisfit) -> Error {
    let message = format!("the VM does not fit on node \"{node}\": {misfit}");
    Error::new(Code::Exhausted, message).at(misfit.field())
}

/// The error for a capacity counter that reached its limit.
pub(crate) fn exhausted(name: &str) -> Error {
    // The name is `resource/node`, followed by `/part` for a cell, a CPU or a device.
    let mut parts = name.split('/');
    let resource = parts.next().unwrap_or_default();
    let node = parts.next().unwrap_or_default();
    let part = parts.next().unwrap_or_default();

    let message = match resource {
        CELL_CPU => format!("NUMA cell {part} of node \"{node}\" has too little free CPU"),
        CELL_MEMORY => format!("NUMA cell {part} of node \"{node}\" has too little free memory"),
        PINNED => format!("CPU {part} of node \"{node}\" is already pinned to another VM"),
        devices::DEVICE => format!("device {part} of node \"{node}\" is reserved for another VM"),
        CPU => format!("node \"{node}\" does not have enough free CPU"),
        HUGE_PAGES => format!("node \"{node}\" does not have enough free huge pages"),
        other => format!("node \"{node}\" does not have enough free {other}"),
    };
    Error::new(Code::Exhausted, message).hint("delete VMs on that node, or request less")
}

/// Returns the counters of a node that differ from the sum of its VMs' allocations, as (counter
/// name, counter value, sum).
pub fn recount(state: &Snapshot, node: &str) -> Vec<(String, i64, i64)> {
    // Every counter starts with a sum of zero, so that one that no VM accounts for is found too.
    let mut sums =
        BTreeMap::from([CPU, MEMORY, HUGE_PAGES, VMS].map(|resource| (counter(resource, node), 0)));
    for resource in [CELL_CPU, CELL_MEMORY, PINNED, devices::DEVICE] {
        let prefix = format!("{}/", counter(resource, node));
        sums.extend(state.counters(&prefix).map(|(name, _)| (name.to_owned(), 0)));
    }

    let placed = object::indexed::<Vm>(state, index::NODE, node);
    for share in placed.iter().filter_map(|vm| allocation_on(vm, node)) {
        *sums.entry(counter(VMS, node)).or_default() += 1;
        for (name, amount) in amounts(node, &share) {
            *sums.entry(name).or_default() += amount;
        }
    }

    // VMs on other nodes reserve CPUs and memory here for a failover, but do not count as VMs.
    let standing_by = object::indexed::<Vm>(state, index::FAILOVER, node);
    for reservation in standing_by.iter().flat_map(|vm| &vm.status.failover_reservation) {
        for (name, amount) in amounts(node, &VmAllocation::for_failover(reservation)) {
            *sums.entry(name).or_default() += amount;
        }
    }

    let mut mismatches = Vec::new();
    for (name, sum) in sums {
        let counted = state.counter(&name);
        if counted != sum {
            mismatches.push((name, counted, sum));
        }
    }
    mismatches
}

/// A VM's allocation on a node, either by placement or as the target of a migration.
fn allocation_on(vm: &Object<Vm>, node: &str) -> Option<VmAllocation> {
    if let Some(placement) = &vm.status.placement
        && placement.node.as_ref().is_some_and(|name| name.as_str() == node)
    {
        return Some(VmAllocation::of(placement));
    }

    let incoming = vm.status.migration.as_ref().filter(|migration| migration.to.as_str() == node);
    incoming.map(VmAllocation::reserved)
}

const CPU: &str = "cpu";
const MEMORY: &str = "memory";
const VMS: &str = "vms";
const HUGE_PAGES: &str = "huge_pages";
/// Counter per physical CPU: 1 if the CPU is pinned to a VM.
const PINNED: &str = "pinned";

fn counter(resource: &str, node: &str) -> String {
    format!("{resource}/{node}")
}

/// The name of a per-cell or per-CPU counter.
fn cell_counter(resource: &str, node: &str, number: u32) -> String {
    format!("{resource}/{node}/{number}")
}

fn signed(amount: u64) -> i64 {
    i64::try_from(amount).unwrap_or(i64::MAX)
}
