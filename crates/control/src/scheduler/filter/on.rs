//! Node selector filter: the zone and labels that the VM requires.

use novacron_model::vm::On;

use super::{Site, Why, Wish};

pub(super) fn check<'a>(site: &'a Site, wish: &'a Wish<'a>) -> Result<(), Why<'a>> {
    match &wish.ties.on {
        Some(on) if !on.preferred => matches(site, on),
        _ => Ok(()),
    }
}

pub(in crate::scheduler) fn matches<'a>(site: &Site, on: &'a On) -> Result<(), Why<'a>> {
    let spec = &site.node.spec;
    if let Some(zone) = on.zone.as_ref().filter(|zone| spec.zone.as_ref() != Some(*zone)) {
        return Err(Why::Zone(zone));
    }
    let labels = &site.node.meta.labels;
    let missing = on.labels.iter().find(|(key, value)| labels.get(*key) != Some(*value));
    missing.map_or(Ok(()), |(key, value)| Err(Why::Label(key, value)))
}
