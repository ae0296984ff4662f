//! When a backup policy runs, in the civil time of a time zone.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::calendar::{Days, Schedule, TimeOfDay, Weekdays, Zone};
use crate::error::{Error, Result};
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
        if let Some(name) = self.zone()?.name() {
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

    pub(super) fn zone(&self) -> Result<Zone> {
        Zone::parse(&self.time_zone, "spec.schedule.time_zone")
    }

    /// The first run after `time`.
    pub fn after(&self, time: Time) -> Result<Time> {
        let days = Days::OfWeek(Weekdays::listed_or_all(self.days.iter().map(|day| *day as u8)));
        let schedule = Schedule { at: self.at, every: self.every, days, zone: self.zone()? };
        let next = schedule.next_after(time);
        next.ok_or_else(|| Error::internal(format!("the schedule has no run after {time}")))
    }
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
