//! Recurring periods of the day, which follow the wall clock of a time zone.

use super::{TimeOfDay, Weekdays, Zone};
use crate::units::Time;

const DAY_MINUTES: i32 = 24 * 60;

/// A period of at most a day. One that continues past midnight belongs to the day it begins on.
#[derive(Debug, Clone)]
pub(crate) struct Window {
    pub from: TimeOfDay,
    /// The end, which is not included. If it equals `from`, the window lasts a whole day.
    pub until: TimeOfDay,
    pub days: Weekdays,
    pub zone: Zone,
}

impl Window {
    pub fn contains(&self, time: Time) -> bool {
        let local = self.zone.local(time);
        let minute = i32::from(local.hour()) * 60 + i32::from(local.minute());
        let from = i32::from(self.from.minutes());
        let since_start = |minute: i32| (minute - from).rem_euclid(DAY_MINUTES);
        let last_minute = i32::from(self.until.minutes()) - 1;
        let began_on = if minute >= from { local.weekday() } else { local.weekday().previous() };
        since_start(minute) <= since_start(last_minute) && self.days.contains(began_on)
    }
}
