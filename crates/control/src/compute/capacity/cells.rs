//! NUMA cell accounting: the capacity and allocation of each cell, and the choice of cells for a
//! VM.
//!
//! Cells have counters like nodes, so concurrent decisions cannot oversubscribe one. Each pinned
//! physical CPU has a counter limited to one. On a node with a single cell, only VMs with pinned
//! CPUs have cell allocations.

use std::cmp::Reverse;
use std::fmt;

use novacron_model::cluster::node::{Cell, CellUse, NodeReport};
use novacron_model::compute::host_device::AssignedDevice;
use novacron_model::compute::vm::{CellShare, NumaPolicy, VmSpec};
use novacron_model::text::count;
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
    pub total: Capacity,
    /// Allocated capacity.
    pub allocated: Capacity,
    cpus: CpuSet,
    pinned: CpuSet,
    /// The cost of one pinned CPU.
    pinned_cpu_cost: MilliCpu,
}

/// Why a VM does not fit in a node's cells. Contains no free amounts, which would change with every
/// placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NumaMisfit {
    /// (number of cells, memory needed in each)
    Memory(usize, Bytes),
    Cpus(usize, u32),
    /// The memory needed in all cells together.
    TotalMemory(Bytes),
    /// The number of CPUs needed in all cells together.
    TotalCpus(u32),
    /// The number of CPUs needed for exclusive use.
    Pinned(u32),
}

impl NumaMisfit {
    /// The field of the VM spec that requests too much.
    pub fn field(self) -> &'static str {
        match self {
            Self::Memory(..) | Self::TotalMemory(_) => "spec.memory",
            Self::Cpus(..) | Self::TotalCpus(_) => "spec.cpus",
            Self::Pinned(_) => "spec.pinned",
        }
    }
}

impl fmt::Display for NumaMisfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory(1, per_cell) => write!(f, "no NUMA cell has {per_cell} left"),
            Self::Memory(parts, per_cell) => {
                write!(f, "no {parts} NUMA cells have {per_cell} left each")
            }
            Self::Cpus(1, per_cell) => {
                write!(f, "no NUMA cell has {} left", count(*per_cell, "CPU"))
            }
            Self::Cpus(parts, per_cell) => {
                write!(f, "no {parts} NUMA cells have {} left each", count(*per_cell, "CPU"))
            }
            Self::TotalMemory(total) => {
                write!(f, "its NUMA cells have less than {total} left in total")
            }
            Self::TotalCpus(total) => {
                write!(f, "its NUMA cells have fewer than {} left in total", count(*total, "CPU"))
            }
            Self::Pinned(1) => f.write_str("it has no CPU available for pinning"),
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
    /// Use huge pages if the node has enough.
    pub huge_pages: bool,
    pub is_qemu: bool,
}

impl ResourceRequest {
    pub fn of(spec: &VmSpec) -> Self {
        let VmSpec { cpus, memory, numa, pinned, .. } = *spec;
        let huge_pages = spec.tuning.is_some_and(|tuning| tuning.huge_pages);
        Self { cpus, memory, numa, pinned, huge_pages, is_qemu: spec.driver.is_qemu() }
    }

    /// Splits the request into even parts of whole MiB, larger parts first.
    fn split(&self, parts: usize) -> impl Iterator<Item = (u32, Bytes)> + use<> {
        let parts = u64::try_from(parts).unwrap_or(1).max(1);
        let part = move |total: u64, n: u64| total / parts + u64::from(n < total % parts);

        let total_cpus = u64::from(self.cpus);
        let total_mib = self.memory.0 / Bytes::MIB;
        (0..parts).map(move |n| {
            let cpus = u32::try_from(part(total_cpus, n)).unwrap_or(u32::MAX);
            (cpus, Bytes::mib(part(total_mib, n)))
        })
    }
}

/// The cells of a node that have CPUs; empty if the node has reported none.
pub(crate) fn free_capacities(state: &Snapshot, node: &Object<Node>) -> Vec<CellCapacity> {
    let Some(total) = super::allocatable_on(node) else { return Vec::new() };
    let Some(report) = &node.status.report else { return Vec::new() };

    let pinned_cpu_cost = super::pinned_cpu_cost(node);
    let to_capacity = |(cell, total): (&Cell, Capacity)| CellCapacity {
        cell: cell.cell,
        total,
        allocated: Capacity::default(),
        cpus: cell.cpus.clone(),
        pinned: CpuSet::new(),
        pinned_cpu_cost,
    };
    let cells = report.cells.iter().zip(split_capacity(total, report));
    let mut capacities =
        cells.filter(|(cell, _)| !cell.cpus.is_empty()).map(to_capacity).collect::<Vec<_>>();

    read_allocation(state, node.name(), &mut capacities);
    capacities
}

