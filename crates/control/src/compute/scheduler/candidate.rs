//! A candidate node: whether it is schedulable, and its free capacity.
//!
//! All scheduler inputs must be read in [`CandidateNode::of`], refreshed when they change (records through
//! their [`RecordVersion`], counters in [`CandidateNode::follow`]), and updated for tentative placements in
//! [`CandidateNode::hold`].

use std::collections::BTreeMap;

use novacron_model::cluster::node::{Allocation, NodeState};
use novacron_model::{Bytes, Kind, Member, MilliCpu, Name, Node, Object, key};
use novacron_store::{Revision, Snapshot, object};

use super::filter::numa;
use super::place::Assignment;
use super::rejection::Rejection;
use super::request::PlacementRequest;
use crate::compute::capacity::cells::{self, CellCapacity};
use crate::compute::capacity::{self, Capacity, VmAllocation};
use crate::storage::storage_placement;

#[derive(Debug, Clone)]
pub(crate) struct CandidateNode {
    pub name: Name,
    pub node: Object<Node>,
    /// Why the node is unschedulable for all VMs, if it is.
    pub shut: Option<Rejection<'static>>,
    /// Allocatable capacity.
    pub all: Capacity,
    /// Allocated capacity and number of VMs.
    pub held: Allocation,
    /// Capacity and allocation of each NUMA cell.
    pub rooms: Vec<CellCapacity>,
    /// The version of the records that this was read from.
    mark: RecordVersion,
}

/// A version stamp of a node's records. If the stamp is unchanged, so are the records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RecordVersion {
    node: Records,
    member: Records,
}

/// An object's record count and highest revision. A write raises the revision; a deletion without a
/// write lowers the count.
type Records = (usize, Revision);

/// The version stamp of each node, sorted by name.
pub(super) fn marks(at: &Snapshot) -> Vec<(&str, RecordVersion)> {
    let members: BTreeMap<&str, Records> = object_keys::<Member>(at).into_iter().collect();
    let nodes = object_keys::<Node>(at).into_iter();
    let member = |name: &str| members.get(name).copied().unwrap_or_default();
    nodes.map(|(name, node)| (name, RecordVersion { node, member: member(name) })).collect()
}

/// The version stamps of all objects of a cluster-scoped kind, sorted by name.
fn object_keys<K: Kind>(at: &Snapshot) -> Vec<(&str, Records)> {
    let mut found: Vec<(&str, Records)> = Vec::new();
    let prefix = key::prefix::<K>(None);
    for record in at.scan(&prefix, &prefix) {
        let name = &record.key.object_key()[prefix.len()..];
        match found.last_mut().filter(|(last, _)| *last == name) {
            Some((_, (count, newest))) => {
                (*count, *newest) = (*count + 1, record.revision.max(*newest));
            }
            None if record.key.section().is_none() => found.push((name, (1, record.revision))),
            // An orphaned section of a deleted object.
            None => {}
        }
    }
    found
}

impl CandidateNode {
    pub fn of(at: &Snapshot, name: &str, mark: RecordVersion) -> Option<Self> {
        let node = object::get::<Node>(at, None, name).unwrap_or_else(|error| {
            tracing::warn!(%error, "record skipped");
            None
        })?;
        let all = capacity::of(&node);
        let shut = shut(at, &node);
        let rooms = cells::free_capacities(at, &node);
        Some(Self {
            name: Name::new(node.name()).ok()?,
            node,
            shut,
            all: all.unwrap_or(Capacity { cpu: MilliCpu(0), memory: Bytes(0) }),
            held: capacity::allocated(at, name),
            rooms,
            mark,
        })
    }

    /// Refreshes the node from a snapshot and returns whether it changed. A tentative placement
    /// that has since been committed is not a change.
    pub fn follow(&mut self, at: &Snapshot, mark: RecordVersion) -> bool {
        if self.mark != mark
            && let Some(site) = Self::of(at, self.name.as_str(), mark)
        {
            *self = site;
            return true;
        }
        let held = capacity::allocated(at, self.name.as_str());
        let changed = std::mem::replace(&mut self.held, held) != held;
        // The totals can be equal if one VM replaced another in a different cell.
        let looked = changed || self.rooms.len() > 1;
        (looked && cells::read(at, self.name.as_str(), &mut self.rooms)) || changed
    }

