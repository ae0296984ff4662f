//! Reads and changes the cluster's settings.

use novacron_model::cluster::settings::{ClusterSettings, ClusterSettingsPatch};
use novacron_model::{Result, Vm, key};
use novacron_store::version::CLUSTER_SETTINGS;
use novacron_store::{Key, Put, Snapshot, Txn};

use super::member::version;
use crate::admission::{Admitted, Request, require_unchanged_record};

pub(crate) const KEY: &str = "cluster/settings";

/// An unreadable record counts as absent.
pub fn read(state: &Snapshot) -> ClusterSettings {
    state.read(KEY).ok().flatten().unwrap_or(ClusterSettings::UPGRADED_CLUSTER)
}

/// Applies a patch, and returns the new settings.
pub fn update(
    request: &Request<'_>,
    patch: ClusterSettingsPatch,
) -> Result<(Admitted, ClusterSettings)> {
    let current = read(request.state);
    let new = ClusterSettings {
        reserve_stopped_vms: patch.reserve_stopped_vms.unwrap_or(current.reserve_stopped_vms),
    };
    let mut txn = Txn::new();
    if new != current {
        version::require(request.state, CLUSTER_SETTINGS, "changing the cluster's settings")?;
        require_unchanged_record(&mut txn, request.state, KEY);
        txn.puts.push(Put::json(Key::new(KEY), &new)?);
    }
    Ok((Admitted::done(txn), new))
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
