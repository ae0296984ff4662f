//! Recurring instants in the civil time of a time zone.

use jiff::ToSpan;
use jiff::civil::Date;

use super::{TimeOfDay, Weekdays, Zone};
use crate::units::{Seconds, Time};

/// The most days from one run to the next.
const GAP_DAYS_MAX: i64 = 31;

/// The days on which a schedule runs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Days {
    OfWeek(Weekdays),
    FirstOfMonth,
}

/// Each day has a series of runs that starts at `at`. Runs outside `days` are left out.
#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    pub at: TimeOfDay,
    /// Repeats the run at this interval until the next day's `at`.
    pub every: Option<Seconds>,
    pub days: Days,
    pub zone: Zone,
}

impl Schedule {
    /// The first run after `time`. There is none at the end of the calendar.
    pub fn next_after(&self, time: Time) -> Option<Time> {
        // Yesterday's series may last into today.
        self.days_around(time, -1..=GAP_DAYS_MAX).find_map(|day| {
            self.series(day)?.find(|run| *run > time && self.is_selected(day, *run))
        })
    }

    /// The last run at or before `time`. There is none at the start of the calendar.
    pub fn latest_until(&self, time: Time) -> Option<Time> {
        // Tomorrow's series has begun if the clock was set back across midnight.
        self.days_around(time, (-GAP_DAYS_MAX..=1).rev()).find_map(|day| {
            self.series(day)?.rfind(|run| *run <= time && self.is_selected(day, *run))
        })
    }

    fn days_around(
        &self,
        time: Time,
        offsets: impl Iterator<Item = i64>,
    ) -> impl Iterator<Item = Date> {
        let today = self.zone.local(time).date();
        offsets.filter_map(move |offset| today.checked_add(offset.days()).ok())
    }

    /// The runs that start from `at` on `day`, whether or not they are on selected days.
    fn series(&self, day: Date) -> Option<impl DoubleEndedIterator<Item = Time>> {
        let start = self.zone.instant(day, self.at)?;
        let mut step = 0;
        let mut last_index = 0;
        if let Some(every) = self.every {
            let end = self.zone.instant(day.tomorrow().ok()?, self.at)?;
            step = i64::try_from(every.0).ok()?.checked_mul(1000)?;
            last_index = (end.0 - start.0 - 1).checked_div_euclid(step)?;
        }
        Some((0..=last_index).map(move |index| Time(start.0 + index * step)))
    }

    /// A single run belongs to the day of its series, and a repeated one to the day it falls on.
    fn is_selected(&self, series_day: Date, run: Time) -> bool {
        let day = if self.every.is_some() { self.zone.local(run).date() } else { series_day };
        match self.days {
            Days::OfWeek(weekdays) => weekdays.contains(day.weekday()),
            Days::FirstOfMonth => day.day() == 1,
        }
    }
}
