//! Decides which changes of a network's spec are possible.

use novacron_model::network::{Cidr, NetworkSpec};
use novacron_model::{Error, Result};

use crate::admission::immutable_field;

const HINT: &str = "create another network, and move the NICs to it";

pub(super) fn check(old: &NetworkSpec, new: &NetworkSpec) -> Result<()> {
    let fields = [
        ("spec.kind", old.kind == new.kind),
        ("spec.bridge", old.bridge == new.bridge),
        ("spec.vlan", old.vlan == new.vlan),
        ("spec.filter", old.filter == new.filter),
        ("spec.guest_addresses", old.guest_addresses == new.guest_addresses),
        ("spec.subnet6", old.subnet6 == new.subnet6),
    ];
    if let Some((field, _)) = fields.into_iter().find(|(_, is_same)| !is_same) {
        return Err(immutable_field(field).hint(HINT));
    }
    new.check()?;
    old.subnet.zip(new.subnet).map_or(Ok(()), |(old, new)| check_growth(old, new))
}

/// The router's address and the ports' host addresses follow from the start of the subnet.
fn check_growth(old: Cidr, new: Cidr) -> Result<()> {
    if new.address() == old.address() && new.prefix() <= old.prefix() {
        return Ok(());
    }
    let message = format!("subnet {old} can only grow, and must still start at {}", old.address());
    Err(Error::invalid("spec.subnet", message).hint(HINT))
}
