//! Usage metering. Each project that uses resources has a meter: its current resources, since when
//! it has had them, and its usage in the current hour.
//!
//! The leader samples every few seconds. A meter is written only when its project's resources
//! change or an hour ends. The transaction that resets the meter also appends the finished hour to
//! the stream, so no hour is duplicated or lost across leader changes.

use std::collections::BTreeMap;

use novacron_model::tenancy::quota::{QuotaResource, QuotaSubject};
use novacron_model::tenancy::usage::{Consumption, HOUR, KEEP, MeterEntry, STREAM, UsagePeriod};
use novacron_model::{Bytes, Project, ProjectName, Result, Seconds, Time, Vm, key};
use novacron_store::{Key, Put, Snapshot, Txn, object};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::admission::require_unchanged_record;
use crate::index;
use crate::tenancy::quota;

/// How often to call [`plan`]. A change is metered up to this much later than it happened.
pub const SAMPLE_INTERVAL: Seconds = Seconds(10);

const METERS: &str = "meter/";
/// A longer gap between samples is treated as a clock error and is not metered.
const GAP_MAX: Seconds = Seconds(31 * 24 * HOUR.0);

/// The resources that a project uses at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Holding {
    cpus: u64,
    memory: Bytes,
    storage: Bytes,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Meter {
    /// Usage in the current hour, up to `since`.
    hour: MeterEntry,
    since: Time,
    holding: Holding,
}

/// Returns one transaction for each meter that needs an update.
pub fn plan(state: &Snapshot, now: Time) -> Result<Vec<Txn>> {
    let mut meters: BTreeMap<Uuid, Meter> =
        meters(state).map(|meter| (meter.hour.uid, meter)).collect();
    let mut txns = Vec::new();
    for project in object::list::<Project>(state, None) {
        let uid = project.meta.uid;
        let project = ProjectName::new(project.name())?;
        let holding = current_resources(state, &project, uid);

        let hour =
            MeterEntry { sequence: 0, time: now, project, uid, used: Consumption::default() };
        let meter =
            meters.remove(&uid).unwrap_or(Meter { hour, since: now, holding: Holding::default() });
        txns.extend(update_meter(state, meter, holding, now)?);
    }

    // Finish the last hour of deleted projects.
    for meter in meters.into_values() {
        txns.extend(update_meter(state, meter, Holding::default(), now)?);
    }
    Ok(txns)
}

/// Usage up to `now` that is not in the stream yet.
pub fn pending(state: &Snapshot, now: Time) -> Vec<MeterEntry> {
    let hours =
        meters(state).flat_map(|mut meter| meter.advance(now).into_iter().chain([meter.hour]));
    hours.filter(has_usage).collect()
}

fn meters(state: &Snapshot) -> impl Iterator<Item = Meter> {
    state.scan(METERS, METERS).filter_map(|record| serde_json::from_str(record.value.get()).ok())
}

fn has_usage(hour: &MeterEntry) -> bool {
    hour.used != Consumption::default()
}

/// The project's storage, and the CPUs and memory of its running guests.
fn current_resources(state: &Snapshot, project: &ProjectName, uid: Uuid) -> Holding {
    /// The hardware of the running guest, if any. The spec may have changed since it started.
    #[derive(Deserialize)]
    struct Runtime {
        hardware: Option<Holding>,
    }

    let storage =
        quota::used(state, &QuotaSubject::Project(project.clone())).remove(&QuotaResource::Storage);
    let mut total = Holding { storage: Bytes(storage.unwrap_or(0)), ..Holding::default() };

    let prefix = key::prefix::<Vm>(Some(uid));
    for record in
        state.scan(&prefix, &prefix).filter(|record| record.key.section() == Some("runtime"))
    {
        if let Ok(Runtime { hardware: Some(guest) }) = serde_json::from_str(record.value.get())
            && !is_lost(state, record.key.object_key())
        {
            total.cpus = total.cpus.saturating_add(guest.cpus);
            total.memory.0 = total.memory.0.saturating_add(guest.memory.0);
        }
    }
    total
}

/// Whether a VM has no node or a lost one, whose last report may be stale.
fn is_lost(state: &Snapshot, vm: &str) -> bool {
    let Some(placement) = state.get(&key::section(vm, crate::compute::vm::PLACEMENT)) else {
        return true;
    };
    let Some((_, node)) = placement.index.iter().find(|(name, _)| name == index::NODE) else {
        return true;
    };

    let mut lost = state.index_keys(index::LOST, index::OPEN, "");
    lost.any(|health| health.object_key().rsplit('/').next() == Some(node.as_str()))
}

/// Returns the transaction that advances a project's meter to `now`, and appends the hours that
/// have ended to the usage history. Returns `None` if nothing needs to be stored.
///
/// A meter accumulates the usage of the current hour. `holding` is the CPUs, memory and storage
/// that the project uses now, and `meter.holding` those at the meter's last update.
fn update_meter(
    state: &Snapshot,
    mut meter: Meter,
    holding: Holding,
    now: Time,
) -> Result<Option<Txn>> {
    // While the hour and the resources stay the same, the usage can be computed again from the
    // stored meter, so the advanced one is not written.
    let ended_hours = meter.advance(now);
    if ended_hours.is_empty() && meter.holding == holding {
        return Ok(None);
    }

    // The precondition keeps two leaders from appending the same hour.
    let mut txn = Txn::new();
    let key = Key::from(format!("{METERS}{}", meter.hour.uid));
    require_unchanged_record(&mut txn, state, key.as_str());
    for hour in ended_hours.into_iter().filter(has_usage) {
        txn.append_entry(STREAM, KEEP, &hour)?;
    }

    // A project without resources needs no meter, once all its usage is in the stream.
    if holding == Holding::default() && !has_usage(&meter.hour) {
        return Ok(Some(txn.delete(key)));
    }
    txn.puts.push(Put::json(key, &Meter { holding, ..meter })?);
    Ok(Some(txn))
}

impl Meter {
    /// Advances the meter to `now` and returns the hours that ended. If the clock was set back,
    /// time that was already metered is not counted again.
    fn advance(&mut self, now: Time) -> Vec<MeterEntry> {
        if now > self.since.plus(GAP_MAX) || self.since > now.plus(GAP_MAX) {
            return vec![self.reset(now)];
        }

        let mut ended = Vec::new();
        loop {
            let end = UsagePeriod::Hour.start(self.since).plus(HOUR);
            self.hour.used += self.holding.usage_over(now.min(end).since(self.since));
            if now < end {
                self.since = self.since.max(now);
                return ended;
            }

            ended.push(self.reset(end));
            // No sample for a whole hour: the volumes existed, but guests may not have run.
            if end.plus(HOUR) <= now {
                self.holding = Holding { storage: self.holding.storage, ..Holding::default() };
            }
        }
    }

    /// Resets the meter at `time` and returns the previous usage.
    fn reset(&mut self, time: Time) -> MeterEntry {
        let previous = self.hour.clone();
        self.since = time;
        self.hour.time = time;
        self.hour.used = Consumption::default();
        previous
    }
}

impl Holding {
    #[expect(clippy::cast_precision_loss, reason = "exact up to 8 PiB")]
    fn usage_over(self, millis: u64) -> Consumption {
        let hours = millis as f64 / (HOUR.0 * 1000) as f64;
        let gib = |bytes: Bytes| bytes.0 as f64 / Bytes::gib(1).0 as f64;
        Consumption {
            vcpu_hours: self.cpus as f64 * hours,
            memory_gib_hours: gib(self.memory) * hours,
            storage_gib_hours: gib(self.storage) * hours,
        }
    }
}