/// Updates the allocated capacity and the pinned CPUs of a node's NUMA cells from the store's
/// counters. Returns whether anything in `capacities` has changed.
pub(crate) fn read_allocation(
    state: &Snapshot,
    node: &str,
    capacities: &mut [CellCapacity],
) -> bool {
    // Each pinned CPU has a counter whose name ends with the CPU's number. The store drops counters
    // that reach zero, so every listed CPU is in use.
    let prefix = format!("{}/", counter(PINNED, node));
    let pinned =
        state.counters(&prefix).filter_map(|(name, _)| name[prefix.len()..].parse::<u32>().ok());
    let pinned: CpuSet = pinned.collect();

    // On a node with a single cell, only VMs with pinned CPUs are charged to the cell. Without any,
    // its counters are zero and need not be read.
    let has_cell_counters = capacities.len() > 1 || !pinned.is_empty();
    let read_counter = |resource: &str, cell: u32| {
        u64::try_from(state.counter(&cell_counter(resource, node, cell))).unwrap_or(0)
    };

    let mut changed = false;
    for capacity in capacities {
        let allocated = if has_cell_counters {
            Capacity {
                cpu: MilliCpu(read_counter(CELL_CPU, capacity.cell)),
                memory: Bytes(read_counter(CELL_MEMORY, capacity.cell)),
            }
        } else {
            Capacity::default()
        };
        let pinned_here =
            if pinned.is_empty() { CpuSet::new() } else { capacity.cpus.and(&pinned) };

        changed |= capacity.allocated != allocated || capacity.pinned != pinned_here;
        capacity.allocated = allocated;
        capacity.pinned = pinned_here;
    }
    changed
}

/// Divides a node's capacity among its cells in proportion to their size, without rounding loss.
pub(super) fn split_capacity(total: Capacity, report: &NodeReport) -> Vec<Capacity> {
    let cpu = divide_by_weight(total.cpu.0, &report.cells, |cell| u64::from(cell.cpus.count()));
    let memory = divide_by_weight(total.memory.0, &report.cells, |cell| cell.memory.0);
    let both = cpu.into_iter().zip(memory);
    both.map(|(cpu, memory)| Capacity { cpu: MilliCpu(cpu), memory: Bytes(memory) }).collect()
}

/// Divides `total` among the cells in proportion to their weights.
fn divide_by_weight(total: u64, cells: &[Cell], weight: fn(&Cell) -> u64) -> Vec<u64> {
    let total_weight = cells.iter().map(weight).sum::<u64>().max(1);
    let boundary = |weight_so_far: u64| {
        let amount = u128::from(total) * u128::from(weight_so_far) / u128::from(total_weight);
        u64::try_from(amount).unwrap_or(u64::MAX)
    };

    // The boundaries between the parts are rounded, not the parts, so these add up to `total`.
    let mut parts = Vec::with_capacity(cells.len());
    let mut weight_so_far = 0;
    for cell in cells {
        let start = boundary(weight_so_far);
        weight_so_far += weight(cell);
        parts.push(boundary(weight_so_far) - start);
    }
    parts
}

/// The CPUs that can be pinned: all except CPU 0, which is left to the host.
pub(crate) fn pinnable(cpus: &CpuSet) -> CpuSet {
    cpus.without(&CpuSet::one(0))
}

/// The usage of a node's cells; empty if it has a single cell and no pinned CPUs.
pub(crate) fn used(state: &Snapshot, node: &Object<Node>) -> Vec<CellUse> {
    let capacities = free_capacities(state, node);
    if capacities.len() < 2 && capacities.iter().all(|capacity| capacity.pinned.is_empty()) {
        return Vec::new();
    }

    let to_usage = |capacity: CellCapacity| CellUse {
        cell: capacity.cell,
        cpu: capacity.allocated.cpu,
        cpu_max: capacity.total.cpu,
        memory: capacity.allocated.memory,
        memory_max: capacity.total.memory,
        pinned: capacity.pinned,
    };
    capacities.into_iter().map(to_usage).collect()
}

/// Subtracts a VM's allocation from the cells.
pub(crate) fn release_cells(capacities: &mut [CellCapacity], shares: &[CellShare]) {
    for share in shares {
        let Some(capacity) = capacities.iter_mut().find(|capacity| capacity.cell == share.cell)
        else {
            continue;
        };
        capacity.allocated.cpu.0 = capacity.allocated.cpu.0.saturating_sub(share.cpu.0);
        capacity.allocated.memory.0 = capacity.allocated.memory.0.saturating_sub(share.memory.0);
        capacity.pinned = capacity.pinned.without(&share.pinned);
    }
}

