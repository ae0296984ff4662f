//! Explains the scheduler's decision for a VM.

use std::cmp::Reverse;

use novacron_model::compute::placement::{Explanation, NodeFit, Score};
use novacron_model::{Name, Object, Result, Vm};
use novacron_store::Snapshot;

use super::candidate::CandidateNode;
use super::constraints::placement_constraints;
use super::node_cache::NodeCache;
use super::request::PlacementRequest;
use super::score::SCORES;
use super::{awaited, filter};
use crate::admission::ProjectRef;

/// Returns the filter results and scores of every node, even if the VM is already placed.
pub fn explain(at: &Snapshot, vm: &Object<Vm>) -> Result<Explanation> {
    let home = ProjectRef::of(at, vm)?;
    let ties = placement_constraints(at, &home, vm)?;
    let mut fleet = NodeCache::of(at);
    let wish = PlacementRequest::of(&fleet, vm, &ties);
    let choice = fleet.best(&wish).map(|site| site.name.clone());
    let node = wish.own.as_ref().map(|(name, _)| (*name).clone());
    let mut nodes: Vec<NodeFit> =
        fleet.candidate_nodes().iter().map(|site| fit(site, &wish)).collect();
    nodes.sort_by_key(|fit| Reverse(fit.score));
    let summary = match &node {
        None => match awaited(at, &home, vm)? {
            Some(reason) => reason,
            None => choice
                .as_ref()
                .map_or_else(nowhere, |choice| format!("it will be placed on node \"{choice}\"")),
        },
        Some(node) => placed(node, choice.as_ref()),
    };
    Ok(Explanation { node, choice, summary, nodes })
}

fn nowhere() -> String {
    "no node fits; it will be placed on the first that does".to_owned()
}

fn placed(node: &Name, choice: Option<&Name>) -> String {
    match choice {
        Some(choice) if choice == node => format!("it is on node \"{node}\", which suits it best"),
        Some(choice) => format!("it is on node \"{node}\"; now node \"{choice}\" suits it better"),
        None => format!("it is on node \"{node}\"; now no node would take it"),
    }
}

fn fit(site: &CandidateNode, wish: &PlacementRequest<'_>) -> NodeFit {
    let reasons: Vec<String> = filter::all(site, wish).map(|why| why.to_string()).collect();
    let node = site.name.clone();
    if !reasons.is_empty() {
        return NodeFit { node, reasons, score: None, scores: Vec::new() };
    }
    let points = |score: &super::score::Score| Score {
        name: score.name.to_owned(),
        points: (score.points)(site, wish),
        most: score.most,
    };
    let scores: Vec<Score> = SCORES.iter().map(points).collect();
    let score = scores.iter().map(|score| score.points).sum();
    NodeFit { node, reasons, score: Some(score), scores }
}
