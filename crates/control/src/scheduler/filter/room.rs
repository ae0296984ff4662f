//! Capacity filters: the node's unallocated memory and CPU.

use super::{Site, Why, Wish};

pub(super) fn memory<'a>(site: &'a Site, wish: &'a Wish<'a>) -> Result<(), Why<'a>> {
    let asked = wish.size.memory;
    if site.left(wish).memory < asked { Err(Why::Memory(asked)) } else { Ok(()) }
}

pub(super) fn cpus<'a>(site: &'a Site, wish: &'a Wish<'a>) -> Result<(), Why<'a>> {
    let asked = wish.size.cpus;
    if site.left(wish).cpu < site.size(wish).cpu { Err(Why::Cpus(asked)) } else { Ok(()) }
}