/// Adds a VM's allocation to the cells.
pub(crate) fn reserve_cells(capacities: &mut [CellCapacity], shares: &[CellShare]) {
    for share in shares {
        let Some(capacity) = capacities.iter_mut().find(|capacity| capacity.cell == share.cell)
        else {
            continue;
        };
        capacity.allocated.cpu.0 += share.cpu.0;
        capacity.allocated.memory.0 += share.memory.0;
        capacity.pinned = capacity.pinned.or(&share.pinned);
    }
}

/// Chooses a VM's allocation in the NUMA cells of a node. The result is empty if the node has at
/// most one cell and the VM pins no CPUs, because the node's totals are enough then.
pub(crate) fn fit(
    capacities: &[CellCapacity],
    request: &ResourceRequest,
) -> Result<Vec<CellShare>, NumaMisfit> {
    if capacities.len() < 2 && !request.pinned {
        return Ok(Vec::new());
    }
    if capacities.is_empty() {
        // The VM pins CPUs, but the node has reported no cell to take them from.
        return Err(NumaMisfit::Pinned(request.cpus));
    }

    match request.numa {
        // A strict VM never spans more cells than it would on an empty node.
        NumaPolicy::Strict => split_evenly(capacities, request, min_cells(capacities, request)),
        NumaPolicy::Interleave => split_evenly(capacities, request, capacities.len()),
        NumaPolicy::Preferred => {
            // As few cells as possible, and uneven parts only as a last resort.
            for parts in 1..=capacities.len() {
                if let Ok(shares) = split_evenly(capacities, request, parts) {
                    return Ok(shares);
                }
            }
            fill_in_order(&by_free_capacity(capacities), request)
        }
    }
}

/// The allocation of a VM that fits in the cell of its first host device.
pub(crate) fn fit_near(
    capacities: &[CellCapacity],
    request: &ResourceRequest,
    devices: &[AssignedDevice],
) -> Option<Vec<CellShare>> {
    fit_in_cell(capacities, request, devices.iter().find_map(|device| device.cell)?)
}

/// The allocation of a VM in one given cell of several, if it fits there and its policy allows it.
pub(crate) fn fit_in_cell(
    capacities: &[CellCapacity],
    request: &ResourceRequest,
    cell: u32,
) -> Option<Vec<CellShare>> {
    if capacities.len() < 2 || request.numa == NumaPolicy::Interleave {
        return None;
    }

    let capacity = capacities
        .iter()
        .find(|capacity| capacity.cell == cell && request.cpus <= capacity.max_vcpus(request))?;
    split_evenly(std::slice::from_ref(capacity), request, 1).ok()
}

/// Chooses cells for a VM that already has an allocation. A running guest's memory cannot move to
/// other cells, but added resources may be placed there.
pub(crate) fn refit(
    capacities: &[CellCapacity],
    request: &ResourceRequest,
    current: &[CellShare],
    live: bool,
) -> Result<Vec<CellShare>, NumaMisfit> {
    if !live || current.is_empty() {
        return fit(capacities, request);
    }

    let (occupied, others): (Vec<&CellCapacity>, Vec<&CellCapacity>) = by_free_capacity(capacities)
        .into_iter()
        .partition(|capacity| current.iter().any(|share| share.cell == capacity.cell));
    let own_cells: Vec<CellCapacity> = occupied.iter().copied().cloned().collect();
    let in_place = split_evenly(&own_cells, request, current.len());
    if in_place.is_ok() || request.numa != NumaPolicy::Preferred {
        return in_place;
    }

    fill_in_order(&[occupied, others].concat(), request)
}

/// The minimum number of cells that the VM would need if all were empty.
fn min_cells(capacities: &[CellCapacity], request: &ResourceRequest) -> usize {
    let fits = |parts: usize| {
        // The first part is the largest.
        let Some((cpus, memory)) = request.split(parts).next() else { return false };
        let is_large_enough = |capacity: &&CellCapacity| {
            let cpu_cost = capacity.vcpu_cost(request) * u64::from(cpus);
            cpus <= capacity.max_vcpus(request)
                && cpu_cost <= capacity.total.cpu.0
                && memory <= capacity.total.memory
        };
        capacities.iter().filter(is_large_enough).count() >= parts
    };

    (1..capacities.len()).find(|parts| fits(*parts)).unwrap_or(capacities.len())
}

