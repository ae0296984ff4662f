//! Storage filters: a VM needs a node that has its local disks or free space to copy them, and that
//! can access its shared pools and its replicated volumes.

use novacron_model::storage::replication::ReplicaDisk;
use novacron_model::{Bytes, Object, Pool};

use super::{CandidateNode, PlacementRequest, Rejection};
use crate::compute::scheduler::constraints::LocalVolume;
use crate::compute::scheduler::peer;
use crate::storage::storage_placement::can_access;

pub(super) fn local_disks<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    if let Some((volume, node)) =
        request.constraints.copy_sources.iter().find(|(_, node)| *node != candidate.name)
    {
        return Err(Rejection::Elsewhere(volume, node));
    }
    let pins_elsewhere =
        |local: &&LocalVolume| local.into.is_none() && local.node != candidate.name;
    let elsewhere = request.constraints.local.iter().find(pins_elsewhere);
    elsewhere.map_or(Ok(()), |local| Err(Rejection::Elsewhere(&local.display_name, &local.node)))
}

/// Checks that the node has a current copy of each replicated volume, or may be given one.
pub(super) fn replicas<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let (constraints, node) = (request.constraints, &candidate.name);
    let lacking = constraints.replicated.iter().find(|replicated| !replicated.set.contains(node));
    let Some(lacking) = lacking.filter(|_| !constraints.possible_peers.contains(node)) else {
        return Ok(());
    };
    let name = lacking.volume.name();
    let report = lacking.volume.status.replica_report(node);
    let is_complete = report.is_some_and(|report| report.disk == ReplicaDisk::Consistent);
    Err(match lacking.set.outdated_at(node).filter(|_| is_complete) {
        Some(since) => Rejection::StaleReplica(name, node, since),
        None => Rejection::NoReplica(name),
    })
}

pub(super) fn shared_pools<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    if let Some(pool) = peer::pool_without_peer(request.constraints, candidate.name.as_str()) {
        return Err(Rejection::SectorSize(pool.name()));
    }

    let inaccessible =
        request.constraints.pools.iter().find(|pool| !can_access(pool, candidate.name.as_str()));
    inaccessible.map_or(Ok(()), |pool| Err(Rejection::Pool(pool.name())))
}

/// Checks that the node has the destination pools of a storage migration, with free space for the
/// disks' current usage plus other incoming disks.
pub(super) fn destination_pools<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    for pool in disks_to_copy(request).map(|(pool, _)| pool) {
        let usage = pool.status.on(candidate.name.as_str()).filter(|usage| usage.error.is_none());
        let usage = usage.ok_or(Rejection::Pool(pool.name()))?;
        let into = disks_to_copy(request).filter(|(other, _)| other.name() == pool.name());
        let here = request
            .constraints
            .incoming_disks
            .iter()
            .filter(|(_, node, _)| *node == candidate.name);
        let others = here.filter(|(other, ..)| other.as_str() == pool.name());
        let used = into.map(|(_, used)| used.0).chain(others.map(|(.., used)| used.0));
        if used.sum::<u64>() > usage.free.0 {
            return Err(Rejection::PoolFull(pool.name()));
        }
    }
    Ok(())
}

/// The destination pool and used bytes of each disk to copy.
fn disks_to_copy<'a>(
    request: &'a PlacementRequest<'a>,
) -> impl Iterator<Item = (&'a Object<Pool>, Bytes)> {
    request.constraints.local.iter().filter_map(|local| {
        let data = local.volume.status.data.as_ref();
        Some((local.into.as_ref()?, data.map(|data| data.used).unwrap_or_default()))
    })
}
