//! The functions that give a part of a time's date, in UTC.

use crate::cast;

/// Days before the first of each month in a year without a leap day.
const DAYS_BEFORE_MONTH: [i64; 13] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365];
const DAY: i64 = 86_400;

/// A function of Unix seconds.
pub fn find(name: &str) -> Option<fn(i64) -> i64> {
    Some(match name {
        "minute" => |time| time.rem_euclid(3600) / 60,
        "hour" => |time| time.rem_euclid(DAY) / 3600,
        // 1 January 1970 was a Thursday.
        "day_of_week" => |time| (time.div_euclid(DAY) + 4).rem_euclid(7),
        "day_of_year" => |time| Date::new(time).day_of_year + 1,
        "day_of_month" => |time| {
            let date = Date::new(time);
            date.day_of_year - date.days_before(date.month()) + 1
        },
        "days_in_month" => |time| {
            let date = Date::new(time);
            date.days_before(date.month() + 1) - date.days_before(date.month())
        },
        "month" => |time| i64::try_from(Date::new(time).month()).unwrap_or(0) + 1,
        "year" => |time| Date::new(time).year,
        _ => return None,
    })
}

/// Days and months count from 0.
struct Date {
    year: i64,
    day_of_year: i64,
}

impl Date {
    fn new(time: i64) -> Self {
        let day = time.div_euclid(DAY);
        let mut year = 1972 + cast::integer(cast::float(day) / 365.2425);
        while first_day_of(year) > day {
            year -= 1;
        }
        Self { year, day_of_year: day - first_day_of(year) }
    }

    fn days_before(&self, month: usize) -> i64 {
        let leap_days = first_day_of(self.year + 1) - first_day_of(self.year) - 365;
        DAYS_BEFORE_MONTH[month] + if month >= 2 { leap_days } else { 0 }
    }

    fn month(&self) -> usize {
        (0..12).rfind(|month| self.days_before(*month) <= self.day_of_year).unwrap_or(0)
    }
}

/// In days since 1970.
fn first_day_of(year: i64) -> i64 {
    let leap_days =
        |until: i64| until.div_euclid(4) - until.div_euclid(100) + until.div_euclid(400);
    365 * (year - 1970) + leap_days(year - 1) - leap_days(1969)
}
