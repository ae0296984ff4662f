//! Reads and changes the cluster's settings.

pub(crate) use novacron_model::cluster::settings::KEY;
use novacron_model::cluster::settings::{
    ClusterSettings, ClusterSettingsPatch, HA_RESERVE_MAX, HA_TIMEOUTS,
};
use novacron_model::network::egress;
use novacron_model::{Error, Node, Result, Seconds, Vm, key};
use novacron_store::version::{
    CLUSTER_NAME, CLUSTER_SETTINGS, FROZEN_GUESTS, GUEST_EGRESS, NODE_CONDITIONS, RECOVERY,
};
use novacron_store::{Key, Put, Snapshot, Txn, object};

use super::member::version;
use crate::admission::{Admitted, Request, require_unchanged_record};
use crate::storage::storage_placement::is_witness;

const NAME_CHARS_MAX: usize = 40;

/// The settings. Fails if they cannot be decoded.
pub fn try_read(state: &Snapshot) -> Result<ClusterSettings> {
    Ok(state.read(KEY)?.unwrap_or(ClusterSettings::UPGRADED_CLUSTER))
}

/// The settings for decisions that must go on, such as leases and failovers. If they cannot be
/// decoded, guests stay restricted and encrypted, as the agents assume, and none is evacuated.
pub fn read(state: &Snapshot) -> ClusterSettings {
    try_read(state).unwrap_or(ClusterSettings {
        encrypt_overlay: true,
        restrict_egress: true,
        ..ClusterSettings::UPGRADED_CLUSTER
    })
}

/// Validates a patch of the cluster's settings. Returns the transaction that stores them, which is
/// empty if nothing changes, and the new settings.
pub fn update(
    request: &Request<'_>,
    patch: ClusterSettingsPatch,
) -> Result<(Admitted, ClusterSettings)> {
    let current = try_read(request.state)?;
    let new = ClusterSettings {
        reserve_stopped_vms: patch.reserve_stopped_vms.unwrap_or(current.reserve_stopped_vms),
        encrypt_overlay: patch.encrypt_overlay.unwrap_or(current.encrypt_overlay),
        ha_timeout_seconds: patch.ha_timeout_seconds.unwrap_or(current.ha_timeout_seconds),
        restrict_egress: patch.restrict_egress.unwrap_or(current.restrict_egress),
        egress_links: patch.egress_links.unwrap_or_else(|| current.egress_links.clone()),
        evacuate_impaired_nodes: patch
            .evacuate_impaired_nodes
            .unwrap_or(current.evacuate_impaired_nodes),
        ha_reserve: patch.ha_reserve.unwrap_or(current.ha_reserve),
        name: patch.name.map_or_else(|| current.name.clone(), |name| name.trim().to_owned()),
    };
    if new == current {
        return Ok((Admitted::done(Txn::new()), new));
    }

    version::require(request.state, CLUSTER_SETTINGS, "changing the cluster's settings")?;
    if new.encrypt_overlay && !current.encrypt_overlay {
        require_wireguard(request.state)?;
    }
    if new.ha_timeout_seconds != current.ha_timeout_seconds {
        check_ha_timeout(request.state, new.ha_timeout_seconds)?;
    }
    if new.restrict_egress != current.restrict_egress || new.egress_links != current.egress_links {
        egress::check_links(&new.egress_links)?;
        version::require(request.state, GUEST_EGRESS, "restricting the egress of guests")?;
    }
    if new.evacuate_impaired_nodes && !current.evacuate_impaired_nodes {
        version::require(request.state, NODE_CONDITIONS, "evacuating impaired nodes")?;
    }
    if new.ha_reserve > current.ha_reserve {
        check_ha_reserve(request.state, new.ha_reserve)?;
    }
    if new.name != current.name && !new.name.is_empty() {
        check_name(request.state, &new.name)?;
    }

    let mut txn = Txn::new();
    require_unchanged_record(&mut txn, request.state, KEY);
    // The stored form omits the fields that the active cluster version does not have.
    txn.puts.push(Put::json(Key::new(KEY), &stored_form(request.state, &new))?);
    Ok((Admitted::done(txn), new))
}

fn check_ha_timeout(state: &Snapshot, timeout: Seconds) -> Result<()> {
    if !HA_TIMEOUTS.contains(&timeout.0) {
        let (least, most) = HA_TIMEOUTS.into_inner();
        let message = format!("the HA timeout must be {least} to {most} seconds");
        return Err(Error::invalid("ha_timeout_seconds", message));
    }
    version::require(state, FROZEN_GUESTS, "changing the HA timeout")
}

fn check_ha_reserve(state: &Snapshot, hosts: u32) -> Result<()> {
    if hosts > HA_RESERVE_MAX {
        let message = format!("the HA reserve must be at most {HA_RESERVE_MAX} hosts");
        return Err(Error::invalid("ha_reserve", message));
    }
    version::require(state, RECOVERY, "an HA reserve")
}

fn check_name(state: &Snapshot, name: &str) -> Result<()> {
    if name.chars().count() > NAME_CHARS_MAX || name.contains(char::is_control) {
        let message = format!("the name must be one line of at most {NAME_CHARS_MAX} characters");
        return Err(Error::invalid("name", message));
    }
    version::require(state, CLUSTER_NAME, "naming the cluster")
}

/// The settings without the fields that the active version does not have.
fn stored_form(state: &Snapshot, settings: &ClusterSettings) -> serde_json::Value {
    let mut stored = serde_json::json!(settings);
    if !version::is_active(state, FROZEN_GUESTS)
        && let Some(fields) = stored.as_object_mut()
    {
        fields.remove("ha_timeout_seconds");
    }

    // A state restore lowers the active version, and must not lift the restriction.
    if !version::is_active(state, GUEST_EGRESS)
        && !settings.restrict_egress
        && let Some(fields) = stored.as_object_mut()
    {
        fields.remove("restrict_egress");
        fields.remove("egress_links");
    }

    if !settings.evacuate_impaired_nodes
        && let Some(fields) = stored.as_object_mut()
    {
        fields.remove("evacuate_impaired_nodes");
    }
    if settings.ha_reserve == 0
        && let Some(fields) = stored.as_object_mut()
    {
        fields.remove("ha_reserve");
    }
    stored
}

/// Fails if a node lacks WireGuard, because its guests would lose their networks.
fn require_wireguard(state: &Snapshot) -> Result<()> {
    for node in object::try_list::<Node>(state, None)? {
        let Some(report) = &node.status.report else { continue };
        let lacks_wireguard = !report.simulated && !report.supports_wireguard;
        if lacks_wireguard && !is_witness(state, node.name()) {
            let message = format!("node \"{}\" cannot encrypt the overlay", node.name());
            let hint = "`novacron doctor` on that node names what it lacks";
            return Err(Error::conflict(message).hint(hint));
        }
    }
    Ok(())
}

/// Stores the settings of a cluster that is being formed. A store that has VMs comes from a version
/// without members, and keeps its behaviour.
pub(super) fn initialize(txn: &mut Txn, state: &Snapshot) -> Result<()> {
    let prefix = key::prefix::<Vm>(None);
    if state.scan(&prefix, &prefix).next().is_none() {
        txn.puts.push(Put::json(Key::new(KEY), &ClusterSettings::NEW_CLUSTER)?);
    }
    Ok(())
}

/// The objects to reconcile when the settings change.
pub(crate) fn affected_keys(state: &Snapshot) -> Vec<Key> {
    let prefix = key::prefix::<Vm>(None);
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    specs.map(|record| record.key.clone()).collect()
}
