//! Chooses the memory transfer method that meets a migration's limits with the least risk.
//!
//! Pre-copy is preferred, with throttling if necessary, because the guest survives any failure.
//! Otherwise post-copy is used, which sends no page more than twice, however busy the guest is.

use novacron_model::compute::vm::migration::MigrationRates;
use novacron_model::compute::vm::{Migration, MigrationMethod, MigrationMode, MigrationStep};
use novacron_model::{Bytes, Node, Time};
use novacron_store::{ReadExt, Snapshot, object};

use super::forecast;

/// A multifd channel keeps about two CPUs busy on each node, and most CPUs must be left to guests.
const CPUS_PER_CHANNEL: u32 = 8;
const CHANNELS_MAX: u32 = 8;
/// Minimum compression throughput of one channel, per second. On a faster link, compression would
/// be the bottleneck.
const COMPRESSION_RATE: Bytes = Bytes::mib(125);

/// The number of multifd channels, given the CPU count of the smaller node.
pub(crate) fn channels(cpus: u32) -> u32 {
    (cpus / CPUS_PER_CHANNEL).clamp(1, CHANNELS_MAX)
}

/// Whether the node does not report `feature` as missing from its hypervisor's build.
pub(crate) fn hypervisor_has(state: &Snapshot, node: &str, feature: &str) -> bool {
    let node = object::get::<Node>(state, None, node).skip_undecodable();
    let report = node.and_then(|node| node.status.report);
    report.iter().flat_map(|report| &report.hypervisors).all(|driver| driver.has(feature))
}

/// Chooses the method and the step after `prepare`: `undo` if the limits cannot be met.
/// `can_compress` means that both nodes support compression.
pub(super) fn choose_method(
    migration: &Migration,
    rates: Option<MigrationRates>,
    can_compress: bool,
    now: Time,
) -> Migration {
    let post_copy = migration.mode == MigrationMode::PostCopy;
    let preferred = plan_transfer(migration, post_copy, rates, can_compress, now);
    if preferred.failure.is_none() || migration.mode != MigrationMode::Auto {
        return preferred;
    }

    // If a post-copy misses the limits too, the user gets the error of the pre-copy.
    let post_copy = true;
    let fallback = plan_transfer(migration, post_copy, rates, can_compress, now);
    if fallback.failure.is_none() { fallback } else { preferred }
}

/// Returns the migration with the settings, forecast and next step of a pre-copy or a post-copy. If
/// the forecast misses the migration's limits, that step is `Undo`, and `failure` says why.
fn plan_transfer(
    migration: &Migration,
    post_copy: bool,
    rates: Option<MigrationRates>,
    can_compress: bool,
    now: Time,
) -> Migration {
    // A post-copy never uses multifd channels, because QEMU before 10.1 cannot combine the two.
    let channels = if post_copy { 0 } else { migration.method.channels };
    let method = MigrationMethod { post_copy, channels, compressed: false };
    // Disk files that contain snapshots are copied first, before the target starts its QEMU.
    let step =
        if migration.has_snapshots() { MigrationStep::Snapshots } else { MigrationStep::Copy };
    let mut planned = Migration { step, method, ..migration.clone() };

    // Without measurements there is no forecast to check against the limits.
    let Some(rates) = rates else { return planned };
    let memory_rates = forecast::memory_rates(migration, &rates);

    // Compression helps only if it is faster than the link, whose bandwidth is `line`. It runs in
    // the multifd channels, so a post-copy has none.
    let compression_rate = COMPRESSION_RATE.0 * u64::from(channels);
    planned.method.compressed = can_compress && memory_rates.line.0 < compression_rate;
    // `calm` means that the copy converges without throttling the guest. `pause_ms` is the downtime
    // that the last pass aims for.
    planned.calm = forecast::needs_no_throttling(&memory_rates, migration.max_downtime_ms);
    planned.pause_ms = Some(forecast::target_downtime_ms(&memory_rates, migration.max_downtime_ms));

    planned.forecast = forecast::predict(&planned, &rates);
    planned.failure = forecast::limit_error(&planned, &rates, planned.forecast, now);
    if planned.failure.is_some() {
        planned.step = MigrationStep::Undo;
    }
    planned
}
