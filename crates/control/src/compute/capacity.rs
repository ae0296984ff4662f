//! Node capacity and allocation, kept in store counters whose limits are checked at commit.
//!
//! A VM keeps its allocation from placement until deletion, even while stopped, so a stopped VM can
//! always be started again. Its [`VmAllocation`] includes its allocation in the node's NUMA [`cells`].
//! Code that places a VM reserves a share and records it in the placement; the release later uses
//! that record.

use std::collections::BTreeMap;

use novacron_model::cluster::node::Allocation;
use novacron_model::compute::vm::{CellShare, Migration, Placement};
use novacron_model::{Bytes, Code, Error, MilliCpu, Node, Object, Vm};
use novacron_store::{CounterAdd, Snapshot, object};

use crate::index;

pub(crate) mod cells;

use cells::{CELL_CPU, CELL_MEMORY, NumaMisfit, ResourceRequest};

/// An amount of CPU and memory, such as the allocatable capacity of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Capacity {
    pub cpu: MilliCpu,
    pub memory: Bytes,
}

/// The allocatable capacity of a node; `None` until the node has reported.
pub fn of(node: &Object<Node>) -> Option<Capacity> {
    let report = node.status.report.as_ref()?;
    let memory = report.memory.0.saturating_sub(node.spec.memory_reserved.0);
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
pub fn allocated(at: &Snapshot, node: &str) -> Allocation {
    let read = |what: &str| u64::try_from(at.counter(&counter(what, node))).unwrap_or(0);
    Allocation { cpu: MilliCpu(read(CPU)), memory: Bytes(read(MEMORY)), vms: read(VMS) }
}

/// The resources allocated to one VM on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct VmAllocation {
    pub cpu: MilliCpu,
    pub memory: Bytes,
    pub cells: Vec<CellShare>,
}

impl VmAllocation {
    pub fn of(placement: &Placement) -> Self {
        let Placement { cpu, memory, cells, .. } = placement;
        Self { cpu: *cpu, memory: *memory, cells: cells.clone() }
    }

    /// The resources reserved on the target of a migration.
    pub fn reserved(migration: &Migration) -> Self {
        let Migration { cpu, memory, cells, .. } = migration;
        Self { cpu: *cpu, memory: *memory, cells: cells.clone() }
    }

    /// Records the allocation in a placement.
    pub fn write(self, placement: &mut Placement) {
        Self { cpu: placement.cpu, memory: placement.memory, cells: placement.cells } = self;
    }
}

/// The CPU and memory that a VM is charged on a node.
pub(crate) fn size(node: &Object<Node>, ask: &ResourceRequest) -> Capacity {
    let each = if ask.pinned { price(node).0 } else { 1000 };
    Capacity { cpu: MilliCpu(u64::from(ask.cpus) * each), memory: ask.memory }
}

/// The cost of a pinned CPU: the whole overcommitted capacity of one physical CPU.
fn price(node: &Object<Node>) -> MilliCpu {
    MilliCpu(scaled(1000, node.spec.cpu_overcommit))
}

/// Recomputes the allocation of a VM that stays on its node. `live` means that a running guest uses
/// the current placement.
pub(crate) fn reallocate(
    at: &Snapshot,
    node: &Object<Node>,
    ask: &ResourceRequest,
    placement: &Placement,
    live: bool,
) -> Result<VmAllocation, NumaMisfit> {
    let size = size(node, ask);
    let mut rooms = cells::free_capacities(at, node);
    // The VM may keep its current allocation, even if the node's capacity has shrunk.
    rooms.iter_mut().for_each(cells::CellCapacity::allow_current);
    cells::release_cells(&mut rooms, &placement.cells);
    let cells = cells::refit(&rooms, ask, &placement.cells, live)?;
    Ok(VmAllocation { cpu: size.cpu, memory: size.memory, cells })
}

