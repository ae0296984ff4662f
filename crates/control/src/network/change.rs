//! Decides which changes of a network's spec are possible.

use novacron_model::network::{CHANGE_HINT, Cidr, NetworkSpec};
use novacron_model::{Error, Result};

pub(super) fn check(old: &NetworkSpec, new: &NetworkSpec) -> Result<()> {
    new.check()?;
    match (old.subnet, new.subnet) {
        (Some(old), Some(new)) => check_growth(old, new),
        _ => Ok(()),
    }
}

/// The router's address and the ports' host addresses follow from the start of the subnet.
fn check_growth(old: Cidr, new: Cidr) -> Result<()> {
    if new.address() == old.address() && new.prefix() <= old.prefix() {
        return Ok(());
    }

    let message = format!("subnet {old} can only grow, and must still start at {}", old.address());
    Err(Error::invalid("spec.subnet", message).hint(CHANGE_HINT))
}
