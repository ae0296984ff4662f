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
    Score { name: "room", most: capacity::MAX_POINTS, points: capacity::points },
    Score { name: "balance", most: balance::MAX_POINTS, points: balance::points },
    Score { name: "numa", most: numa::MAX_POINTS, points: numa::points },
    Score { name: "groups", most: groups::MAX_POINTS, points: groups::points },
    Score { name: "preference", most: node_selector::MAX_POINTS, points: node_selector::points },
    Score { name: "images", most: images::MAX_POINTS, points: images::points },
];

pub(super) fn sum(candidate: &CandidateNode, request: &PlacementRequest<'_>) -> u32 {
    SCORES.iter().map(|score| (score.points)(candidate, request)).sum()
}
