//! Reads and changes the cluster's settings.

pub(crate) use novacron_model::cluster::settings::KEY;
use novacron_model::cluster::settings::{ClusterSettings, ClusterSettingsPatch};
use novacron_model::{Error, Node, Object, Result, Vm, key};
use novacron_store::version::CLUSTER_SETTINGS;
use novacron_store::{Key, Put, Snapshot, Txn, object};

use super::member::version;
use crate::admission::{Admitted, Request, require_unchanged_record};
use crate::storage::storage_placement::is_witness;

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
        encrypt_overlay: patch.encrypt_overlay.unwrap_or(current.encrypt_overlay),
    };
    let mut txn = Txn::new();
    if new != current {
        version::require(request.state, CLUSTER_SETTINGS, "changing the cluster's settings")?;
        if new.encrypt_overlay && !current.encrypt_overlay {
            require_wireguard(request.state)?;
        }
        require_unchanged_record(&mut txn, request.state, KEY);
        txn.puts.push(Put::json(Key::new(KEY), &new)?);
    }
    Ok((Admitted::done(txn), new))
}

/// The guests of a node without WireGuard would lose their networks.
fn require_wireguard(state: &Snapshot) -> Result<()> {
    let lacks_it = |node: &&Object<Node>| {
        let report = node.status.report.as_ref();
        report.is_some_and(|report| !report.simulated && !report.supports_wireguard)
            && !is_witness(state, node.name())
    };
    object::list::<Node>(state, None).iter().find(lacks_it).map_or(Ok(()), |node| {
        let message = format!("node \"{}\" cannot encrypt the overlay", node.name());
        Err(Error::conflict(message).hint("`novacron doctor` on that node names what it lacks"))
    })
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
