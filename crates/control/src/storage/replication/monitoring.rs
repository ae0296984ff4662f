//! The metric series and the built-in alert rule of replicated volumes.

use novacron_model::monitoring::alert::Severity;
use novacron_model::monitoring::collect::{Scrape, float};
use novacron_model::storage::pool::PoolKind;
use novacron_model::{Object, Pool, ProjectName, Seconds, Time, Volume};
use novacron_store::{Snapshot, object};

use crate::index;
use crate::monitoring::Finding;
use crate::monitoring::built_in::{BuiltIn, Check};

pub(crate) const DEGRADED: BuiltIn = BuiltIn {
    name: "volume-degraded",
    description: "A replicated volume has fewer than two current copies.",
    severity: Severity::Warning,
    pending: Seconds(60),
    check: Check::State(degraded),
};

pub(crate) fn has_pool(state: &Snapshot) -> bool {
    object::list::<Pool>(state, None).iter().any(|pool| pool.spec.kind == PoolKind::Drbd)
}

/// The volumes that are in a replicated pool. One that is moving there still has its source.
fn replicated_volumes(state: &Snapshot) -> Vec<Object<Volume>> {
    let pools = object::list::<Pool>(state, None);
    let replicated = pools.iter().filter(|pool| pool.spec.kind == PoolKind::Drbd);
    let volumes_of = |pool: &Object<Pool>| {
        let mut volumes = object::indexed::<Volume>(state, index::POOL, pool.name());
        volumes.retain(|volume| volume.spec.pool.as_str() == pool.name());
        volumes.dedup_by_key(|volume| volume.meta.uid);
        volumes
    };
    replicated.flat_map(volumes_of).filter(|volume| volume.meta.deleting.is_none()).collect()
}

fn project(volume: &Object<Volume>) -> &str {
    volume.meta.project.as_ref().map_or("", ProjectName::as_str)
}

fn degraded(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let finding = |volume: &Object<Volume>| {
        let name = volume.name();
        let reason = volume.status.degradation()?;
        let finding = Finding::new(format!("volume \"{name}\" is degraded: {reason}"));
        Some(finding.label("volume", name).in_project(project(volume)))
    };
    replicated_volumes(state).iter().filter_map(finding).collect()
}

/// Adds the series of the whole cluster.
pub fn collect(state: &Snapshot, out: &mut Scrape) {
    for volume in &replicated_volumes(state) {
        let Some((placement, set)) = volume.status.replication() else { continue };
        let labels = [
            ("project", project(volume)),
            ("volume", volume.name()),
            ("pool", placement.pool.as_str()),
        ];
        out.record("novacron_volume_current_replicas", &labels, float(set.current.len() as u64));

        let replicas = &volume.status.replicas;
        if let Some(percent) = replicas.iter().find_map(|replica| replica.resync_percent) {
            out.record("novacron_volume_resync_ratio", &labels, f64::from(percent) / 100.0);
        }
        if let Some(verification) = set.verification {
            let mismatched = float(verification.mismatched_bytes.0);
            out.record("novacron_volume_mismatched_bytes", &labels, mismatched);
        }
    }
}
