//! When a backup policy runs, in the civil time of a time zone.

use jiff::civil::{self, Date};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ToSpan, Zoned};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::compute::vm::schedule::TimeOfDay;
use crate::error::{Error, Result};
use crate::text::excerpt;
use crate::units::{Seconds, Time};

const INTERVAL_MIN: Seconds = Seconds(60);
const INTERVAL_MAX: Seconds = Seconds(12 * 3600);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupSchedule {
    /// The local time of the daily run. On a day that skips this time, the run is late by the
    /// length of the gap. On a day that repeats it, only the first occurrence counts.
    #[serde(default)]
    pub at: TimeOfDay,
    /// Repeats the run at this interval from `at` until the next day's `at`: 1 minute to 12 hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<Seconds>,
    /// Limits the runs to these days; every day if empty.
    #[serde(default)]
    #[schema(max_items = 7)]
    pub days: Vec<BackupDay>,
    /// An IANA time zone, such as `Europe/Berlin`. It also defines the periods of the retention.
    #[serde(default = "utc")]
    pub time_zone: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupDay {
    Mon,
    Tue,
    Wed,
    Thu,
    Fri,
    Sat,
    Sun,
}

fn utc() -> String {
    "UTC".to_owned()
}

impl Default for BackupSchedule {
    fn default() -> Self {
        Self { at: TimeOfDay::default(), every: None, days: Vec::new(), time_zone: utc() }
    }
}

impl BackupSchedule {
    /// Validates the schedule, and normalizes its days and the spelling of its time zone.
    pub fn check(&mut self) -> Result<()> {
        if let Some(name) = self.zone()?.iana_name() {
            name.clone_into(&mut self.time_zone);
        }
        if self.every.is_some_and(|every| !(INTERVAL_MIN..=INTERVAL_MAX).contains(&every)) {
            let message = "the interval must be between 1 minute and 12 hours";
            return Err(Error::invalid("spec.schedule.every", message)
                .hint("omit it for a daily run, and name days for a weekly one"));
        }
        self.days.sort();
        self.days.dedup();
        Ok(())
    }

    /// The bundled database gives every node the same rules, whatever its host has installed.
    pub(super) fn zone(&self) -> Result<TimeZone> {
        let zone = TimeZoneDatabase::bundled().get(&self.time_zone).ok();
        zone.filter(|zone| !zone.is_unknown()).ok_or_else(|| {
            let message = format!("\"{}\" is not a time zone", excerpt(&self.time_zone));
            Error::invalid("spec.schedule.time_zone", message)
                .hint("use an IANA name, such as Europe/Berlin or UTC")
        })
    }

    /// The first run after `time`.
    pub fn after(&self, time: Time) -> Result<Time> {
        let zone = self.zone()?;
        let today = zoned(time, &zone).date();
        let days = (-1..=15_i64).filter_map(|offset| today.checked_add(offset.days()).ok());
        let mut runs = days.filter_map(|day| self.first_of_day(day, &zone, time));
        runs.next().ok_or_else(|| Error::internal(format!("the schedule has no run after {time}")))
    }

    /// The first run after `time` among those that start from `at` on `day`.
    fn first_of_day(&self, day: Date, zone: &TimeZone, time: Time) -> Option<Time> {
        let start = self.start_of(day, zone)?;
        let Some(every) = self.every else {
            return (start > time && self.includes(day)).then_some(start);
        };
        let end = self.start_of(day.tomorrow().ok()?, zone)?;
        let every = i64::try_from(every.0).ok()?.checked_mul(1000).filter(|every| *every > 0)?;
        let first = if time < start { 0 } else { (time.0 - start.0) / every + 1 };
        let runs = (first..=i64::from(u16::MAX)).map(|count| Time(start.0 + count * every));
        runs.take_while(|run| *run < end).find(|run| self.includes(zoned(*run, zone).date()))
    }

    fn start_of(&self, day: Date, zone: &TimeZone) -> Option<Time> {
        let at: civil::Time = self.at.to_string().parse().ok()?;
        Some(Time(zone.to_timestamp(day.to_datetime(at)).ok()?.as_millisecond()))
    }

    fn includes(&self, day: Date) -> bool {
        let offset = day.weekday().to_monday_zero_offset();
        self.days.is_empty() || self.days.iter().any(|listed| *listed as i8 == offset)
    }
}

pub(super) fn zoned(time: Time, zone: &TimeZone) -> Zoned {
    Timestamp::from_millisecond(time.0).unwrap_or_default().to_zoned(zone.clone())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The next runs, as UTC days and times.
    fn runs(schedule: Value, from: &str, count: usize) -> Vec<String> {
        let schedule: BackupSchedule = serde_json::from_value(schedule).unwrap();
        let next = |time: &Time| schedule.after(*time).ok();
        let times = std::iter::successors(from.parse().ok(), next);
        times.skip(1).take(count).map(|time| time.to_string()[5..16].to_owned()).collect()
    }

    #[test]
    fn a_skipped_time_runs_late_and_a_repeated_time_runs_once() {
        let berlin = || json!({"at": "02:30", "time_zone": "Europe/Berlin"});
        let spring = runs(berlin(), "2026-03-28T00:00:00Z", 3);
        assert_eq!(spring, ["03-28T01:30", "03-29T01:30", "03-30T00:30"]);
        let autumn = runs(berlin(), "2026-10-24T00:00:00Z", 3);
        assert_eq!(autumn, ["10-24T00:30", "10-25T00:30", "10-26T01:30"]);
    }

    #[test]
    fn a_day_without_midnight_has_its_run() {
        let santiago = json!({"at": "00:00", "time_zone": "America/Santiago"});
        let found = runs(santiago, "2024-09-07T00:00:00Z", 3);
        assert_eq!(found, ["09-07T04:00", "09-08T04:00", "09-09T03:00"]);
    }

    #[test]
    fn hourly_runs_stay_an_hour_apart_across_both_changes() {
        let schedule = json!({"at": "00:15", "every": "1h", "time_zone": "America/New_York"});
        let schedule: BackupSchedule = serde_json::from_value(schedule).unwrap();
        for start in ["2026-03-07T00:15:00Z", "2026-10-31T00:15:00Z"] {
            let mut time: Time = start.parse().unwrap();
            for _ in 0..72 {
                let next = schedule.after(time).unwrap();
                assert_eq!(next.since(time), 3_600_000, "after {time}");
                time = next;
            }
        }
    }

    #[test]
    fn days_are_those_of_the_time_zone() {
        let auckland = json!({"at": "01:00", "days": ["mon"], "time_zone": "Pacific/Auckland"});
        assert_eq!(runs(auckland, "2026-01-01T00:00:00Z", 2), ["01-04T12:00", "01-11T12:00"]);
        let weekend = json!({"at": "06:00", "every": "12h", "days": ["sun"]});
        let found = runs(weekend, "2026-01-01T00:00:00Z", 3);
        assert_eq!(found, ["01-04T06:00", "01-04T18:00", "01-11T06:00"]);
    }

    #[test]
    fn time_zones_are_checked_and_normalized() {
        let check = |name: &str| {
            let mut schedule = BackupSchedule { time_zone: name.into(), ..Default::default() };
            schedule.check().map(|()| schedule.time_zone).ok()
        };
        assert_eq!(check("europe/berlin").as_deref(), Some("Europe/Berlin"));
        for invalid in ["", "CEST", "+02:00", "Etc/Unknown", "../../etc/passwd"] {
            assert_eq!(check(invalid), None, "{invalid}");
        }
    }
}