/// Splits the VM evenly over `parts` different cells, preferring the cells with the most free
/// capacity.
fn split_evenly(
    capacities: &[CellCapacity],
    request: &ResourceRequest,
    parts: usize,
) -> Result<Vec<CellShare>, NumaMisfit> {
    // A VM's vCPUs should not have to share physical CPUs with each other while it could spread
    // over more cells. So unless it spans all cells, each part needs a cell with one physical CPU
    // for each vCPU (`max_vcpus`).
    let spans_subset = parts < capacities.len();

    let mut shares: Vec<CellShare> = Vec::with_capacity(parts);
    for (cpus, memory) in request.split(parts) {
        let unused_cells = || {
            capacities
                .iter()
                .filter(|capacity| shares.iter().all(|share| share.cell != capacity.cell))
        };
        let has_cpus = |capacity: &&CellCapacity| {
            cpus <= capacity.cpus_left(request)
                && (!spans_subset || cpus <= capacity.max_vcpus(request))
        };
        let fitting = unused_cells()
            .filter(|capacity| has_cpus(capacity) && memory <= capacity.memory_left());

        let Some(best) = fitting.min_by_key(|capacity| capacity.rank()) else {
            let lacks_memory = unused_cells().all(|capacity| capacity.memory_left() < memory);
            return Err(if lacks_memory {
                NumaMisfit::Memory(parts, memory)
            } else if request.pinned {
                NumaMisfit::Pinned(request.cpus)
            } else {
                NumaMisfit::Cpus(parts, cpus)
            });
        };
        shares.push(best.allocate(request, cpus, memory));
    }

    shares.sort_by_key(|share| share.cell);
    Ok(shares)
}

/// Spreads a VM unevenly over NUMA cells, by taking all that is free in each, in the given order,
/// until the request is met. CPUs and memory are taken independently, so a share may lack either.
fn fill_in_order(
    capacities: &[&CellCapacity],
    request: &ResourceRequest,
) -> Result<Vec<CellShare>, NumaMisfit> {
    let mut missing_cpus = request.cpus;
    let mut missing_memory = request.memory.0;
    let mut shares = Vec::new();
    for capacity in capacities {
        let cpus = missing_cpus.min(capacity.cpus_left(request));
        let memory = missing_memory.min(capacity.memory_left().0);
        if cpus > 0 || memory > 0 {
            shares.push(capacity.allocate(request, cpus, Bytes(memory)));
        }
        missing_cpus -= cpus;
        missing_memory -= memory;
    }

    if missing_cpus > 0 && request.pinned {
        return Err(NumaMisfit::Pinned(request.cpus));
    }
    if missing_cpus > 0 {
        return Err(NumaMisfit::TotalCpus(request.cpus));
    }
    if missing_memory > 0 {
        return Err(NumaMisfit::TotalMemory(request.memory));
    }

    shares.sort_by_key(|share| share.cell);
    Ok(shares)
}

fn by_free_capacity(capacities: &[CellCapacity]) -> Vec<&CellCapacity> {
    let mut capacities: Vec<&CellCapacity> = capacities.iter().collect();
    capacities.sort_by_key(|capacity| capacity.rank());
    capacities
}

impl CellCapacity {
    /// Raises the capacity to at least the current allocation.
    pub fn allow_current(&mut self) {
        self.total.cpu = self.total.cpu.max(self.allocated.cpu);
        self.total.memory = self.total.memory.max(self.allocated.memory);
    }

    /// Sort key: most free capacity first.
    fn rank(&self) -> impl Ord + use<> {
        let cpu = self.total.cpu.0.saturating_sub(self.allocated.cpu.0);
        (Reverse(cpu), Reverse(self.memory_left()), self.cell)
    }

    fn memory_left(&self) -> Bytes {
        Bytes(self.total.memory.0.saturating_sub(self.allocated.memory.0))
    }

    /// The number of vCPUs that still fit in the cell.
    fn cpus_left(&self, request: &ResourceRequest) -> u32 {
        let left = self.total.cpu.0.saturating_sub(self.allocated.cpu.0) / self.vcpu_cost(request);
        let left = u32::try_from(left).unwrap_or(u32::MAX);
        if request.pinned { left.min(self.unpinned_cpus().count()) } else { left }
    }

    /// The cost of one vCPU, in millicores.
    fn vcpu_cost(&self, request: &ResourceRequest) -> u64 {
        if request.pinned { self.pinned_cpu_cost.0.max(1) } else { 1000 }
    }

    /// The most vCPUs that one VM can have here with one physical CPU each.
    fn max_vcpus(&self, request: &ResourceRequest) -> u32 {
        if request.pinned { self.pinnable().count() } else { self.cpus.count() }
    }

    fn pinnable(&self) -> CpuSet {
        pinnable(&self.cpus)
    }

    fn unpinned_cpus(&self) -> CpuSet {
        self.pinnable().without(&self.pinned)
    }

    fn allocate(&self, request: &ResourceRequest, cpus: u32, memory: Bytes) -> CellShare {
        let pinned = if request.pinned {
            self.unpinned_cpus().iter().take(cpus as usize).collect()
        } else {
            CpuSet::new()
        };
        CellShare {
            cell: self.cell,
            cpus,
            cpu: MilliCpu(self.vcpu_cost(request) * u64::from(cpus)),
            memory,
            pinned,
        }
    }
}
