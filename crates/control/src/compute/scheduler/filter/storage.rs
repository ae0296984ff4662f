//! Storage filters: a VM needs a node that has its local disks or free space to copy them, and that
//! can access its shared pools.

use novacron_model::{Bytes, Object, Pool};

use super::{CandidateNode, PlacementRequest, Rejection};
use crate::compute::scheduler::constraints::Local;
use crate::storage::storage_placement::reaches;

pub(super) fn beside<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    if let Some((what, node)) = wish.ties.fixed.iter().find(|(_, node)| *node != site.name) {
        return Err(Rejection::Elsewhere(what, node));
    }
    let stays = |local: &&Local| local.into.is_none() && local.node != site.name;
    let elsewhere = wish.ties.local.iter().find(stays);
    elsewhere.map_or(Ok(()), |local| Err(Rejection::Elsewhere(&local.called, &local.node)))
}

pub(super) fn reached<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let missed = wish.ties.pools.iter().find(|pool| !reaches(pool, site.name.as_str()));
    missed.map_or(Ok(()), |pool| Err(Rejection::Pool(pool.name())))
}

/// Checks that the node has the destination pools of a storage migration, with free space for the
/// disks' current usage plus other incoming disks.
pub(super) fn taken<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    for pool in coming(wish).map(|(pool, _)| pool) {
        let usage = pool.status.on(site.name.as_str()).filter(|usage| usage.error.is_none());
        let usage = usage.ok_or(Rejection::Pool(pool.name()))?;
        let into = coming(wish).filter(|(other, _)| other.name() == pool.name());
        let here = wish.ties.brought.iter().filter(|(_, node, _)| *node == site.name);
        let others = here.filter(|(other, ..)| other.as_str() == pool.name());
        let held = into.map(|(_, held)| held.0).chain(others.map(|(.., held)| held.0));
        if held.sum::<u64>() > usage.free.0 {
            return Err(Rejection::Full(pool.name()));
        }
    }
    Ok(())
}

/// The destination pool and used bytes of each disk to copy.
fn coming<'a>(wish: &'a PlacementRequest<'a>) -> impl Iterator<Item = (&'a Object<Pool>, Bytes)> {
    wish.ties.local.iter().filter_map(|local| {
        let data = local.volume.status.data.as_ref();
        Some((local.into.as_ref()?, data.map(|data| data.used).unwrap_or_default()))
    })
}
