//! NUMA cell accounting: the capacity and allocation of each cell, and the choice of cells for a
//! VM.
//!
//! Cells have counters like nodes, so concurrent decisions cannot oversubscribe one. Each pinned
//! physical CPU has a counter limited to one. On a node with a single cell, only VMs with pinned
//! CPUs have cell allocations.

use std::cmp::Reverse;
use std::fmt;

use novacron_model::cluster::node::{Cell, CellUse, NodeReport};
use novacron_model::compute::vm::{CellShare, NumaPolicy, VmSpec};
use novacron_model::{Bytes, CpuSet, MilliCpu, Node, Object};
use novacron_store::Snapshot;

use super::{Capacity, PINNED, cell_counter, counter};

pub(super) const CELL_CPU: &str = "cell_cpu";
pub(super) const CELL_MEMORY: &str = "cell_memory";

/// The capacity and allocation of one NUMA cell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CellCapacity {
    pub cell: u32,
    /// Allocatable capacity.
    pub all: Capacity,
    /// Allocated capacity.
    pub held: Capacity,
    cpus: CpuSet,
    pinned: CpuSet,
    /// The cost of one pinned CPU.
    price: MilliCpu,
}

/// Why a VM does not fit in a node's cells. Contains no free amounts, which would change with every
/// placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NumaMisfit {
    /// (number of cells, memory needed in each)
    Memory(usize, Bytes),
    Cpus(usize, u32),
    /// The number of CPUs needed for exclusive use.
    Pinned(u32),
}

impl NumaMisfit {
    /// The field of the VM spec that requests too much.
    pub fn field(self) -> &'static str {
        match self {
            Self::Memory(..) => "spec.memory",
            Self::Cpus(..) => "spec.cpus",
            Self::Pinned(_) => "spec.pinned",
        }
    }
}

impl fmt::Display for NumaMisfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory(1, each) => write!(f, "no NUMA cell has {each} left"),
            Self::Memory(parts, each) => write!(f, "no {parts} NUMA cells have {each} left each"),
            Self::Cpus(1, each) => write!(f, "no NUMA cell has {each} CPUs left"),
            Self::Cpus(parts, each) => {
                write!(f, "no {parts} NUMA cells have {each} CPUs left each")
            }
            Self::Pinned(cpus) => write!(f, "it has fewer than {cpus} CPUs available for pinning"),
        }
    }
}

/// The resource request of a VM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ResourceRequest {
    pub cpus: u32,
    pub memory: Bytes,
    pub numa: NumaPolicy,
    pub pinned: bool,
}

impl ResourceRequest {
    pub fn of(spec: &VmSpec) -> Self {
        let VmSpec { cpus, memory, numa, pinned, .. } = *spec;
        Self { cpus, memory, numa, pinned }
    }

    /// Splits the request into even parts of whole MiB, larger parts first.
    fn split(&self, parts: usize) -> impl Iterator<Item = (u32, Bytes)> + use<> {
        let parts = u64::try_from(parts).unwrap_or(1).max(1);
        let part = move |all: u64, n: u64| all / parts + u64::from(n < all % parts);
        let (cpus, memory) = (u64::from(self.cpus), self.memory.0 / Bytes::MIB);
        (0..parts).map(move |n| {
            (u32::try_from(part(cpus, n)).unwrap_or(u32::MAX), Bytes::mib(part(memory, n)))
        })
    }
}

/// The cells of a node that have CPUs; empty if the node has reported none.
pub(crate) fn free_capacities(at: &Snapshot, node: &Object<Node>) -> Vec<CellCapacity> {
    let (Some(all), Some(report)) = (super::of(node), &node.status.report) else {
        return Vec::new();
    };
    let price = super::price(node);
    let room = |(cell, all): (&Cell, Capacity)| CellCapacity {
        cell: cell.cell,
        all,
        held: Capacity::default(),
        cpus: cell.cpus.clone(),
        pinned: CpuSet::new(),
        price,
    };
    let cells = report.cells.iter().zip(capacities(all, report));
    let mut rooms = cells.filter(|(cell, _)| !cell.cpus.is_empty()).map(room).collect::<Vec<_>>();
    read(at, node.name(), &mut rooms);
    rooms
}