    /// Tentatively reserves a VM's resources.
    pub fn hold(&mut self, wish: &PlacementRequest<'_>) {
        let size = self.size(wish);
        self.held.cpu.0 += size.cpu.0;
        self.held.memory.0 += size.memory.0;
        self.held.vms += 1;
        if let Ok(shares) = numa::shares(self, wish) {
            cells::take(&mut self.rooms, &shares);
        }
    }

    /// Undoes a reservation. Only for simulations, whose nodes have no NUMA cells.
    pub fn release(&mut self, wish: &PlacementRequest<'_>) {
        let size = self.size(wish);
        self.held.cpu.0 = self.held.cpu.0.saturating_sub(size.cpu.0);
        self.held.memory.0 = self.held.memory.0.saturating_sub(size.memory.0);
        self.held.vms = self.held.vms.saturating_sub(1);
    }

    /// Marks the node as unschedulable.
    pub fn shut(&mut self, why: Rejection<'static>) {
        self.shut = Some(why);
        self.mark = RecordVersion::default();
    }

    /// The CPU and memory that the VM is charged on this node.
    pub fn size(&self, wish: &PlacementRequest<'_>) -> Capacity {
        capacity::size(&self.node, &wish.size)
    }

    /// The allocation that the VM would get on this node.
    pub fn assignment(&self, wish: &PlacementRequest<'_>) -> Option<Assignment> {
        let (size, cells) = (self.size(wish), numa::shares(self, wish).ok()?);
        let share = VmAllocation { cpu: size.cpu, memory: size.memory, cells };
        Some(Assignment { node: self.node.clone(), share })
    }

    /// The capacity allocated to other VMs.
    fn others(&self, wish: &PlacementRequest<'_>) -> Capacity {
        let own = wish.own.as_ref().filter(|(name, _)| **name == self.name);
        let (cpu, memory) = own.map_or((0, 0), |(_, own)| (own.cpu.0, own.memory.0));
        Capacity {
            cpu: MilliCpu(self.held.cpu.0.saturating_sub(cpu)),
            memory: Bytes(self.held.memory.0.saturating_sub(memory)),
        }
    }

    /// How many other VMs are here.
    pub fn neighbours(&self, wish: &PlacementRequest<'_>) -> u64 {
        let own = wish.own.as_ref().is_some_and(|(name, _)| **name == self.name);
        self.held.vms.saturating_sub(u64::from(own))
    }

    /// The capacity available to the VM.
    pub fn left(&self, wish: &PlacementRequest<'_>) -> Capacity {
        let others = self.others(wish);
        Capacity {
            cpu: MilliCpu(self.all.cpu.0.saturating_sub(others.cpu.0)),
            memory: Bytes(self.all.memory.0.saturating_sub(others.memory.0)),
        }
    }

    /// The allocated fractions of the node's CPU and memory with the VM added, in thousandths.
    pub fn fullness(&self, wish: &PlacementRequest<'_>) -> (u32, u32) {
        let (others, size) = (self.others(wish), self.size(wish));
        let share = |used: u64, all: u64| {
            let share = used.saturating_mul(1000) / all.max(1);
            u32::try_from(share).unwrap_or(u32::MAX).min(1000)
        };
        (
            share(others.cpu.0 + size.cpu.0, self.all.cpu.0),
            share(others.memory.0 + size.memory.0, self.all.memory.0),
        )
    }
}

fn shut(at: &Snapshot, node: &Object<Node>) -> Option<Rejection<'static>> {
    let Some(report) = &node.status.report else { return Some(Rejection::Unreported) };
    if node.status.is_in_maintenance() {
        return Some(Rejection::Maintenance);
    }
    if node.status.state != NodeState::Ready {
        return Some(Rejection::NotReady);
    }
    if storage_placement::is_witness(at, node.name()) {
        return Some(Rejection::Witness);
    }
    if storage_placement::is_awaited(at, node.name()) {
        return Some(Rejection::Awaited);
    }
    report.hypervisors.is_empty().then_some(Rejection::NoHypervisor)
}
