//! The order of a VM's backups, also if some were taken under a wrong clock.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::BackupData;
use crate::units::{Seconds, Time};

/// How far a node's clock may be ahead before the time of its backups is not believed.
pub const CLOCK_SKEW_MAX: Seconds = Seconds(300);
const PREDECESSORS_MAX: usize = 8;

/// Whether a time cannot be right, because it is in the future.
pub fn is_future(time: Time, now: Time) -> bool {
    time > now.plus(CLOCK_SKEW_MAX)
}

/// The [`BackupData::predecessors`] of a new backup, given the VM's existing ones.
pub fn predecessors<'a>(existing: impl Iterator<Item = &'a BackupData>) -> Vec<Uuid> {
    let mut by_time: Vec<(Time, Uuid)> = existing.map(|data| (data.taken, data.id)).collect();
    by_time.sort_unstable();
    by_time.dedup();
    by_time.into_iter().rev().take(PREDECESSORS_MAX).map(|(_, id)| id).collect()
}

/// The backup that was taken last. That is the one with the latest time that is not in the future,
/// unless another one is known to have followed it.
pub fn newest<'a>(
    backups: impl Iterator<Item = &'a BackupData>,
    now: Time,
) -> Option<&'a BackupData> {
    let mut rest: Vec<&BackupData> = backups.collect();
    rest.sort_by_key(|data| (!is_future(data.taken, now), data.taken));
    let mut newest = rest.pop()?;
    while let Some(next) = rest.iter().rposition(|data| data.predecessors.contains(&newest.id)) {
        newest = rest.remove(next);
    }
    Some(newest)
}

/// Those of the last `count` backups that come after one with a later time. A comparison of times
/// would take them for older than they are.
pub fn last_with_earlier_time(
    mut backups: Vec<&BackupData>,
    count: u32,
    now: Time,
) -> Vec<&BackupData> {
    let times: BTreeMap<Uuid, Time> = backups.iter().map(|data| (data.id, data.taken)).collect();
    let follows_later_time =
        |data: &&BackupData| data.predecessors.iter().any(|id| times.get(id) > Some(&data.taken));
    if !backups.iter().any(follows_later_time) {
        return Vec::new();
    }

    let mut last = Vec::new();
    for _ in 0..count {
        let Some(next) = newest(backups.iter().copied(), now) else { break };
        backups.retain(|data| data.id != next.id);
        last.push(next);
    }
    last.retain(follows_later_time);
    last
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Bytes;
    use crate::storage::snapshot::Consistency;

    const HOUR: i64 = 3_600_000;

    /// Backups taken in this order, each with the hour that its clock showed.
    fn series(hours: &[i64]) -> Vec<BackupData> {
        let mut all: Vec<BackupData> = Vec::new();
        for (hour, id) in hours.iter().zip(0..) {
            all.push(BackupData {
                id: Uuid::from_u128(id),
                vm_uid: Uuid::nil(),
                taken: Time(hour * HOUR),
                consistency: Consistency::Crash,
                crash_reason: None,
                disks: Vec::new(),
                read: Bytes(0),
                stored: Bytes(0),
                duration_ms: 0,
                predecessors: predecessors(all.iter()),
                locked_until: None,
                is_archive: false,
            });
        }
        all
    }

    #[test]
    fn the_last_backup_is_the_newest_whatever_the_clock_showed() {
        for hours in [&[1, 2][..], &[900, 2], &[1, 900], &[1, 900, 2], &[8, 1], &[8, 2, 1, 900, 3]]
        {
            let all = series(hours);
            for now in [10, 1000] {
                assert_eq!(newest(all.iter(), Time(now * HOUR)), all.last(), "{hours:?} at {now}");
            }
        }
    }

    #[test]
    fn without_predecessors_a_time_in_the_future_loses() {
        let mut all = series(&[900, 2]);
        all[1].predecessors.clear();
        assert_eq!(newest(all.iter(), Time(10 * HOUR)), all.last());
    }
}
