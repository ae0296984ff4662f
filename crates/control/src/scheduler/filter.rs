//! Filters decide where a VM can run. Each checks one condition and returns why a node fails it.

pub(super) mod files;
pub(super) mod groups;
pub(super) mod machine;
pub(super) mod networks;
pub(super) mod numa;
pub(super) mod on;
pub(super) mod room;

use super::site::Site;
use super::why::Why;
use super::wish::Wish;

type Filter = for<'a> fn(&'a Site, &'a Wish<'a>) -> Result<(), Why<'a>>;

/// Ordered by usefulness to the user: if a VM's disks are elsewhere, no other reason matters.
static FILTERS: [Filter; 12] = [
    barred,
    files::beside,
    takes_vms,
    machine::check,
    files::reached,
    files::taken,
    networks::check,
    on::check,
    groups::check,
    room::memory,
    room::cpus,
    numa::check,
];

/// The first reason against a node.
pub(super) fn check<'a>(site: &'a Site, wish: &'a Wish<'_>) -> Result<(), Why<'a>> {
    FILTERS.iter().try_for_each(|filter| filter(site, wish))
}

/// All reasons against a node.
pub(super) fn all<'a>(site: &'a Site, wish: &'a Wish<'_>) -> impl Iterator<Item = Why<'a>> {
    FILTERS.iter().filter_map(move |filter| filter(site, wish).err())
}

/// Rejects the nodes that the caller has excluded.
fn barred<'a>(site: &'a Site, wish: &'a Wish<'a>) -> Result<(), Why<'a>> {
    let barred = wish.ties.barred.iter().find(|(node, _)| *node == site.name);
    barred.map_or(Ok(()), |(_, why)| Err(Why::Said(why)))
}

fn takes_vms<'a>(site: &'a Site, _wish: &'a Wish<'a>) -> Result<(), Why<'a>> {
    site.shut.clone().map_or(Ok(()), Err)
}