/// Reads the allocation of a node's cells. Returns whether it has changed.
pub(crate) fn read(at: &Snapshot, node: &str, rooms: &mut [CellCapacity]) -> bool {
    let prefix = format!("{}/", counter(PINNED, node));
    let pinned =
        at.counters(&prefix).filter_map(|(name, _)| name[prefix.len()..].parse::<u32>().ok());
    let pinned: CpuSet = pinned.collect();
    let count = |what: &str, cell: u32| {
        u64::try_from(at.counter(&cell_counter(what, node, cell))).unwrap_or(0)
    };
    // With a single cell, only VMs with pinned CPUs have cell allocations.
    let counted = rooms.len() > 1 || !pinned.is_empty();
    let mut changed = false;
    for room in rooms {
        let held = if counted {
            let (cpu, memory) = (count(CELL_CPU, room.cell), count(CELL_MEMORY, room.cell));
            Capacity { cpu: MilliCpu(cpu), memory: Bytes(memory) }
        } else {
            Capacity::default()
        };
        let own = if pinned.is_empty() { CpuSet::new() } else { room.cpus.and(&pinned) };
        changed |= (room.held, &room.pinned) != (held, &own);
        (room.held, room.pinned) = (held, own);
    }
    changed
}

/// Divides a node's capacity among its cells in proportion to their size, without rounding loss.
pub(super) fn capacities(all: Capacity, report: &NodeReport) -> Vec<Capacity> {
    let divide = |all: u64, of: &dyn Fn(&Cell) -> u64| {
        let whole = report.cells.iter().map(of).sum::<u64>().max(1);
        let up_to = |part: u64| {
            let part = u128::from(all) * u128::from(part) / u128::from(whole);
            u64::try_from(part).unwrap_or(u64::MAX)
        };
        let mut before = 0;
        let ends = report.cells.iter().map(|cell| {
            let from = up_to(before);
            before += of(cell);
            up_to(before) - from
        });
        ends.collect::<Vec<_>>()
    };
    let cpu = divide(all.cpu.0, &|cell| u64::from(cell.cpus.count()));
    let memory = divide(all.memory.0, &|cell| cell.memory.0);
    let both = cpu.into_iter().zip(memory);
    both.map(|(cpu, memory)| Capacity { cpu: MilliCpu(cpu), memory: Bytes(memory) }).collect()
}

/// The CPUs that can be pinned: all except CPU 0, which is left to the host.
pub(crate) fn pinnable(cpus: &CpuSet) -> CpuSet {
    cpus.without(&CpuSet::one(0))
}

/// The usage of a node's cells; empty if it has a single cell and no pinned CPUs.
pub(crate) fn used(at: &Snapshot, node: &Object<Node>) -> Vec<CellUse> {
    let rooms = free_capacities(at, node);
    if rooms.len() < 2 && rooms.iter().all(|room| room.pinned.is_empty()) {
        return Vec::new();
    }
    let used = |room: CellCapacity| CellUse {
        cell: room.cell,
        cpu: room.held.cpu,
        cpu_max: room.all.cpu,
        memory: room.held.memory,
        memory_max: room.all.memory,
        pinned: room.pinned,
    };
    rooms.into_iter().map(used).collect()
}

/// Subtracts a VM's allocation from the cells.
pub(crate) fn release_cells(rooms: &mut [CellCapacity], shares: &[CellShare]) {
    for share in shares {
        let Some(room) = rooms.iter_mut().find(|room| room.cell == share.cell) else { continue };
        room.held.cpu.0 = room.held.cpu.0.saturating_sub(share.cpu.0);
        room.held.memory.0 = room.held.memory.0.saturating_sub(share.memory.0);
        room.pinned = room.pinned.without(&share.pinned);
    }
}

