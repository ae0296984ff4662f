//! Metering: what projects have used, hour by hour, and reports that add it up. Hours, days and months are UTC's.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::project::ProjectName;
use crate::units::{Seconds, Time};

/// Name of the store's stream.
pub const STREAM: &str = "metering";
/// How many entries the stream keeps; the history has the others.
pub const KEEP: u64 = 10_000;

pub const HOUR: Seconds = Seconds(3600);
const HOUR_MS: i64 = 3_600_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Consumption {
    /// Of guests that are up, paused ones included.
    pub vcpu_hours: f64,
    /// Likewise: what they were given, not what they touch.
    pub memory_gib_hours: f64,
    /// Sizes of volumes as guests see them, attached or not.
    pub storage_gib_hours: f64,
}

impl AddAssign for Consumption {
    fn add_assign(&mut self, more: Self) {
        self.vcpu_hours += more.vcpu_hours;
        self.memory_gib_hours += more.memory_gib_hours;
        self.storage_gib_hours += more.storage_gib_hours;
    }
}

/// What a project has used in one hour. An hour in which that is nothing has no entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct MeterEntry {
    /// Position in the stream; assigned by the store.
    #[serde(default)]
    pub sequence: u64,
    /// The beginning of the hour, or the moment in it from which there was something to count.
    pub time: Time,
    pub project: ProjectName,
    /// The project's: another one may have had its name.
    pub uid: Uuid,
    pub used: Consumption,
}

/// What a row of a report stands for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UsagePeriod {
    Hour,
    Day,
    #[default]
    Month,
}

impl UsagePeriod {
    /// The beginning of the one that a moment lies in.
    pub fn start(self, time: Time) -> Time {
        let floor = |step: i64| time.0 - time.0.rem_euclid(step);
        Time(match self {
            Self::Hour => floor(HOUR_MS),
            Self::Day => floor(24 * HOUR_MS),
            Self::Month => {
                let stamp = jiff::Timestamp::from_millisecond(time.0).unwrap_or_default();
                let day = jiff::tz::Offset::UTC.to_datetime(stamp).day();
                floor(24 * HOUR_MS) - i64::from(day - 1) * 24 * HOUR_MS
            }
        })
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct UsageReport {
    /// The first hour that counts,
    pub since: Time,
    /// and the first that does not. The hour that runs counts as far as it has come.
    pub until: Time,
    /// By time, then by project.
    pub rows: Vec<UsageRow>,
    pub total: Consumption,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct UsageRow {
    /// Of the hour, day or month.
    pub start: Time,
    pub project: ProjectName,
    pub used: Consumption,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_begin_by_the_calendar() {
        let time = "2028-02-29T23:59:59.999Z".parse().unwrap();
        assert_eq!(UsagePeriod::Hour.start(time).to_string(), "2028-02-29T23:00:00Z");
        assert_eq!(UsagePeriod::Day.start(time).to_string(), "2028-02-29T00:00:00Z");
        assert_eq!(UsagePeriod::Month.start(time).to_string(), "2028-02-01T00:00:00Z");
        assert_eq!(UsagePeriod::Month.start(Time(time.0 + 1)), Time(time.0 + 1));
    }
}
