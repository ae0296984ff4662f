//! The objects that tiering decides on, and the policy of each volume.

use std::collections::BTreeMap;

use novacron_ml::heat::{HISTORY, Method};
use novacron_model::storage::pool::PoolTier;
use novacron_model::storage::snapshot::MEMORY_OF;
use novacron_model::storage::tiering::StorageTier;
use novacron_model::storage::tiering::report::VolumeHeat;
use novacron_model::{Bytes, Name, Object, Pool, Project, TieringPolicy, Vm, Volume};
use novacron_store::{Snapshot, object};

use super::history::IoHistory;

pub(super) struct Inventory {
    pub state: Snapshot,
    pub volumes: Vec<Object<Volume>>,
    /// The pools that have a tier, by name.
    pub pools: BTreeMap<String, (PoolTier, Object<Pool>)>,
    pub policies: Vec<Object<TieringPolicy>>,
    /// By UID.
    vms: BTreeMap<u128, Object<Vm>>,
}

/// The space that a volume uses, and that a move copies.
pub(super) fn size_of_volume(volume: &Object<Volume>) -> Bytes {
    volume.status.data.as_ref().map_or(Bytes(0), |data| data.used.max(Bytes::mib(1)))
}

impl Inventory {
    pub fn read(state: Snapshot) -> Self {
        let mut volumes = object::list::<Volume>(&state, None);
        let vms = object::list(&state, None);
        volumes.retain(|volume| volume.meta.deleting.is_none() && !volume.status.is_read_only());
        Self::with(state, volumes, vms)
    }

    /// Reads only the objects that concern one volume.
    pub fn read_one(state: Snapshot, volume: &Object<Volume>) -> Self {
        let vm = volume.status.attachment.as_ref().and_then(|attachment| {
            let project = volume.meta.project.as_ref()?.as_str();
            let scope = object::get::<Project>(&state, None, project).ok()??.meta.uid;
            object::get::<Vm>(&state, Some(scope), attachment.vm.as_str()).ok()?
        });
        Self::with(state, Vec::new(), vm.into_iter().collect())
    }

    fn with(state: Snapshot, volumes: Vec<Object<Volume>>, vms: Vec<Object<Vm>>) -> Self {
        let pools = object::list::<Pool>(&state, None).into_iter();
        let pools =
            pools.filter_map(|pool| Some((pool.name().to_owned(), (pool.spec.tier?, pool))));
        let pools = pools.collect();
        let policies = object::list(&state, None);
        let vms = vms.into_iter().map(|vm| (vm.meta.uid.as_u128(), vm)).collect();
        Self { state, volumes, pools, policies, vms }
    }

    pub fn vm_of(&self, volume: &Object<Volume>) -> Option<&Object<Vm>> {
        self.vms.get(&volume.status.attachment.as_ref()?.vm_uid.as_u128())
    }

    /// A volume's own label overrides that of its VM.
    pub fn has_label(&self, volume: &Object<Volume>, key: &str, value: &str) -> bool {
        let found =
            volume.meta.labels.get(key).or_else(|| self.vm_of(volume)?.meta.labels.get(key));
        found.is_some_and(|found| found == value)
    }

    pub fn policy_of(&self, volume: &Object<Volume>) -> Option<&Object<TieringPolicy>> {
        // It must stay where its VM's node can read it.
        if volume.meta.annotations.contains_key(MEMORY_OF) {
            return None;
        }

        if self.vm_of(volume).is_some_and(|vm| vm.status.is_site_copy()) {
            return None;
        }

        let project = volume.meta.project.as_ref()?.as_str();
        self.policies.iter().find(|policy| {
            let spec = &policy.spec;
            (spec.projects.is_empty() || spec.projects.iter().any(|name| name == project))
                && spec.selector.iter().all(|(key, value)| self.has_label(volume, key, value))
        })
    }

    pub fn of_policy(&self, policy: &Object<TieringPolicy>) -> Vec<&Object<Volume>> {
        let belongs = |volume: &&Object<Volume>| {
            self.policy_of(volume).is_some_and(|found| found.meta.uid == policy.meta.uid)
        };
        self.volumes.iter().filter(belongs).collect()
    }

    pub fn tier_of_pool(&self, pool: &Name) -> Option<StorageTier> {
        self.pools.get(pool.as_str()).map(|(tier, _)| StorageTier::from(*tier))
    }

    pub fn tier_of(&self, volume: &Object<Volume>) -> Option<StorageTier> {
        let archive = volume.status.is_archived().then_some(StorageTier::Archive);
        archive.or_else(|| self.tier_of_pool(&volume.spec.pool))
    }

    /// Describes the last `steps` steps of the volume at `index` of the history.
    pub fn heat(
        &self,
        volume: &Object<Volume>,
        history: &IoHistory,
        (index, steps): (usize, usize),
        (predicted, method): (f64, Method),
    ) -> VolumeHeat {
        let counts =
            &history.counts[index][history.first[index].max(HISTORY.saturating_sub(steps))..];
        VolumeHeat {
            volume: volume.reference(),
            pool: volume.spec.pool.clone(),
            tier: self.tier_of(volume),
            step: history.step,
            end: history.end,
            operations: counts.iter().map(|count| count.round() as u64).collect(),
            predicted: predicted.round() as u64,
            method: method.name().to_owned(),
        }
    }
}