/// Returns a corrected allocation for a placed VM, with the counter updates. A correction is needed
/// if the VM now needs less, if the node's overcommit has changed the cost of its pinned CPUs, or
/// if the node has since reported NUMA cells. Returns `None` if nothing changes or the new
/// allocation does not fit.
pub(crate) fn settle(
    at: &Snapshot,
    node: &Object<Node>,
    ask: &ResourceRequest,
    placement: &Placement,
    live: bool,
) -> Option<(VmAllocation, Vec<CounterAdd>)> {
    let size = size(node, ask);
    let less = size.cpu < placement.cpu || size.memory < placement.memory;
    let dearer = ask.pinned && size.cpu > placement.cpu;
    let has_cells = node.status.report.as_ref().is_some_and(|report| report.cells.len() > 1);
    let uncounted = has_cells && placement.cells.is_empty();
    if !(less || dearer || uncounted) {
        return None;
    }
    let share = reallocate(at, node, ask, placement, live).ok()?;
    let adds = resize(node, placement, &share);
    let is_over =
        |add: &CounterAdd| add.max.is_some_and(|max| at.counter(&add.name) + add.delta > max);
    (!adds.is_empty() && !adds.iter().any(is_over)).then_some((share, adds))
}

/// Allocates a VM's share. The commit fails if it exceeds the capacity of the node or a cell.
pub(crate) fn allocate(node: &Object<Node>, share: &VmAllocation) -> Vec<CounterAdd> {
    let mut adds = change(node, &VmAllocation::default(), share);
    adds.push(CounterAdd { name: counter(VMS, node.name()), delta: 1, min: None, max: None });
    adds
}

/// Changes the allocation of a placed VM.
pub(crate) fn resize(node: &Object<Node>, from: &Placement, to: &VmAllocation) -> Vec<CounterAdd> {
    change(node, &VmAllocation::of(from), to)
}

/// Releases a VM's allocation.
pub(crate) fn release(placement: &Placement) -> Vec<CounterAdd> {
    let Some(node) = &placement.node else { return Vec::new() };
    let mut held = amounts(node.as_str(), &VmAllocation::of(placement));
    held.insert(counter(VMS, node.as_str()), 1);
    let back =
        |(name, amount): (String, i64)| CounterAdd { name, delta: -amount, min: None, max: None };
    held.into_iter().map(back).filter(|add| add.delta != 0).collect()
}

fn change(node: &Object<Node>, from: &VmAllocation, to: &VmAllocation) -> Vec<CounterAdd> {
    let (had, limits) = (amounts(node.name(), from), limits(node));
    let mut adds = amounts(node.name(), to);
    for (name, amount) in had {
        *adds.entry(name).or_default() -= amount;
    }
    let add = |(name, delta): (String, i64)| {
        let one = name.starts_with(PINNED).then_some(1);
        let max = limits.get(&name).copied().or(one).filter(|_| delta > 0);
        CounterAdd { name, delta, min: None, max }
    };
    adds.into_iter().map(add).filter(|add| add.delta != 0).collect()
}

/// The amounts of an allocation, by counter name.
fn amounts(node: &str, share: &VmAllocation) -> BTreeMap<String, i64> {
    let mut amounts = BTreeMap::from([
        (counter(CPU, node), signed(share.cpu.0)),
        (counter(MEMORY, node), signed(share.memory.0)),
    ]);
    for cell in &share.cells {
        amounts.insert(cell_counter(CELL_CPU, node, cell.cell), signed(cell.cpu.0));
        amounts.insert(cell_counter(CELL_MEMORY, node, cell.cell), signed(cell.memory.0));
        amounts.extend(cell.pinned.iter().map(|cpu| (cell_counter(PINNED, node, cpu), 1)));
    }
    amounts
}

