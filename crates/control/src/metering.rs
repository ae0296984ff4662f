//! A meter for each project that has anything: what that is, since when, and what it has come to in this hour.
//!
//! The leader looks every few seconds. A meter is written only when its project has something else than before, and
//! when an hour is over. That hour goes into the stream by the transaction that sets the meter back, so however
//! leaders change none is told twice or left out.

use std::collections::BTreeMap;

use novacron_model::quota::{Counted, Holder};
use novacron_model::usage::{Consumption, HOUR, KEEP, MeterEntry, STREAM, UsagePeriod};
use novacron_model::{Bytes, Project, ProjectName, Result, Seconds, Time, Vm, key};
use novacron_store::{Key, Put, Snapshot, Txn, object};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::admission::unchanged_record;
use crate::{index, quota};

/// How often [`plan`] is to be asked: a change counts up to so much later than it happened.
pub const LOOK_EVERY: Seconds = Seconds(10);

const METERS: &str = "meter/";
/// A longer time without a look is taken for a clock that was wrong, and counts nothing.
const GAP_MAX: Seconds = Seconds(31 * 24 * HOUR.0);

/// What a project has at a moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Holding {
    cpus: u64,
    memory: Bytes,
    storage: Bytes,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Meter {
    /// This hour, up to `since`.
    hour: MeterEntry,
    since: Time,
    holding: Holding,
}

/// One transaction for each meter that is to be written.
pub fn plan(at: &Snapshot, now: Time) -> Result<Vec<Txn>> {
    let mut meters: BTreeMap<Uuid, Meter> = meters(at).map(|it| (it.hour.uid, it)).collect();
    let mut txns = Vec::new();
    for project in object::list::<Project>(at, None) {
        let (uid, project) = (project.meta.uid, ProjectName::new(project.name())?);
        let holding = holding(at, &project, uid);
        let hour =
            MeterEntry { sequence: 0, time: now, project, uid, used: Consumption::default() };
        let meter =
            meters.remove(&uid).unwrap_or(Meter { hour, since: now, holding: Holding::default() });
        txns.extend(step(at, meter, holding, now)?);
    }
    // The last hour of projects that are gone.
    for meter in meters.into_values() {
        txns.extend(step(at, meter, Holding::default(), now)?);
    }
    Ok(txns)
}

/// What has been used until now and is not in the stream yet.
pub fn pending(at: &Snapshot, now: Time) -> Vec<MeterEntry> {
    let hours = meters(at).flat_map(|mut meter| meter.advance(now).into_iter().chain([meter.hour]));
    hours.filter(counts).collect()
}

fn meters(at: &Snapshot) -> impl Iterator<Item = Meter> {
    at.scan(METERS, METERS).filter_map(|record| serde_json::from_str(record.value.get()).ok())
}

fn counts(hour: &MeterEntry) -> bool {
    hour.used != Consumption::default()
}

fn holding(at: &Snapshot, project: &ProjectName, uid: Uuid) -> Holding {
    /// What the guest was given, as long as there is one; its spec may ask for something else by now.
    #[derive(Deserialize)]
    struct Runtime {
        hardware: Option<Holding>,
    }
    let storage = quota::used(at, &Holder::Project(project.clone())).remove(&Counted::Storage);
    let mut all = Holding { storage: Bytes(storage.unwrap_or(0)), ..Holding::default() };
    let prefix = key::prefix::<Vm>(Some(uid));
    for record in at.scan(&prefix, &prefix).filter(|record| record.key.section() == Some("runtime"))
    {
        if let Ok(Runtime { hardware: Some(guest) }) = serde_json::from_str(record.value.get())
            && !is_lost(at, record.key.family())
        {
            all.cpus = all.cpus.saturating_add(guest.cpus);
            all.memory.0 = all.memory.0.saturating_add(guest.memory.0);
        }
    }
    all
}

/// Whether a VM has no node, or one that is lost: what that said last may not be so any more.
fn is_lost(at: &Snapshot, vm: &str) -> bool {
    let placement = at.get(&key::section(vm, crate::vm::PLACEMENT));
    let node = placement.and_then(|it| it.index.iter().find(|(name, _)| name == index::NODE));
    node.is_none_or(|(_, node)| {
        let mut lost = at.index_keys(index::LOST, index::OPEN, "");
        lost.any(|health| health.family().rsplit('/').next() == Some(node))
    })
}

fn step(at: &Snapshot, mut meter: Meter, holding: Holding, now: Time) -> Result<Option<Txn>> {
    let ended = meter.advance(now);
    if ended.is_empty() && meter.holding == holding {
        return Ok(None);
    }
    let (mut txn, key) = (Txn::new(), Key::from(format!("{METERS}{}", meter.hour.uid)));
    unchanged_record(&mut txn, at, key.as_str());
    for hour in ended.into_iter().filter(counts) {
        txn.tell(STREAM, KEEP, &hour)?;
    }
    if holding == Holding::default() && !counts(&meter.hour) {
        return Ok(Some(txn.delete(key)));
    }
    txn.puts.push(Put::json(key, &Meter { holding, ..meter })?);
    Ok(Some(txn))
}

impl Meter {
    /// Counts up to a moment; gives the hours that have ended on the way. After a clock was set back it waits for the
    /// time that it has counted already.
    fn advance(&mut self, now: Time) -> Vec<MeterEntry> {
        if now > self.since.plus(GAP_MAX) || self.since > now.plus(GAP_MAX) {
            return vec![self.begin(now)];
        }
        let mut ended = Vec::new();
        loop {
            let end = UsagePeriod::Hour.start(self.since).plus(HOUR);
            self.hour.used += self.holding.over(now.min(end).since(self.since));
            if now < end {
                self.since = self.since.max(now);
                return ended;
            }
            ended.push(self.begin(end));
            // Nobody has looked for a whole hour: volumes were there, but guests may not have been.
            if end.plus(HOUR) <= now {
                self.holding = Holding { storage: self.holding.storage, ..Holding::default() };
            }
        }
    }

    /// Counts anew from a moment on; gives what was counted before.
    fn begin(&mut self, time: Time) -> MeterEntry {
        let former = self.hour.clone();
        (self.since, self.hour.time, self.hour.used) = (time, time, Consumption::default());
        former
    }
}

impl Holding {
    #[expect(clippy::cast_precision_loss, reason = "exact up to 8 PiB")]
    fn over(self, millis: u64) -> Consumption {
        let hours = millis as f64 / (HOUR.0 * 1000) as f64;
        let gib = |bytes: Bytes| bytes.0 as f64 / Bytes::gib(1).0 as f64;
        Consumption {
            vcpu_hours: self.cpus as f64 * hours,
            memory_gib_hours: gib(self.memory) * hours,
            storage_gib_hours: gib(self.storage) * hours,
        }
    }
}
