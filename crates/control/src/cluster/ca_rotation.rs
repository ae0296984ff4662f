//! The record of the cluster CA's rotations. It orders them, and keeps new replicas out meanwhile.
//! No CA key is ever written to the store.

use novacron_model::cluster::ca::CaStatus;
use novacron_model::{Error, JoinToken, Level, Member, Object, Result, Time};
use novacron_store::version::CA_ROTATION;
use novacron_store::{Key, Put, Snapshot, Txn, object};
use serde::{Deserialize, Serialize};

use super::member::{numbers, version};
use crate::admission::{Admitted, Request, require_unchanged_record};
use crate::events::{self, EventDraft};

const KEY: &str = "cluster-ca/rotation";

#[derive(Default, Serialize, Deserialize)]
struct RotationRecord {
    /// The number of the rotation that started last.
    serial: u64,
    rotating: bool,
    rotated_at: Option<Time>,
}

/// A rotation that has started.
pub struct Rotation {
    /// Members reject the steps of a rotation once they have seen one with a higher number.
    pub serial: u64,
    pub members: Vec<Object<Member>>,
}

fn read(state: &Snapshot) -> Result<RotationRecord> {
    Ok(state.read(KEY)?.unwrap_or_default())
}

fn write(txn: &mut Txn, state: &Snapshot, record: &RotationRecord) -> Result<()> {
    require_unchanged_record(txn, state, KEY);
    txn.puts.push(Put::json(Key::new(KEY), record)?);
    Ok(())
}

pub fn status(state: &Snapshot, fingerprint: String) -> Result<CaStatus> {
    let RotationRecord { rotating, rotated_at, .. } = read(state)?;
    Ok(CaStatus { fingerprint, rotated_at, rotating })
}

pub fn check_version(state: &Snapshot) -> Result<()> {
    version::require(state, CA_ROTATION, "rotating the cluster CA")
}

/// A node that joins or gets the keys during a rotation would know only one of its CAs.
pub fn check_not_rotating(state: &Snapshot) -> Result<()> {
    if !read(state)?.rotating {
        return Ok(());
    }
    Err(Error::conflict("the cluster CA is being rotated")
        .hint("wait; if the rotation was interrupted, run `novacron cluster rotate-ca` again"))
}

/// Starts a rotation, in place of any that is running. `seen` is the highest number that a member
/// has seen, which can be ahead of a recovered state.
pub fn begin(request: &Request<'_>, seen: u64) -> Result<(Admitted, Rotation)> {
    check_version(request.state)?;
    let old = read(request.state)?;
    let serial = old.serial.max(seen).saturating_add(1);

    // A concurrent join is planned again, and then refused.
    let mut txn = Txn::new();
    numbers::touch(&mut txn, request.state)?;
    write(&mut txn, request.state, &RotationRecord { serial, rotating: true, ..old })?;

    let members = object::try_list(request.state, None)?;
    Ok((Admitted::done(txn), Rotation { serial, members }))
}

/// Ends a rotation, and deletes the join tokens, which name the old CA.
pub fn finish(request: &Request<'_>, serial: u64, fingerprint: &str) -> Result<Admitted> {
    if read(request.state)?.serial != serial {
        return Err(Error::conflict("another rotation of the cluster CA has started meanwhile"));
    }

    let mut txn = Txn::new();
    let record = RotationRecord { serial, rotating: false, rotated_at: Some(request.now) };
    write(&mut txn, request.state, &record)?;
    for token in object::try_list::<JoinToken>(request.state, None)? {
        object::remove(&mut txn, request.state, None, &token);
    }

    let draft = EventDraft {
        actor: request.actor,
        level: Level::Info,
        kind: "cluster.ca_rotated",
        object: None,
        text: format!("the cluster CA was rotated to {fingerprint}"),
    };
    events::note(&mut txn, request.now, draft)?;
    Ok(Admitted::done(txn))
}
