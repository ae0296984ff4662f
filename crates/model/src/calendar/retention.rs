//! Which of several dated items, such as backups or snapshots, to keep.

use std::collections::BTreeSet;

use super::Zone;
use crate::units::Time;

/// The reason for keeping an item whose time is after the present.
const IN_THE_FUTURE: &str = "dated in the future";

/// What a retention rule counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Period {
    /// Every item is a period of its own.
    Item,
    Hour,
    Day,
    /// Weeks start on Monday.
    Week,
    Month,
    Year,
}

impl Period {
    /// The name of the rule that counts these periods.
    pub fn rule_name(self) -> &'static str {
        match self {
            Self::Item => "last",
            Self::Hour => "hourly",
            Self::Day => "daily",
            Self::Week => "weekly",
            Self::Month => "monthly",
            Self::Year => "yearly",
        }
    }

    /// The `strftime` format that identifies a period.
    fn format(self) -> Option<&'static str> {
        match self {
            Self::Item => None,
            Self::Hour => Some("%F %H %z"),
            Self::Day => Some("%F"),
            Self::Week => Some("%G %V"),
            Self::Month => Some("%Y %m"),
            Self::Year => Some("%Y"),
        }
    }
}

/// Each rule keeps the newest item of a number of periods, counting only periods that have an item.
/// An item is kept if any rule keeps it.
///
/// An item dated in the future comes from a wrong clock, and never displaces another item.
#[derive(Debug, Clone)]
pub struct Retention {
    rules: Vec<(Period, usize)>,
    zone: Zone,
    /// Whether items dated in the future are always kept. Otherwise they count as the oldest.
    keeps_future: bool,
}

impl Retention {
    /// Keeps at most `count` items. Those dated in the future expire first.
    pub fn newest(count: usize) -> Self {
        Self { rules: vec![(Period::Item, count)], zone: Zone::UTC, keeps_future: false }
    }

    /// Keeps a number of periods of `zone` for each rule, and all items dated in the future.
    pub(crate) fn by_period(rules: Vec<(Period, usize)>, zone: Zone) -> Self {
        Self { rules, zone, keeps_future: true }
    }

    /// The items to delete, oldest first. Of items with the same time, the first is the oldest.
    pub fn expired<T>(&self, items: Vec<T>, time_of: impl Fn(&T) -> Time, now: Time) -> Vec<T> {
        let decisions = self.decide(items, time_of, now).into_iter();
        decisions.filter(|(_, reasons)| reasons.is_empty()).map(|(item, _)| item).collect()
    }

    /// All items, oldest first, each with the reasons to keep it.
    pub(crate) fn decide<T>(
        &self,
        mut items: Vec<T>,
        time_of: impl Fn(&T) -> Time,
        now: Time,
    ) -> Vec<(T, Vec<&'static str>)> {
        // Items dated in the future sort first, so that they displace no others under a rule.
        items.sort_by_key(|item| (time_of(item) <= now, time_of(item)));
        let times: Vec<Time> = items.iter().map(time_of).collect();

        let exempt = if self.keeps_future { times.partition_point(|time| *time > now) } else { 0 };
        let mut reasons = vec![vec![IN_THE_FUTURE]; exempt];
        reasons.resize(times.len(), Vec::new());

        for &(period, count) in &self.rules {
            let mut seen = BTreeSet::new();
            let newest_of_each_period = (exempt..times.len()).rev().filter(|index| {
                let label = period.format().map(|format| self.zone.format(times[*index], format));
                label.is_none_or(|label| seen.insert(label))
            });
            for index in newest_of_each_period.take(count) {
                reasons[index].push(period.rule_name());
            }
        }

        items.into_iter().zip(reasons).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_items_expire_first_and_items_of_one_time_in_their_order() {
        let items = vec![("a", 5), ("b", 5), ("c", 3), ("future", 20), ("d", 9)];
        let expired = Retention::newest(2).expired(items, |(_, time)| Time(*time), Time(9));
        let names: Vec<&str> = expired.into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["future", "c", "a"]);
    }
}
