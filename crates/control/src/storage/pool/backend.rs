//! Validates the settings of LVM and RBD pools. Nodes put them into command lines and
//! configuration files, so only plain names are accepted.

use std::net::{IpAddr, SocketAddr};

use novacron_model::storage::pool::{LvmPool, PoolKind, PoolSpec, RbdPool};
use novacron_model::{Error, Pool, Result, Secret};
use novacron_store::object;
use novacron_store::version::POOL_BACKENDS;

use crate::admission::Request;
use crate::cluster::member::version;

/// The device-mapper name of a snapshot, which includes the group's, may have 127 characters.
const VOLUME_GROUP_MAX: usize = 32;
const NAME_MAX: usize = 64;
const HOST_MAX: usize = 253;
const MONITORS_MAX: usize = 16;
const KEY_LENGTHS: std::ops::RangeInclusive<usize> = 40..=128;

/// Validates a new or changed spec, fills in what its kind implies, and encrypts the key.
pub(super) fn resolve(
    request: &Request<'_>,
    spec: &mut PoolSpec,
    old: Option<&PoolSpec>,
) -> Result<()> {
    if spec.kind.is_block() || spec.tier.is_some() || spec.cost.is_some() {
        version::require(request.state, POOL_BACKENDS, "a pool with LVM, RBD, a tier or a cost")?;
    }
    let sections = [
        ("lvm", spec.kind == PoolKind::Lvm, spec.lvm.is_some()),
        ("rbd", spec.kind == PoolKind::Rbd, spec.rbd.is_some()),
    ];
    if let Some((name, ..)) = sections.iter().find(|(_, wanted, given)| wanted != given) {
        let message = format!("`kind: {name}` and the settings in `{name}` require each other");
        return Err(Error::invalid(format!("spec.{name}"), message));
    }
    if spec.kind.is_block() && spec.path.is_some() {
        return Err(Error::invalid("spec.path", "only a directory pool has a path"));
    }
    if let Some(lvm) = spec.lvm.as_ref().filter(|_| old.is_none()) {
        check_lvm(request, lvm, spec.shared)?;
    }
    if let Some(rbd) = &mut spec.rbd {
        check_rbd(rbd)?;
        let stored = old.and_then(|old| old.rbd.as_ref()?.key.clone());
        rbd.key = request.secret("spec.rbd.key", rbd.key.take(), stored)?;
        spec.shared = true;
    }
    Ok(())
}

fn check_lvm(request: &Request<'_>, lvm: &LvmPool, shared: bool) -> Result<()> {
    if shared {
        return Err(Error::invalid("spec.shared", "an LVM thin pool cannot be shared")
            .hint("use an RBD pool or a shared directory"));
    }
    check_name("spec.lvm.volume_group", &lvm.volume_group, VOLUME_GROUP_MAX)?;
    check_name("spec.lvm.thin_pool", &lvm.thin_pool, NAME_MAX)?;
    let pools = object::list::<Pool>(request.state, None);
    if let Some(other) = pools.iter().find(|pool| pool.spec.lvm.as_ref() == Some(lvm)) {
        let message = format!("the thin pool belongs to pool \"{}\"", other.name());
        return Err(Error::conflict(message).at("spec.lvm"));
    }
    Ok(())
}

fn check_rbd(rbd: &RbdPool) -> Result<()> {
    check_name("spec.rbd.pool", &rbd.pool, NAME_MAX)?;
    check_name("spec.rbd.user", rbd.user(), NAME_MAX)?;
    if let Some(short) = rbd.user().strip_prefix("client.") {
        let message = format!("give the Ceph user without \"client.\": {short}");
        return Err(Error::invalid("spec.rbd.user", message));
    }
    if rbd.monitors.len() > MONITORS_MAX || !rbd.monitors.iter().all(|it| is_address(it)) {
        let message = format!("give up to {MONITORS_MAX} monitors, each as HOST or HOST:PORT");
        return Err(Error::invalid("spec.rbd.monitors", message));
    }
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
    match &rbd.key {
        Some(Secret::Plain(key))
            if !KEY_LENGTHS.contains(&key.len()) || !key.bytes().all(is_base64) =>
        {
            Err(Error::invalid("spec.rbd.key", "this is not a cephx key")
                .hint(format!("use the output of `ceph auth get-key client.{}`", rbd.user())))
        }
        _ => Ok(()),
    }
}

fn is_plain(name: &str, max: usize) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    (1..=max).contains(&name.len()) && !name.starts_with(['-', '.']) && name.bytes().all(is_allowed)
}

fn check_name(field: &str, name: &str, max: usize) -> Result<()> {
    if is_plain(name, max) {
        return Ok(());
    }
    let message = format!(
        "the name must have 1 to {max} letters, digits, \"_\", \".\" or \"-\", and must not start \
         with \".\" or \"-\""
    );
    Err(Error::invalid(field, message))
}

fn is_address(text: &str) -> bool {
    let (host, port) = text.split_once(':').unwrap_or((text, "3300"));
    text.parse::<SocketAddr>().is_ok()
        || text.parse::<IpAddr>().is_ok()
        || (is_plain(host, HOST_MAX) && port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monitors_are_plain_addresses() {
        for good in ["mon1", "mon1.example:3300", "10.0.0.1:6789", "[fd00::1]:3300", "fd00::1"] {
            assert!(is_address(good), "{good}");
        }
        for bad in ["", "-m", "a b", "a,b", "a\nkey = x", "a:99999", "$host"] {
            assert!(!is_address(bad), "{bad}");
        }
    }
}
