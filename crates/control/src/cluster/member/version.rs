//! Rolling upgrades: each member reports the cluster version it supports, and a newer version is
//! activated once all support it. Each of the two transactions has a precondition on the record
//! that the other writes, so no member is ever behind the active version.

use novacron_model::cluster::ClusterVersion;
use novacron_model::{Error, Level, Member, Name, Object, Result, Time, key};
use novacron_store::version::{ACTIVE, FIRST, active};
use novacron_store::{Key, Precondition, Put, Snapshot, Txn, object};

use super::numbers;
use crate::admission::{Admitted, Request, require_unchanged_record};
use crate::events::{self, EventDraft};

/// Status section of a member.
const VERSION: &str = "version";

/// The cluster's active and newest versions, and the members that are behind.
pub fn cluster_version(state: &Snapshot, members: &[Object<Member>]) -> ClusterVersion {
    let version_of = |member: &Object<Member>| member.status.version.unwrap_or(FIRST);
    let active = active(state.state());
    let newest = members.iter().map(version_of).fold(active, u32::max);

    // A new member has not reported yet, but could join only if it supports the active version.
    let behind = members.iter().filter(|member| version_of(member).max(active) < newest);
    ClusterVersion::of(active, newest, behind.map(|member| member.name().to_owned()).collect())
}

/// Rejects a node whose binary is too old for the cluster.
pub fn check(state: &Snapshot, node: &Name, supported: u32) -> Result<()> {
    let active = active(state.state());
    if supported >= active {
        return Ok(());
    }

    let message = format!(
        "cluster version {active} is active, but node \"{node}\" supports only version {supported}"
    );
    Err(Error::conflict(message).hint("upgrade that node to the release that the other nodes run"))
}

/// Rejects a feature that older binaries would misread, while one could still be or become a
/// member.
pub fn require(state: &Snapshot, version: u32, feature: &str) -> Result<()> {
    if is_active(state, version) {
        return Ok(());
    }
    Err(Error::conflict(format!("{feature} requires cluster version {version}"))
        .hint("upgrade every node, then run `novacron cluster activate`"))
}

/// Whether [`require`] accepts the version.
pub fn is_active(state: &Snapshot, version: u32) -> bool {
    active(state.state()) >= version || object::keys::<Member>(state, None).is_empty()
}

/// Records the version that a member supports. The transaction is empty if it is unchanged.
pub fn report_version(state: &Snapshot, node: &Name, supported: u32) -> Result<Txn> {
    check(state, node, supported)?;
    if object::expect::<Member>(state, None, node.as_str())?.status.version == Some(supported) {
        return Ok(Txn::new());
    }

    let member_key = key::object::<Member>(None, node.as_str());
    // Allow this on a full disk: the node must start before anything can be deleted.
    let mut txn =
        Txn::new().require(Precondition::Present(Key::new(&member_key))).allow_when_store_full();
    require_unchanged_record(&mut txn, state, ACTIVE);
    object::put_section(&mut txn, state, &member_key, VERSION, &supported, Vec::new())?;
    Ok(txn)
}

/// Makes `version` the active one. Every member must support it.
pub(super) fn raise(
    txn: &mut Txn,
    state: &Snapshot,
    version: u32,
    actor: &str,
    now: Time,
) -> Result<()> {
    set_active(txn, version)?;
    if version >= novacron_store::version::PROFILES {
        crate::compute::profile::create_built_in(txn, state, now)?;
    }

    let event = EventDraft {
        actor,
        level: Level::Info,
        kind: "cluster.activated",
        object: None,
        text: format!("cluster version {version} was activated"),
    };
    events::note(txn, now, event)
}

/// Activates the newest version if every member supports it, and returns the new version status.
pub fn activate(request: &Request<'_>) -> Result<(Admitted, ClusterVersion)> {
    let state = request.state;
    let members = object::try_list::<Member>(state, None)?;
    let ClusterVersion { active, newest, behind, summary } = cluster_version(state, &members);
    if !behind.is_empty() {
        return Err(
            Error::conflict(summary).hint("upgrade every node, or remove those that are gone")
        );
    }

    let mut txn = Txn::new();
    if newest > active {
        // No member may be downgraded, and none may join, between the check and the commit.
        for member in &members {
            let member_key = key::object::<Member>(None, member.name());
            require_unchanged_record(&mut txn, state, &key::section(&member_key, VERSION));
        }
        numbers::touch(&mut txn, state)?;
        raise(&mut txn, state, newest, request.actor, request.now)?;
    }
    Ok((Admitted::done(txn), ClusterVersion::of(newest, newest, behind)))
}

pub(super) fn set_active(txn: &mut Txn, to: u32) -> Result<()> {
    txn.puts.push(Put::json(Key::new(ACTIVE), &to)?);
    Ok(())
}
