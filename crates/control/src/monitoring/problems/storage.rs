//! The symptoms of pools, volumes, images and snapshots.

use novacron_model::monitoring::problem::ProblemReason::{AtRisk, Blocked, Degraded, Failed};
use novacron_model::storage::image::ImageState;
use novacron_model::storage::pool::PoolState;
use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::storage::volume::VolumeState;
use novacron_model::{Image, Object, Pool, Snapshot, Volume};

use super::symptom::Symptom;
use crate::admission::Resource;
use crate::monitoring::checks::{POOL_FILLING, high_pool_usage};
use crate::monitoring::impairments::NODE_IMPAIRED;
use crate::storage::replication::monitoring::DEGRADED;

pub(super) fn pool(state: &novacron_store::Snapshot, pool: &mut Object<Pool>) -> Vec<Symptom> {
    match pool.status.state {
        PoolState::Pending => Vec::new(),
        PoolState::Ready => ready_pool(pool),
        PoolState::Failed => {
            // This derives a SAN pool's reason. It also reads every volume, so other pools skip it.
            Pool::complete(state, pool);
            vec![Symptom::critical(Failed, "has failed").because(pool.status.reason.as_deref())]
        }
    }
}

/// Checks each node's report, because the pool's total hides a full or broken node.
fn ready_pool(pool: &Object<Pool>) -> Vec<Symptom> {
    let mut symptoms = Vec::new();
    let pool_label = ("pool", pool.name());
    for report in &pool.status.nodes {
        let node = report.node.as_str();
        if let Some(error) = &report.usage.error {
            let predicate = format!("cannot be used on node \"{node}\": {error}");
            let labels = [("node", node), ("condition", "pool"), ("name", pool.name())];
            symptoms
                .push(Symptom::warning(Degraded, predicate).alerted_by(&NODE_IMPAIRED, &labels));
        } else if !pool.spec.shared
            && let Some(usage) = high_pool_usage(&report.usage)
        {
            let symptom = Symptom::warning(AtRisk, format!("on node \"{node}\" {usage}"));
            symptoms.push(symptom.alerted_by(&POOL_FILLING, &[pool_label, ("node", node)]));
        }
    }

    if pool.spec.shared
        && let Some(usage) = pool.status.nodes.iter().find_map(|node| high_pool_usage(&node.usage))
    {
        symptoms.push(Symptom::warning(AtRisk, usage).alerted_by(&POOL_FILLING, &[pool_label]));
    }
    symptoms
}

pub(super) fn volume(volume: &Object<Volume>) -> Vec<Symptom> {
    let data = volume.status.data.as_ref();
    let doubt = data.and_then(|data| data.lost_write_warning(&volume.meta));
    let doubt = doubt.map(|cause| Symptom::warning(AtRisk, format!("needs a check: {cause}")));
    volume_state(volume).into_iter().chain(doubt).collect()
}

fn volume_state(volume: &Object<Volume>) -> Option<Symptom> {
    let reason = volume.status.reason.as_deref();
    match volume.status.state {
        VolumeState::Failed => Some(Symptom::critical(Failed, "has failed").because(reason)),
        VolumeState::Growing if reason.is_some() => {
            Some(Symptom::warning(Blocked, "cannot grow").because(reason))
        }
        VolumeState::Ready | VolumeState::Growing => {
            let cause = volume.status.degradation()?;
            let symptom = Symptom::warning(Degraded, format!("is degraded: {cause}"));
            Some(symptom.alerted_by(&DEGRADED, &[("volume", volume.name())]))
        }
        VolumeState::Creating | VolumeState::Archived | VolumeState::Deleting => None,
    }
}

pub(super) fn image(image: &Object<Image>) -> Option<Symptom> {
    let symptom = match image.status.state {
        ImageState::Failed => Symptom::warning(Failed, "has failed"),
        ImageState::Importing | ImageState::Ready | ImageState::Deleting => return None,
    };
    Some(symptom.because(image.status.reason.as_deref()))
}

pub(super) fn snapshot(snapshot: &Object<Snapshot>) -> Option<Symptom> {
    let symptom = match snapshot.status.state {
        SnapshotState::Failed => Symptom::warning(Failed, "has failed"),
        SnapshotState::Creating | SnapshotState::Ready | SnapshotState::Deleting => return None,
    };
    Some(symptom.because(snapshot.status.reason.as_deref()))
}