/// The limits of a node's counters, except those for pinned CPUs.
fn limits(node: &Object<Node>) -> BTreeMap<String, i64> {
    let (Some(all), Some(report)) = (of(node), &node.status.report) else { return BTreeMap::new() };
    let name = node.name();
    let mut limits = BTreeMap::from([
        (counter(CPU, name), signed(all.cpu.0)),
        (counter(MEMORY, name), signed(all.memory.0)),
    ]);
    for (cell, all) in report.cells.iter().zip(cells::capacities(all, report)) {
        limits.insert(cell_counter(CELL_CPU, name, cell.cell), signed(all.cpu.0));
        limits.insert(cell_counter(CELL_MEMORY, name, cell.cell), signed(all.memory.0));
    }
    limits
}

/// The error for a VM that does not fit in the NUMA cells of its node.
pub(crate) fn unfit(node: &str, lack: NumaMisfit) -> Error {
    let message = format!("the VM does not fit on node \"{node}\": {lack}");
    Error::new(Code::Exhausted, message).at(lack.field())
}

/// The error for a capacity counter that reached its limit.
pub(crate) fn exhausted(name: &str) -> Error {
    let mut parts = name.split('/');
    let mut next = || parts.next().unwrap_or_default();
    let (what, node, part) = (next(), next(), next());
    let message = match what {
        CELL_CPU => format!("NUMA cell {part} of node \"{node}\" has too little free CPU"),
        CELL_MEMORY => format!("NUMA cell {part} of node \"{node}\" has too little free memory"),
        PINNED => format!("CPU {part} of node \"{node}\" is already pinned to another VM"),
        CPU => format!("node \"{node}\" does not have enough free CPU"),
        other => format!("node \"{node}\" does not have enough free {other}"),
    };
    Error::new(Code::Exhausted, message).hint("delete VMs on that node, or request less")
}

/// Returns the counters of a node that differ from the sum of its VMs' allocations, as (counter
/// name, counter value, sum).
pub fn recount(at: &Snapshot, node: &str) -> Vec<(String, i64, i64)> {
    let placed = object::indexed::<Vm>(at, index::NODE, node);
    let mut sums = BTreeMap::from([CPU, MEMORY, VMS].map(|what| (counter(what, node), 0)));
    for what in [CELL_CPU, CELL_MEMORY, PINNED] {
        let prefix = format!("{}/", counter(what, node));
        sums.extend(at.counters(&prefix).map(|(name, _)| (name.to_owned(), 0)));
    }
    for share in placed.iter().filter_map(|vm| share(vm, node)) {
        *sums.entry(counter(VMS, node)).or_default() += 1;
        for (name, amount) in amounts(node, &share) {
            *sums.entry(name).or_default() += amount;
        }
    }
    let compared = sums.into_iter().map(|(name, sum)| {
        let counted = at.counter(&name);
        (name, counted, sum)
    });
    compared.filter(|(_, counted, sum)| counted != sum).collect()
}

/// A VM's allocation on a node, either by placement or as the target of a migration.
fn share(vm: &Object<Vm>, node: &str) -> Option<VmAllocation> {
    let (placement, migration) = (vm.status.placement.as_ref(), vm.status.migration.as_ref());
    let here =
        placement.filter(|placement| placement.node.as_ref().is_some_and(|it| it.as_str() == node));
    let coming = migration.filter(|migration| migration.to.as_str() == node);
    here.map(VmAllocation::of).or(coming.map(VmAllocation::reserved))
}

const CPU: &str = "cpu";
const MEMORY: &str = "memory";
const VMS: &str = "vms";
/// Counter per physical CPU: 1 if the CPU is pinned to a VM.
const PINNED: &str = "pinned";

fn counter(what: &str, node: &str) -> String {
    format!("{what}/{node}")
}

/// The name of a per-cell or per-CPU counter.
fn cell_counter(what: &str, node: &str, number: u32) -> String {
    format!("{what}/{node}/{number}")
}

fn signed(amount: u64) -> i64 {
    i64::try_from(amount).unwrap_or(i64::MAX)
}
