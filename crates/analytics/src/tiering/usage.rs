//! The capacity, use and cost of each tier.

use novacron_model::storage::tiering::StorageTier;
use novacron_model::storage::tiering::report::{TierUsage, TieringPlan, TieringReport};
use novacron_model::{Bytes, Name, Object, Pool, Volume};

use super::inventory::{Inventory, size_of_volume};

fn price(pool: &Object<Pool>) -> Option<f64> {
    Some(pool.spec.cost?.per_gib_month() / Bytes::GIB as f64)
}

pub(super) fn report(inventory: &Inventory, plans: Vec<TieringPlan>) -> TieringReport {
    let of_pools = [StorageTier::Hot, StorageTier::Warm, StorageTier::Cold];
    let mut tiers: Vec<TierUsage> = of_pools.map(|tier| of_tier(inventory, tier)).into();
    let cost: Option<f64> = tiers.iter().map(|tier| tier.monthly_cost).sum();
    tiers.push(of_archive(inventory));
    tiers.retain(|tier| !tier.pools.is_empty());

    let highest = inventory.pools.values().filter_map(|(_, pool)| price(pool)).reduce(f64::max);
    let used: f64 = tiers.iter().map(|tier| tier.used.0 as f64).sum();
    let monthly_saving = highest.zip(cost).map(|(highest, cost)| (used * highest - cost).max(0.0));
    TieringReport { tiers, monthly_saving, plans }
}

fn empty(tier: StorageTier, monthly_cost: Option<f64>) -> TierUsage {
    let (capacity, free, used) = Default::default();
    TierUsage { tier, pools: Vec::new(), capacity, free, volumes: 0, used, monthly_cost }
}

fn of_tier(inventory: &Inventory, tier: StorageTier) -> TierUsage {
    let mut usage = empty(tier, Some(0.0));
    for (_, pool) in
        inventory.pools.values().filter(|(pool_tier, _)| StorageTier::from(*pool_tier) == tier)
    {
        let is_inside = |volume: &&Object<Volume>| {
            volume.spec.pool.as_str() == pool.name() && !volume.status.is_archived()
        };
        let volumes: Vec<_> = inventory.volumes.iter().filter(is_inside).collect();
        let used: u64 = volumes.iter().map(|volume| size_of_volume(volume).0).sum();

        usage.pools.extend(Name::new(pool.name()).ok());
        usage.volumes += volumes.len();
        usage.used.0 += used;
        let cost = usage.monthly_cost.zip(price(pool));
        usage.monthly_cost = cost.map(|(sum, price)| sum + used as f64 * price);
        if let Some(space) = &pool.status.usage {
            usage.capacity.0 += space.total.0;
            usage.free.0 += space.free.0;
        }
    }
    usage
}

fn of_archive(inventory: &Inventory) -> TierUsage {
    let mut usage = empty(StorageTier::Archive, None);
    for status in inventory.volumes.iter().map(|volume| &volume.status) {
        let Some(archive) = status.archive.as_ref().filter(|_| status.is_archived()) else {
            continue;
        };
        if !usage.pools.contains(&archive.repository) {
            usage.pools.push(archive.repository.clone());
        }
        usage.volumes += 1;
        usage.used.0 += status.archive_report().map_or(0, |progress| progress.stored.0);
    }
    usage
}
