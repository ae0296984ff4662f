//! Disaster recovery: after a permanent loss of quorum, one member's replica becomes the cluster
//! state.
//!
//! The other members and their guests may still be running. No VM starts until each of them has
//! either returned and killed the guests it no longer owns, or been fenced or removed by an
//! operator who knows that it is off.

use novacron_model::cluster::member::Awaited;
use novacron_model::compute::vm::{Placement, start_era};
use novacron_model::{Kind, Level, Member, Result, Time, Vm, Volume, key};
use novacron_store::{Snapshot, Txn, object, version};

use super::{numbers, unfinished};
use crate::compute::migration;
use crate::compute::vm::PLACEMENT;
use crate::events::{self, EventDraft};
use crate::storage::storage_placement::is_witness;
use crate::storage::unused_volume::UNUSED;

/// Status section of a member that has not come back yet.
const AWAITED: &str = "awaited";

/// Builds the transaction that makes the replica of member `survivor` the cluster's state, after
/// the quorum is lost for good. That replica may lack the latest changes.
pub fn recover(state: &Snapshot, now: Time, survivor: &str) -> Result<Txn> {
    let mut txn = Txn::new();
    // The lost changes may have admitted members, whose Raft IDs must not be assigned again.
    numbers::skip_ahead(&mut txn, state)?;

    // The others may still run guests, so no VM starts until each is back, fenced or removed.
    let prefix = key::prefix::<Member>(None);
    for member_key in object::keys::<Member>(state, None) {
        let member_key = member_key.as_str();
        let name = member_key.trim_start_matches(&prefix);

        // A witness runs no VMs, but a member that cannot be decoded may.
        if name != survivor && !is_witness(state, name) {
            let awaited = Awaited { since: now };
            object::put_section(&mut txn, state, member_key, AWAITED, &awaited, Vec::new())?;
        }
    }

    // A VM's epoch is the fencing token of its placement, so it must exceed any that the lost
    // changes may have assigned.
    raise_vm_epochs(&mut txn, state, now)?;

    // Operations that are unfinished in this replica may have ended since, and must not write data
    // again. Stopping them needs cluster version `VOLUME_SEARCH`. An older cluster skips this step:
    // its version cannot be raised here, because a member with an older binary may return.
    if version::active(state.state()) >= version::VOLUME_SEARCH {
        unfinished::stop_all(&mut txn, state, now)?;
    }

    let event = EventDraft {
        actor: events::CONTROL,
        level: Level::Warning,
        kind: "cluster.recovered",
        object: None,
        text: format!("the cluster was recovered from the replica on node \"{survivor}\""),
    };
    events::note(&mut txn, now, event)?;
    Ok(txn)
}

/// Stops waiting for a member that has not returned, so that VMs can start.
pub(crate) fn stop_awaiting(txn: &mut Txn, state: &Snapshot, member: &str) {
    let awaited = key::section(&key::object::<Member>(None, member), AWAITED);
    txn.deletes.extend(state.get(&awaited).map(|record| record.key.clone()));
}

/// Raises every VM's epoch above any that was assigned after this state, and aborts the migrations
/// recorded in it.
pub(super) fn raise_vm_epochs(txn: &mut Txn, state: &Snapshot, now: Time) -> Result<()> {
    clear_unused_markers(txn, state);

    let prefix = format!("{}/", Vm::KIND);
    for record in state.scan(&prefix, &prefix) {
        if record.key.section() != Some(PLACEMENT) {
            continue;
        }

        let object_key = record.key.object_key();
        let Some(vm) = object::by_key::<Vm>(state, object_key)? else { continue };
        migration::abort_after_recovery(txn, state, object_key, &vm, now);

        let placement = vm.status.placement.unwrap_or_default();
        let raised = Placement { epoch: start_era(placement.epoch, now), ..placement };
        object::put_section(txn, state, object_key, PLACEMENT, &raised, record.index.to_vec())?;
    }
    Ok(())
}

/// Pins every unused volume to its node. A guest may have written to it after this state was saved,
/// and moving an unused volume discards its file.
fn clear_unused_markers(txn: &mut Txn, state: &Snapshot) {
    let prefix = format!("{}/", Volume::KIND);
    let markers = state.scan(&prefix, &prefix).filter(|row| row.key.section() == Some(UNUSED));
    txn.deletes.extend(markers.map(|marker| marker.key.clone()));
}