/// Adds a VM's allocation to the cells.
pub(crate) fn take(rooms: &mut [CellCapacity], shares: &[CellShare]) {
    for share in shares {
        let Some(room) = rooms.iter_mut().find(|room| room.cell == share.cell) else { continue };
        room.held.cpu.0 += share.cpu.0;
        room.held.memory.0 += share.memory.0;
        room.pinned = room.pinned.or(&share.pinned);
    }
}

/// Chooses a VM's allocation in each cell.
pub(crate) fn fit(
    rooms: &[CellCapacity],
    ask: &ResourceRequest,
) -> Result<Vec<CellShare>, NumaMisfit> {
    if rooms.len() < 2 && !ask.pinned {
        return Ok(Vec::new());
    }
    if rooms.is_empty() {
        return Err(NumaMisfit::Pinned(ask.cpus));
    }
    match ask.numa {
        NumaPolicy::Strict => evenly(rooms, ask, least(rooms, ask)),
        NumaPolicy::Interleave => evenly(rooms, ask, rooms.len()),
        NumaPolicy::Preferred => {
            let mut parts = 1..=rooms.len();
            let even = parts.find_map(|parts| evenly(rooms, ask, parts).ok());
            even.map_or_else(|| scattered(&most_free(rooms), ask), Ok)
        }
    }
}

/// Chooses cells for a VM that already has an allocation. A running guest's memory cannot move to
/// other cells, but added resources may be placed there.
pub(crate) fn refit(
    rooms: &[CellCapacity],
    ask: &ResourceRequest,
    had: &[CellShare],
    live: bool,
) -> Result<Vec<CellShare>, NumaMisfit> {
    if !live || had.is_empty() {
        return fit(rooms, ask);
    }
    let (own, others): (Vec<&CellCapacity>, Vec<&CellCapacity>) =
        most_free(rooms).into_iter().partition(|room| had.iter().any(|it| it.cell == room.cell));
    let same: Vec<CellCapacity> = own.iter().copied().cloned().collect();
    let stays = evenly(&same, ask, had.len());
    if stays.is_ok() || ask.numa != NumaPolicy::Preferred {
        return stays;
    }
    scattered(&[own, others].concat(), ask)
}

/// The minimum number of cells that the VM would need if all were empty.
fn least(rooms: &[CellCapacity], ask: &ResourceRequest) -> usize {
    let holds = |parts: usize| {
        let Some((cpus, memory)) = ask.split(parts).next() else { return false };
        let able = |room: &&CellCapacity| {
            let cpus = cpus <= room.most(ask) && room.each(ask) * u64::from(cpus) <= room.all.cpu.0;
            cpus && memory <= room.all.memory
        };
        rooms.iter().filter(able).count() >= parts
    };
    (1..rooms.len()).find(|parts| holds(*parts)).unwrap_or(rooms.len())
}

/// Splits the VM evenly over `parts` different cells, preferring the cells with the most free
/// capacity.
fn evenly(
    rooms: &[CellCapacity],
    ask: &ResourceRequest,
    parts: usize,
) -> Result<Vec<CellShare>, NumaMisfit> {
    // Allow more vCPUs than physical CPUs per cell only if the VM already spans all cells.
    let narrow = parts < rooms.len();
    let mut shares: Vec<CellShare> = Vec::with_capacity(parts);
    for (cpus, memory) in ask.split(parts) {
        let others = || rooms.iter().filter(|room| shares.iter().all(|it| it.cell != room.cell));
        let has_cpus = |room: &&CellCapacity| {
            cpus <= room.cpus_left(ask) && (!narrow || cpus <= room.most(ask))
        };
        let fitting = others().filter(|room| has_cpus(room) && memory <= room.memory_left());
        let Some(found) = fitting.min_by_key(|room| room.rank()) else {
            let lacks_memory = others().all(|room| room.memory_left() < memory);
            return Err(match (lacks_memory, ask.pinned) {
                (true, _) => NumaMisfit::Memory(parts, memory),
                (false, true) => NumaMisfit::Pinned(ask.cpus),
                (false, false) => NumaMisfit::Cpus(parts, cpus),
            });
        };
        shares.push(found.share(ask, cpus, memory));
    }
    shares.sort_by_key(|share| share.cell);
    Ok(shares)
}

