//! Images that a node has already. It fetches each only once, so this decides between nodes that are about equal,
//! and piles no VMs up on the first.

use super::{Site, Wish};

pub(super) const MOST: u32 = 5;

pub(super) fn points(site: &Site, wish: &Wish<'_>) -> u32 {
    let holders = &wish.ties.holders;
    let has_all = !holders.is_empty() && holders.iter().all(|nodes| nodes.contains(&site.name));
    if has_all { MOST } else { 0 }
}
