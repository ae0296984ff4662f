//! Upgrades, one node after the other: each member says which version it knows, and a newer one is activated once
//! all do. Either transaction requires what the other writes, so no member is ever behind the active version.

use novacron_model::cluster::ClusterVersion;
use novacron_model::{Error, Level, Member, Name, Object, Result, key};
use novacron_store::version::{ACTIVE, FIRST, active};
use novacron_store::{Key, Precondition, Put, Snapshot, Txn, object};

use super::roll;
use crate::admission::{Admitted, Request, unchanged_record};
use crate::journal::{self, Note};

/// Status section of a member.
const VERSION: &str = "version";

/// How the cluster stands.
pub fn of(at: &Snapshot, members: &[Object<Member>]) -> ClusterVersion {
    let knows = |member: &Object<Member>| member.status.version.unwrap_or(FIRST);
    let active = active(at.state());
    let newest = members.iter().map(knows).fold(active, u32::max);
    // One that has just joined has said nothing yet, and was let in for knowing the active one.
    let behind = members.iter().filter(|member| knows(member).max(active) < newest);
    ClusterVersion::of(active, newest, behind.map(|member| member.name().to_owned()).collect())
}

/// Refuses a node whose program is too old for the cluster.
pub fn check(at: &Snapshot, node: &Name, knows: u32) -> Result<()> {
    let active = active(at.state());
    if knows >= active {
        return Ok(());
    }
    let message = format!(
        "version {active} of the cluster is active, and node \"{node}\" knows only {knows}"
    );
    Err(Error::conflict(message).hint("install there what the other nodes run"))
}

/// Refuses what older programs would misread, as long as one may be or become a member.
pub fn require(at: &Snapshot, version: u32, what: &str) -> Result<()> {
    if active(at.state()) >= version || object::list::<Member>(at, None).is_empty() {
        return Ok(());
    }
    Err(Error::conflict(format!("{what} takes version {version} of the cluster"))
        .hint("upgrade every node, then run `novacron cluster activate`"))
}

/// Notes which version a member knows; empty if that is nothing new.
pub fn tell(at: &Snapshot, node: &Name, knows: u32) -> Result<Txn> {
    check(at, node, knows)?;
    if object::expect::<Member>(at, None, node.as_str())?.status.version == Some(knows) {
        return Ok(Txn::new());
    }
    let family = key::object::<Member>(None, node.as_str());
    // A node whose disk is full has to start before anything can be deleted.
    let mut txn = Txn::new().require(Precondition::Present(Key::new(&family))).freeing();
    unchanged_record(&mut txn, at, ACTIVE);
    object::put_section(&mut txn, at, &family, VERSION, &knows, Vec::new())?;
    Ok(txn)
}

/// Activates the newest version, if every member knows it; gives how the cluster stands then.
pub fn activate(request: &Request<'_>) -> Result<(Admitted, ClusterVersion)> {
    let (at, mut txn) = (request.at, Txn::new());
    let members = object::list::<Member>(at, None);
    let ClusterVersion { active, newest, behind, summary } = of(at, &members);
    if !behind.is_empty() {
        return Err(
            Error::conflict(summary).hint("upgrade every node, or remove those that are gone")
        );
    }
    if newest > active {
        for member in &members {
            let family = key::object::<Member>(None, member.name());
            unchanged_record(&mut txn, at, &key::section(&family, VERSION));
        }
        roll::touch(&mut txn, at)?;
        raise(&mut txn, newest)?;
        let text = format!("version {newest} of the cluster was activated");
        let (actor, level, kind) = (request.actor, Level::Info, "cluster.activated");
        journal::note(&mut txn, request.now, Note { actor, level, kind, object: None, text })?;
    }
    Ok((Admitted::done(txn), ClusterVersion::of(newest, newest, behind)))
}

pub(super) fn raise(txn: &mut Txn, to: u32) -> Result<()> {
    txn.puts.push(Put::json(Key::new(ACTIVE), &to)?);
    Ok(())
}
