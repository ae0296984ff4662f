//! The places for a policy's volumes: each shared pool, and each local pool on each node.

use std::collections::BTreeMap;

use novacron_ml::tiering::Store;
use novacron_model::compute::vm::Ha;
use novacron_model::storage::pool::{PoolTier, PoolUsage};
use novacron_model::storage::tiering::TieringPolicySpec;
use novacron_model::{Object, Volume};

use crate::tiering::inventory::{Inventory, size_of_volume};

/// A pool, and a node unless the pool is shared.
type Place<'a> = (&'a str, Option<&'a str>);

#[derive(Default)]
pub(super) struct Stores<'a> {
    pub capacity: Vec<Store>,
    /// The pool of each store.
    pub pools: Vec<&'a str>,
    pub reach: Vec<Vec<usize>>,
    by_place: BTreeMap<Place<'a>, usize>,
    /// By node, and by whether only shared pools are allowed.
    reach_by_node: BTreeMap<(&'a str, bool), usize>,
}

fn node_of(volume: &Object<Volume>) -> Option<&str> {
    Some(volume.status.location.as_ref()?.node.as_str())
}

/// The bytes until the low and the high watermark.
fn headroom(spec: &TieringPolicySpec, capacity: u64, used: u64) -> [i64; 2] {
    let limit = |percent: u32| (capacity.min(1 << 56) * u64::from(percent) / 100) as i64;
    [spec.low_watermark, spec.high_watermark].map(|percent| limit(percent) - used as i64)
}

impl<'a> Stores<'a> {
    /// Lists the working stores with their headroom, and the stores that each node can reach.
    pub fn new(
        inventory: &'a Inventory,
        spec: &TieringPolicySpec,
        volumes: &[&'a Object<Volume>],
    ) -> Self {
        let mut stores = Self::default();
        for (name, (tier, pool)) in &inventory.pools {
            for entry in pool.status.nodes.iter().filter(|entry| entry.usage.error.is_none()) {
                let node = entry.node.as_str();
                let shared = pool.spec.shared;
                let store = stores.add(
                    (name.as_str(), (!shared).then_some(node)),
                    *tier,
                    spec,
                    &entry.usage,
                );

                // Each node has a second list for VMs that fail over, which need shared pools.
                for only_shared in [false, true] {
                    let next = stores.reach.len();
                    let list = *stores.reach_by_node.entry((node, only_shared)).or_insert(next);
                    stores.reach.resize(next.max(list + 1), Vec::new());
                    if shared || !only_shared {
                        stores.reach[list].push(store);
                    }
                }
            }
        }

        if let Some(capacity) = spec.hot_capacity {
            stores.limit_hot_stores(spec, capacity.0, volumes);
        }
        stores.reserve_for_moves(inventory);
        stores
    }

    fn add(
        &mut self,
        place: Place<'a>,
        tier: PoolTier,
        spec: &TieringPolicySpec,
        usage: &PoolUsage,
    ) -> usize {
        *self.by_place.entry(place).or_insert_with(|| {
            let used = usage.total.0.saturating_sub(usage.free.0);
            let [below_low, below_high] = headroom(spec, usage.total.0, used);
            self.capacity.push(Store { tier: tier as u8, below_low, below_high });
            self.pools.push(place.0);
            self.capacity.len() - 1
        })
    }

    fn find(&self, pool: &'a str, volume: &'a Object<Volume>) -> Option<usize> {
        let local = self.by_place.get(&(pool, node_of(volume)));
        local.or_else(|| self.by_place.get(&(pool, None))).copied()
    }

    fn limit_hot_stores(
        &mut self,
        spec: &TieringPolicySpec,
        capacity: u64,
        volumes: &[&'a Object<Volume>],
    ) {
        let mut used = vec![0; self.capacity.len()];
        for volume in volumes.iter().copied() {
            if let Some(store) = self.find(volume.spec.pool.as_str(), volume) {
                used[store] += size_of_volume(volume).0;
            }
        }

        for (store, used) in self.capacity.iter_mut().zip(used) {
            let [low, high] = headroom(spec, capacity, used);
            if store.tier == PoolTier::Hot as u8 {
                store.below_low = store.below_low.min(low);
                store.below_high = store.below_high.min(high);
            }
        }
    }

    /// Counts the unfinished moves of all policies against their targets.
    fn reserve_for_moves(&mut self, inventory: &'a Inventory) {
        let moves = inventory.policies.iter().flat_map(|policy| &policy.status.moves);
        for entry in moves.filter(|entry| entry.finished.is_none()) {
            let volume =
                inventory.volumes.iter().find(|volume| volume.meta.uid == entry.volume.uid);
            if let Some(store) = volume.and_then(|volume| self.find(entry.to.as_str(), volume)) {
                self.capacity[store].below_low -= entry.bytes.0 as i64;
                self.capacity[store].below_high -= entry.bytes.0 as i64;
            }
        }
    }

    /// A volume's store and the list of its targets. `None` if its pool has no tier or has failed.
    pub fn locate(
        &self,
        inventory: &Inventory,
        volume: &'a Object<Volume>,
    ) -> Option<(usize, usize)> {
        let fails_over = inventory.vm_of(volume).is_some_and(|vm| vm.spec.ha == Ha::Restart);
        let reach = self.reach_by_node.get(&(node_of(volume)?, fails_over))?;
        Some((self.find(volume.spec.pool.as_str(), volume)?, *reach))
    }
}