/// Fills the free capacity of the cells in the given order.
fn scattered(rooms: &[&CellCapacity], ask: &ResourceRequest) -> Result<Vec<CellShare>, NumaMisfit> {
    let (mut cpus, mut memory) = (ask.cpus, ask.memory.0);
    let mut shares = Vec::new();
    for room in rooms {
        let (some_cpus, some) = (cpus.min(room.cpus_left(ask)), memory.min(room.memory_left().0));
        if some_cpus > 0 || some > 0 {
            shares.push(room.share(ask, some_cpus, Bytes(some)));
        }
        (cpus, memory) = (cpus - some_cpus, memory - some);
    }
    match (cpus, memory) {
        (0, 0) => {
            shares.sort_by_key(|share| share.cell);
            Ok(shares)
        }
        (0, _) => Err(NumaMisfit::Memory(rooms.len(), ask.memory)),
        _ if ask.pinned => Err(NumaMisfit::Pinned(ask.cpus)),
        _ => Err(NumaMisfit::Cpus(rooms.len(), ask.cpus)),
    }
}

fn most_free(rooms: &[CellCapacity]) -> Vec<&CellCapacity> {
    let mut rooms: Vec<&CellCapacity> = rooms.iter().collect();
    rooms.sort_by_key(|room| room.rank());
    rooms
}

impl CellCapacity {
    /// Raises the capacity to at least the current allocation.
    pub fn allow_current(&mut self) {
        self.all.cpu = self.all.cpu.max(self.held.cpu);
        self.all.memory = self.all.memory.max(self.held.memory);
    }

    /// Sort key: most free capacity first.
    fn rank(&self) -> impl Ord + use<> {
        let cpu = self.all.cpu.0.saturating_sub(self.held.cpu.0);
        (Reverse(cpu), Reverse(self.memory_left()), self.cell)
    }

    fn memory_left(&self) -> Bytes {
        Bytes(self.all.memory.0.saturating_sub(self.held.memory.0))
    }

    /// The number of vCPUs that still fit in the cell.
    fn cpus_left(&self, ask: &ResourceRequest) -> u32 {
        let left = self.all.cpu.0.saturating_sub(self.held.cpu.0) / self.each(ask);
        let left = u32::try_from(left).unwrap_or(u32::MAX);
        if ask.pinned { left.min(self.free().count()) } else { left }
    }

    /// The cost of one vCPU, in millicores.
    fn each(&self, ask: &ResourceRequest) -> u64 {
        if ask.pinned { self.price.0.max(1) } else { 1000 }
    }

    /// The most vCPUs that one VM can have here with one physical CPU each.
    fn most(&self, ask: &ResourceRequest) -> u32 {
        if ask.pinned { self.pinnable().count() } else { self.cpus.count() }
    }

    fn pinnable(&self) -> CpuSet {
        pinnable(&self.cpus)
    }

    fn free(&self) -> CpuSet {
        self.pinnable().without(&self.pinned)
    }

    fn share(&self, ask: &ResourceRequest, cpus: u32, memory: Bytes) -> CellShare {
        let pinned = if ask.pinned {
            self.free().iter().take(cpus as usize).collect()
        } else {
            CpuSet::new()
        };
        CellShare {
            cell: self.cell,
            cpus,
            cpu: MilliCpu(self.each(ask) * u64::from(cpus)),
            memory,
            pinned,
        }
    }
}
