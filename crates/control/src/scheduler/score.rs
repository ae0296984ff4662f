//! Scores rank the nodes that pass the filters. Points are summed, so the maximum of a score is its
//! weight.

mod balance;
mod groups;
mod images;
mod numa;
mod on;
mod room;

use super::site::Site;
use super::wish::Wish;

pub(super) struct Score {
    /// The name shown to users.
    pub name: &'static str,
    pub most: u32,
    pub points: fn(&Site, &Wish<'_>) -> u32,
}

pub(super) static SCORES: [Score; 6] = [
    Score { name: "room", most: room::MOST, points: room::points },
    Score { name: "balance", most: balance::MOST, points: balance::points },
    Score { name: "numa", most: numa::MOST, points: numa::points },
    Score { name: "groups", most: groups::MOST, points: groups::points },
    Score { name: "preference", most: on::MOST, points: on::points },
    Score { name: "images", most: images::MOST, points: images::points },
];

pub(super) fn sum(site: &Site, wish: &Wish<'_>) -> u32 {
    SCORES.iter().map(|score| (score.points)(site, wish)).sum()
}
