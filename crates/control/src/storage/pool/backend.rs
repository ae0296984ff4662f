//! Validates the settings of block pools. Nodes put them into command lines and configuration
//! files, so only plain names are accepted.

use std::net::{IpAddr, SocketAddr};

use novacron_model::storage::pool::{LvmPool, PoolKind, PoolSpec, RbdPool};
use novacron_model::storage::replication::ReplicationSettings;
use novacron_model::{Bytes, Error, Pool, Result, Seconds, Secret};
use novacron_store::object;
use novacron_store::version::{POOL_BACKENDS, PORTAL_TARGETS, REPLICATED_POOLS, SAN_POOLS};

use super::san_settings;
use crate::admission::Request;
use crate::cluster::member::version;

/// The device-mapper name of a snapshot, which includes the group's, may have 127 characters.
const VOLUME_GROUP_MAX: usize = 32;
const NAME_MAX: usize = 64;
const HOST_MAX: usize = 253;
const MONITORS_MAX: usize = 16;
const KEY_LENGTHS: std::ops::RangeInclusive<usize> = 40..=128;
/// The upper limit is DRBD's.
const RESYNC_RATES: std::ops::RangeInclusive<Bytes> = Bytes::mib(1)..=Bytes::gib(4);
const PERIODS: std::ops::RangeInclusive<Seconds> = Seconds(60)..=Seconds(366 * 24 * 3600);

/// Validates a new or changed spec, fills in what its kind implies, and encrypts its secret.
pub(super) fn resolve(
    request: &Request<'_>,
    spec: &mut PoolSpec,
    old: Option<&PoolSpec>,
) -> Result<()> {
    if spec.kind.is_block() || spec.tier.is_some() || spec.cost.is_some() {
        version::require(request.state, POOL_BACKENDS, "a pool with LVM, RBD, a tier or a cost")?;
    }

    // Only qcow2 volumes can be encrypted, and those in LVM and RBD pools are always raw.
    let field = "spec.encrypt_volumes";
    crate::storage::encryption::require_version(request.state, spec.encrypt_volumes, field)?;
    if spec.encrypt_volumes && matches!(spec.kind, PoolKind::Lvm | PoolKind::Rbd) {
        return Err(Error::invalid(field, "volumes in LVM and RBD pools cannot be encrypted")
            .hint("encrypt the disks below the pool with dm-crypt"));
    }

    if spec.kind == PoolKind::Drbd {
        version::require(request.state, REPLICATED_POOLS, "a replicated pool")?;
        check_replication(spec.replication.get_or_insert_default())?;
        if spec.lvm.is_none() {
            return Err(Error::invalid("spec.lvm", "a replicated pool requires an LVM thin pool"));
        }
    } else if spec.replication.is_some() {
        let message = "only a replicated pool has these settings";
        return Err(Error::invalid("spec.replication", message));
    }
    check_settings_match_kind(spec)?;

    // The LVM settings are immutable, so only a new pool needs the check. On an update, the pool
    // would be found to conflict with itself.
    if old.is_none()
        && let Some(lvm) = &spec.lvm
    {
        check_lvm(request, lvm, spec.shared)?;
    }

    if let Some(rbd) = &mut spec.rbd {
        check_rbd(rbd)?;
        let stored = old.and_then(|old| old.rbd.as_ref()?.key.clone());
        rbd.key = request.secret("spec.rbd.key", rbd.key.take(), stored)?;
        spec.shared = true;
    }

    if let Some(san) = &mut spec.san {
        version::require(request.state, SAN_POOLS, "a SAN pool")?;
        if san.has_portal_targets() {
            version::require(request.state, PORTAL_TARGETS, "a portal with its own target")?;
        }

        let old = old.and_then(|old| old.san.as_ref());
        san_settings::check(request.state, san, old)?;
        let stored = old.and_then(|old| old.chap_password.clone());
        san.chap_password =
            request.secret("spec.san.chap_password", san.chap_password.take(), stored)?;
        spec.shared = true;
    }
    Ok(())
}

/// Checks that the spec has the settings of its kind of pool, and those of no other.
fn check_settings_match_kind(spec: &PoolSpec) -> Result<()> {
    let sections = [
        ("lvm", matches!(spec.kind, PoolKind::Lvm | PoolKind::Drbd), spec.lvm.is_some()),
        ("rbd", spec.kind == PoolKind::Rbd, spec.rbd.is_some()),
        ("san", spec.kind == PoolKind::San, spec.san.is_some()),
    ];
    for (name, is_required, is_given) in sections {
        if is_required != is_given {
            let message = format!("`kind: {name}` and the settings in `{name}` require each other");
            return Err(Error::invalid(format!("spec.{name}"), message));
        }
    }

    if spec.kind.is_block() && spec.path.is_some() {
        return Err(Error::invalid("spec.path", "only a directory pool has a path"));
    }
    Ok(())
}

fn check_replication(settings: &ReplicationSettings) -> Result<()> {
    if !RESYNC_RATES.contains(&settings.resync_rate) {
        let min = RESYNC_RATES.start();
        let max = RESYNC_RATES.end();
        let message = format!("the resync rate must be {min} to {max} per second");
        return Err(Error::invalid("spec.replication.resync_rate", message));
    }
    if !PERIODS.contains(&settings.rebuild_delay) {
        let message = "the rebuild delay must be between a minute and a year";
        return Err(Error::invalid("spec.replication.rebuild_delay", message));
    }
    if settings.verify_interval != Seconds(0) && !PERIODS.contains(&settings.verify_interval) {
        let message = "the interval must be between a minute and a year, or 0 for no verification";
        return Err(Error::invalid("spec.replication.verify_interval", message));
    }
    Ok(())
}

fn check_lvm(request: &Request<'_>, lvm: &LvmPool, shared: bool) -> Result<()> {
    if shared {
        return Err(Error::invalid("spec.shared", "an LVM thin pool cannot be shared")
            .hint("use a replicated pool, a SAN pool, an RBD pool or a shared directory"));
    }
    check_name("spec.lvm.volume_group", &lvm.volume_group, VOLUME_GROUP_MAX)?;
    check_name("spec.lvm.thin_pool", &lvm.thin_pool, NAME_MAX)?;

    let pools = object::try_list::<Pool>(request.state, None)?;
    if let Some(other) = pools.iter().find(|pool| pool.spec.lvm.as_ref() == Some(lvm)) {
        let message = format!("the thin pool belongs to pool \"{}\"", other.name());
        return Err(Error::conflict(message).at("spec.lvm"));
    }
    Ok(())
}

/// Validates the settings of a Ceph pool, which nodes put into command lines and configuration
/// files.
fn check_rbd(rbd: &RbdPool) -> Result<()> {
    check_name("spec.rbd.pool", &rbd.pool, NAME_MAX)?;
    check_name("spec.rbd.user", rbd.user(), NAME_MAX)?;
    if let Some(short) = rbd.user().strip_prefix("client.") {
        let message = format!("give the Ceph user without \"client.\": {short}");
        return Err(Error::invalid("spec.rbd.user", message));
    }

    if rbd.monitors.len() > MONITORS_MAX || !rbd.monitors.iter().all(|monitor| is_address(monitor))
    {
        let message = format!("give up to {MONITORS_MAX} monitors, each as HOST or HOST:PORT");
        return Err(Error::invalid("spec.rbd.monitors", message));
    }

    // Only a newly given key is in plain text. A stored one was checked when it was given.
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
