//! Storage filters: a VM needs a node that has its local disks or free space to copy them, and that
//! can access its shared pools.

use novacron_model::{Bytes, Object, Pool};

use super::{Site, Why, Wish};
use crate::placing::reaches;
use crate::scheduler::ties::Local;

pub(super) fn beside<'a>(site: &'a Site, wish: &'a Wish<'a>) -> Result<(), Why<'a>> {
    if let Some((what, node)) = wish.ties.fixed.iter().find(|(_, node)| *node != site.name) {
        return Err(Why::Elsewhere(what, node));
    }
    let stays = |local: &&Local| local.into.is_none() && local.node != site.name;
    let elsewhere = wish.ties.local.iter().find(stays);
    elsewhere.map_or(Ok(()), |local| Err(Why::Elsewhere(&local.called, &local.node)))
}

pub(super) fn reached<'a>(site: &'a Site, wish: &'a Wish<'a>) -> Result<(), Why<'a>> {
    let missed = wish.ties.pools.iter().find(|pool| !reaches(pool, site.name.as_str()));
    missed.map_or(Ok(()), |pool| Err(Why::Pool(pool.name())))
}

/// Checks that the node has the destination pools of a storage migration, with free space for the
/// disks' current usage plus other incoming disks.
pub(super) fn taken<'a>(site: &'a Site, wish: &'a Wish<'a>) -> Result<(), Why<'a>> {
    for pool in coming(wish).map(|(pool, _)| pool) {
        let usage = pool.status.on(site.name.as_str()).filter(|usage| usage.error.is_none());
        let usage = usage.ok_or(Why::Pool(pool.name()))?;
        let into = coming(wish).filter(|(other, _)| other.name() == pool.name());
        let here = wish.ties.brought.iter().filter(|(_, node, _)| *node == site.name);
        let others = here.filter(|(other, ..)| other.as_str() == pool.name());
        let held = into.map(|(_, held)| held.0).chain(others.map(|(.., held)| held.0));
        if held.sum::<u64>() > usage.free.0 {
            return Err(Why::Full(pool.name()));
        }
    }
    Ok(())
}

/// The destination pool and used bytes of each disk to copy.
fn coming<'a>(wish: &'a Wish<'a>) -> impl Iterator<Item = (&'a Object<Pool>, Bytes)> {
    wish.ties.local.iter().filter_map(|local| {
        let data = local.volume.status.data.as_ref();
        Some((local.into.as_ref()?, data.map(|data| data.used).unwrap_or_default()))
    })
}
