//! Scores rank the nodes that pass the filters. Points are summed, so the maximum of a score is its
//! weight.

mod balance;
mod capacity;
mod groups;
mod images;
mod node_selector;
mod numa;

use super::candidate::CandidateNode;
use super::request::PlacementRequest;

pub(super) struct Score {
    /// The name shown to users.
    pub name: &'static str,
    pub most: u32,
    pub points: fn(&CandidateNode, &PlacementRequest<'_>) -> u32,
}

pub(super) static SCORES: [Score; 6] = [
    Score { name: "room", most: capacity::MOST, points: capacity::points },
    Score { name: "balance", most: balance::MOST, points: balance::points },
    Score { name: "numa", most: numa::MOST, points: numa::points },
    Score { name: "groups", most: groups::MOST, points: groups::points },
    Score { name: "preference", most: node_selector::MOST, points: node_selector::points },
    Score { name: "images", most: images::MOST, points: images::points },
];

pub(super) fn sum(site: &CandidateNode, wish: &PlacementRequest<'_>) -> u32 {
    SCORES.iter().map(|score| (score.points)(site, wish)).sum()
}
