//! Chooses the memory transfer method that meets a migration's limits with the least risk.
//!
//! Pre-copy is preferred, with throttling if necessary, because the guest survives any failure.
//! Otherwise post-copy is used, which sends no page more than twice, however busy the guest is.

use novacron_model::compute::vm::migration::MigrationRates;
use novacron_model::compute::vm::{Migration, MigrationMethod, MigrationMode, MigrationStep};
use novacron_model::{Bytes, Node, Time};
use novacron_store::{Snapshot, object};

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
    let node = object::get::<Node>(state, None, node).ok().flatten();
    let report = node.and_then(|node| node.status.report);
    report.iter().flat_map(|report| &report.hypervisors).all(|driver| driver.has(feature))
}

/// Chooses the method and the step after `prepare`: `undo` if the limits cannot be met. `zstd`
/// means that both nodes support compression.
pub(super) fn choose_method(
    migration: &Migration,
    pace: Option<MigrationRates>,
    zstd: bool,
    now: Time,
) -> Migration {
    let planned = |post_copy| plan(migration, post_copy, pace, zstd, now);
    let preferred = planned(migration.mode == MigrationMode::PostCopy);
    if preferred.failure.is_none() || migration.mode != MigrationMode::Auto {
        return preferred;
    }
    Some(planned(true)).filter(|riskier| riskier.failure.is_none()).unwrap_or(preferred)
}

fn plan(
    migration: &Migration,
    post_copy: bool,
    pace: Option<MigrationRates>,
    zstd: bool,
    now: Time,
) -> Migration {
    // QEMU supports multifd together with post-copy only since 10.1.
    let channels = if post_copy { 0 } else { migration.method.channels };
    let method = MigrationMethod { post_copy, channels, compressed: false };
    let step =
        if migration.has_snapshots() { MigrationStep::Snapshots } else { MigrationStep::Copy };
    let mut planned = Migration { step, method, ..migration.clone() };
    let Some(pace) = pace else { return planned };
    let memory_pace = forecast::memory_pace(migration, &pace);
    planned.method.compressed =
        zstd && memory_pace.line.0 < COMPRESSION_RATE.0 * u64::from(channels);
    planned.calm = forecast::needs_no_throttling(&memory_pace, migration.max_downtime_ms);
    planned.pause_ms = Some(forecast::target_downtime_ms(&memory_pace, migration.max_downtime_ms));
    planned.forecast = forecast::of(&planned, &pace);
    planned.failure = forecast::limit_error(&planned, &pace, planned.forecast, now);
    if planned.failure.is_some() {
        planned.step = MigrationStep::Undo;
    }
    planned
}
