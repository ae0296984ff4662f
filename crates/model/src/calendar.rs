//! Calendar arithmetic: when a schedule runs, whether a time is in a window, and what a retention
//! keeps. It uses the bundled time zone database.
//!
//! Snapshot schedules, backup policies, scaling schedules and tiering windows have their own public
//! types for these. They convert to `Schedule`, `Window` and [`Retention`], which are never stored.
//! The daily state backups use [`Retention`] too.

mod retention;
mod schedule;
mod time_of_day;
mod window;
mod zone;

use jiff::civil::Weekday;

pub use retention::{Period, Retention};
pub(crate) use schedule::{Days, Schedule};
pub use time_of_day::TimeOfDay;
pub(crate) use window::Window;
pub use zone::Zone;

/// A set of days of the week. Bit 0 is Monday.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Weekdays(u8);

impl Weekdays {
    pub const ALL: Self = Self(0b111_1111);
    pub const MONDAY: Self = Self(1);

    /// The days with these offsets from Monday, or all days if there is none.
    pub fn listed_or_all(offsets: impl Iterator<Item = u8>) -> Self {
        let bits = offsets.fold(0, |bits, offset| bits | (1 << offset));
        if bits == 0 { Self::ALL } else { Self(bits) }
    }

    fn contains(self, day: Weekday) -> bool {
        self.0 & (1 << day.to_monday_zero_offset()) != 0
    }
}
