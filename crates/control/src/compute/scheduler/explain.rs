//! Explains the scheduler's decision for a VM.

use std::cmp::Reverse;

use novacron_model::compute::placement::{Explanation, NodeFit, Score};
use novacron_model::compute::vm::Placement;
use novacron_model::{Name, Object, Result, Vm};
use novacron_store::Snapshot;

use super::candidate::CandidateNode;
use super::constraints::placement_constraints;
use super::node_cache::NodeCache;
use super::request::PlacementRequest;
use super::score::SCORES;
use super::{filter, pending_reason, wait_reason};
use crate::admission::ProjectRef;

/// Returns the filter results and scores of every node, even if the VM is already placed.
pub fn explain(state: &Snapshot, vm: &Object<Vm>) -> Result<Explanation> {
    let project = ProjectRef::of(state, vm)?;
    let mut constraints = placement_constraints(state, &project, vm)?;
    // For a stopped VM that has a node, the question is where it could start.
    constraints.released &= crate::compute::vm::node(vm).is_none();

    let mut cache = NodeCache::of(state);
    let request = PlacementRequest::of(&cache, vm, &constraints);
    let choice = cache.best(&request).map(|candidate| candidate.name.clone());
    let node = request.current.as_ref().map(|(name, _)| (*name).clone());

    let mut nodes: Vec<NodeFit> =
        cache.candidate_nodes().iter().map(|candidate| node_fit(candidate, &request)).collect();
    nodes.sort_by_key(|fit| Reverse(fit.score));

    let summary = if let Some(node) = &node {
        placed_summary(node, choice.as_ref())
    } else if let Some(reason) = wait_reason(state, &project, vm)? {
        reason
    } else {
        pending_summary(choice.as_ref())
    };
    Ok(Explanation { node, choice, summary, nodes })
}

/// The node that a new VM would get now, or why it would wait. Nothing is reserved.
pub fn predict_placement(state: &Snapshot, vm: &Object<Vm>) -> Result<Placement> {
    let constraints = placement_constraints(state, &ProjectRef::of(state, vm)?, vm)?;
    let mut cache = NodeCache::of(state);
    let request = PlacementRequest::of(&cache, vm, &constraints);

    let node = cache.best(&request).map(|candidate| candidate.name.clone());
    let reason = node.is_none().then(|| pending_reason(state, &cache, &request));
    Ok(Placement { node, reason, ..Placement::default() })
}

fn pending_summary(choice: Option<&Name>) -> String {
    match choice {
        Some(choice) => format!("it will be placed on node \"{choice}\""),
        None => "no node fits; it will be placed on the first that does".to_owned(),
    }
}

fn placed_summary(node: &Name, choice: Option<&Name>) -> String {
    match choice {
        Some(choice) if choice == node => format!("it is on node \"{node}\", which suits it best"),
        Some(choice) => format!("it is on node \"{node}\"; now node \"{choice}\" suits it better"),
        None => format!("it is on node \"{node}\"; now no node would take it"),
    }
}

/// All reasons against a node or, if there are none, its scores.
fn node_fit(candidate: &CandidateNode, request: &PlacementRequest<'_>) -> NodeFit {
    let reasons: Vec<String> =
        filter::all(candidate, request).map(|reason| reason.to_string()).collect();
    let node = candidate.name.clone();
    if !reasons.is_empty() {
        return NodeFit { node, reasons, score: None, scores: Vec::new() };
    }

    let points = |score: &super::score::Score| Score {
        name: score.name.to_owned(),
        points: (score.points)(candidate, request),
        most: score.most,
    };
    let scores: Vec<Score> = SCORES.iter().map(points).collect();
    let score = scores.iter().map(|score| score.points).sum();
    NodeFit { node, reasons, score: Some(score), scores }
}
