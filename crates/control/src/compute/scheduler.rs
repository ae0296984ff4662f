//! The scheduler: places a VM and its volumes on a node, initially or when the VM moves.
//!
//! ```text
//!  ties (placement constraints) ─▶ choose (which node, or why none) ─▶ place (one transaction)
//!                                       │
//!                       Fleet ─ Site ───┤   the cache of candidate nodes
//!                       filter/ ────────┤   where the VM can run, and why not elsewhere
//!                       score/  ────────┘   where it should run
//! ```
//!
//! The node with the highest score wins. A VM that fits nowhere stays pending, with one reason per
//! node. [`explain`] and [`without`] use the same filters and scores as real placement.
//!
//! Pending VMs are placed one after another ([`assign`]). They share one [`NodeCache`], so each
//! decision accounts for the earlier ones. Each has its own transaction, so one rejection does not
//! fail the others.
//!
//! [`place`] also moves a VM that already has a node: it increments the epoch, releases the
//! allocation on the old node, and reassigns volumes in shared pools.

mod candidate;
mod constraints;
mod dry_run;
mod explain;
mod filter;
mod node_cache;
mod place;
mod ranking;
mod rejection;
mod request;
mod score;
mod simulation;
mod tournament;

use novacron_model::{Name, Object, Result, Time, Vm};
use novacron_store::{Snapshot, Txn};

use crate::admission::ProjectRef;
use crate::plan::Plan;
use crate::storage::pending_image::{self, SourceState};

pub use dry_run::without;
pub use explain::explain;
pub use simulation::Simulation;

pub(crate) use constraints::{PlacementConstraints, moving, placement_constraints};
pub(crate) use dry_run::emptied;
pub(crate) use node_cache::NodeCache;
pub(crate) use place::{Assignment, place, rows_of, settle};

use place::mark_pending;
use request::PlacementRequest;

/// Retry interval for pending VMs, in case no change triggers a retry. Retries fall on whole
/// minutes, so that many reconciliations share one timer.
const RETRY_MS: i64 = 60_000;

pub(crate) fn plan(
    at: &Snapshot,
    family: &str,
    vm: &Object<Vm>,
    now: Time,
    fleet: &mut NodeCache,
) -> Result<Plan> {
    let home = ProjectRef::of(at, vm)?;
    if let Some(reason) = awaited(at, &home, vm)? {
        return mark_pending(at, family, &home, vm, reason).map(Plan::commit);
    }
    let reason = match assign(at, family, &home, vm, now, fleet)? {
        Ok(txn) => return Ok(Plan::commit(txn)),
        Err(reason) => reason,
    };
    let txn = mark_pending(at, family, &home, vm, reason)?;
    let wake = Some(Time((now.0 / RETRY_MS + 1).saturating_mul(RETRY_MS)));
    Ok(Plan { wake, ..Plan::commit(txn) })
}

/// Places a VM on the best node and reserves its resources in `fleet`. The inner `Err` says why no
/// node fits.
pub(crate) fn assign(
    at: &Snapshot,
    family: &str,
    home: &ProjectRef,
    vm: &Object<Vm>,
    now: Time,
    fleet: &mut NodeCache,
) -> Result<std::result::Result<Txn, String>> {
    fleet.follow(at);
    let mut ties = placement_constraints(at, home, vm)?;
    fleet.join(&mut ties);
    let wish = PlacementRequest::of(fleet, vm, &ties);
    let Some(berth) = fleet.best(&wish).and_then(|site| site.assignment(&wish)) else {
        return Ok(Err(fleet.unfit(&wish)));
    };
    let txn = place(at, family, home, vm, &berth, &ties, now)?;
    fleet.hold(berth.node.name(), vm, &wish);
    Ok(Ok(txn))
}

/// Chooses the target of a migration: the named node, or else the best one. `Err` says why the VM
/// cannot go there. The VM's allocation on its current node counts as free.
pub(crate) fn choose(
    at: &Snapshot,
    vm: &Object<Vm>,
    ties: &PlacementConstraints,
    to: Option<&Name>,
) -> std::result::Result<Assignment, String> {
    let mut fleet = NodeCache::of(at);
    let wish = PlacementRequest::of(&fleet, vm, ties);
    let Some(to) = to else {
        let best = fleet.best(&wish).and_then(|site| site.assignment(&wish));
        return best.ok_or_else(|| fleet.unfit(&wish));
    };
    if let Some((_, why)) = fleet.against(&wish).find(|(site, _)| site.name == *to) {
        return Err(why.to_string());
    }
    let named = fleet.candidate_nodes().iter().find(|site| site.name == *to);
    let berth = named.and_then(|site| site.assignment(&wish));
    berth.ok_or_else(|| "it cannot be read".to_owned())
}

/// Why the VM cannot be scheduled yet, if it waits for an image or a volume.
fn awaited(at: &Snapshot, home: &ProjectRef, vm: &Object<Vm>) -> Result<Option<String>> {
    Ok(match pending_image::of_vm(at, home, vm)? {
        SourceState::Here => None,
        SourceState::Waiting(reason) => Some(reason),
        SourceState::Failed(error) => Some(error.message),
    })
}
