//! Cluster membership: members, voters, joining and removal.
//!
//! ```text
//!  register ─▶ first member ──┐
//!  join token ─▶ join ────────┼─▶ role: promote, demote ─▶ remove: deletes member and node
//! ```
//!
//! These records are the desired state: the server reconciles Raft's voters with the result of
//! [`voters`]. Every membership change writes the `roll` record, so of two changes planned on the
//! same state, one is rejected and planned again.

mod join;
mod learner;
pub(crate) mod numbers;
mod recover;
mod remove;
mod unfinished;
pub mod version;
mod voters;

pub use join::{Joined, Joining, join, rejoin};
pub use learner::add_learner;
pub use numbers::{member_number, was_assigned};
pub use recover::recover;
pub use voters::{Candidate, voters};

pub(crate) use recover::stop_awaiting;

use novacron_model::cluster::member::{MemberRole, MemberSpec, MemberStatus, check_address};
use novacron_model::request::{DeletePreview, Draft, DraftMeta};
use novacron_model::{Error, Level, Member, Name, Node, Object, Result, Time};
use novacron_store::version::{KNOWN, VOLUME_SEARCH, WORKER_PROMOTION};
use novacron_store::{ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{Admitted, DeleteOptions, Request, Resource, check_immutable, rewrite};
use crate::cluster::node;
use crate::events::{self, CONTROL, EventDraft};

/// Creates the node's member if the cluster has no members yet, or updates its address; otherwise
/// the transaction is empty. An empty address is ignored. Fails if the cluster does not know the
/// node by this name and number. `number` is the member's ID in Raft, and `uid` is used only for a
/// new member.
pub fn register(
    state: &Snapshot,
    now: Time,
    uid: Uuid,
    name: &Name,
    number: u64,
    address: &str,
) -> Result<Txn> {
    if !address.is_empty() {
        check_address("address", address)?;
    }

    // Avoid listing all members for a known one: a thousand may reconnect when a voter fails.
    let members = match object::get::<Member>(state, None, name.as_str())? {
        Some(member) if member.spec.number == number => vec![member],
        _ => object::try_list::<Member>(state, None)?,
    };
    if members.is_empty() {
        return create_first_member(state, now, uid, name, number, address);
    }

    let Some(this_member) = members.iter().find(|member| member.spec.number == number) else {
        return Err(Error::conflict(format!("node \"{name}\" does not belong to the cluster"))
            .hint("it was removed; join it again with an empty data directory"));
    };
    let member_name = this_member.name();
    if member_name != name.as_str() {
        return Err(Error::conflict(format!("this node is member \"{member_name}\"")).hint(
            format!(
                "a member keeps its name: start it as \"{member_name}\" \
                 (CLI: --name {member_name})"
            ),
        ));
    }

    let mut txn = Txn::new();
    if !address.is_empty() && this_member.spec.address != address {
        let mut updated = this_member.clone();
        address.clone_into(&mut updated.spec.address);
        rewrite(&mut txn, state, None, this_member, &updated, None)?;
    }
    Ok(txn)
}

/// Makes this node the only member of a state restored from a backup. The other members are
/// removed; their nodes and the objects on them stay listed until an operator fences and removes
/// them. VM epochs start a new era, because the VMs may have moved since the backup.
pub fn start_over(state: &Snapshot, now: Time, uid: Uuid, name: &Name, number: u64) -> Result<Txn> {
    let mut txn = become_only_member(state, now, uid, name, number)?;
    recover::raise_vm_epochs(&mut txn, state, now)?;
    super::bmc::unbind_all(&mut txn, state);

    // The search for volumes needs this version, and the only member supports it.
    if !version::is_active(state, VOLUME_SEARCH) {
        version::raise(&mut txn, state, VOLUME_SEARCH, CONTROL, now)?;
    }
    unfinished::stop_all(&mut txn, state, now)?;
    Ok(txn)
}

/// Makes this node the only member of a restored state: creates or takes over the member with its
/// name, and removes all others. `number` is its ID in Raft. A member that is written here has an
/// empty address until [`register`] stores one.
fn become_only_member(
    state: &Snapshot,
    now: Time,
    uid: Uuid,
    name: &Name,
    number: u64,
) -> Result<Txn> {
    let members = object::try_list::<Member>(state, None)?;
    let mut txn = Txn::new();
    if let Some(existing) = members.iter().find(|member| member.name() == name.as_str()) {
        // Members that joined after the backup may still be running, so a range of Raft IDs is
        // skipped to avoid assigning theirs again.
        numbers::skip_ahead(&mut txn, state)?;
        let is_only_member = members.len() == 1 && existing.spec.number == number;
        if is_only_member {
            return Ok(txn);
        }

        let mut this_member = existing.clone();
        this_member.spec =
            MemberSpec { number, address: String::new(), role: MemberRole::Auto, replica: true };
        rewrite(&mut txn, state, None, existing, &this_member, None)?;
    } else {
        txn = create_first_member(state, now, uid, name, number, "")?;
    }

    for member in members.iter().filter(|member| member.name() != name.as_str()) {
        object::remove(&mut txn, state, None, member);
    }
    Ok(txn)
}

/// Adds a member for a node that lost its own in a state restore, once its machine is confirmed to
/// be off. The node is then declared lost, and can be removed like any other. No machine has a
/// certificate for the new number, so the old one cannot return.
pub(crate) fn add_placeholder(request: &mut Request<'_>, txn: &mut Txn, node: &str) -> Result<()> {
    let number = numbers::next(request.state)?;
    numbers::mark_assigned(txn, request.state, number)?;

    let draft = DraftMeta { name: node.to_owned(), ..DraftMeta::default() };
    let meta = request.new_meta::<Member>(txn, draft)?;
    let spec =
        MemberSpec { number, address: String::new(), role: MemberRole::Worker, replica: false };
    let member = Object::<Member> { meta, spec, status: MemberStatus::default() };
    object::create(txn, None, &member, Vec::new())
}

/// Creates the member that forms a cluster, from a state without members or from a restored one.
/// `number` is its ID in Raft.
fn create_first_member(
    state: &Snapshot,
    now: Time,
    uid: Uuid,
    name: &Name,
    number: u64,
    address: &str,
) -> Result<Txn> {
    let mut txn = Txn::new();
    if object::keys::<Member>(state, None).is_empty() {
        // A new cluster has no older members, so it starts at this binary's newest cluster version.
        numbers::mark_assigned(&mut txn, state, number)?;
        version::set_active(&mut txn, KNOWN)?;
        super::settings::initialize(&mut txn, state)?;
    } else {
        // A restored state keeps its version and settings. Members that joined after the backup may
        // still be running, so a range of Raft IDs is skipped to avoid assigning theirs again.
        numbers::skip_ahead(&mut txn, state)?;
    }

    let meta = node::self_registered_meta(name, uid, now);
    let role = MemberRole::Auto;
    let spec = MemberSpec { number, address: address.to_owned(), role, replica: true };
    let member = Object::<Member> { meta, spec, status: MemberStatus::default() };
    object::create(&mut txn, None, &member, Vec::new())?;

    let formed = EventDraft {
        actor: &member.meta.owner,
        level: Level::Info,
        kind: "member.joined",
        object: Some(member.reference()),
        text: format!("node \"{name}\" formed the cluster"),
    };
    events::note(&mut txn, now, formed)?;
    Ok(txn)
}

/// Makes a member a voter, regardless of automatic voter selection.
pub fn promote(request: &mut Request<'_>, member: &Object<Member>) -> Result<Admitted> {
    set_role(request, member, MemberRole::Voter)
}

/// Makes a member a non-voting worker.
pub fn demote(request: &mut Request<'_>, member: &Object<Member>) -> Result<Admitted> {
    set_role(request, member, MemberRole::Worker)
}

fn set_role(
    request: &mut Request<'_>,
    member: &Object<Member>,
    role: MemberRole,
) -> Result<Admitted> {
    let spec = MemberSpec { role, ..member.spec.clone() };
    Member::update(request, member, Object { spec, ..member.clone() })
}

impl Resource for Member {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::unsupported("members cannot be created directly")
            .hint("run `novacron cluster token create`, then `novacron cluster join TOKEN` on the new host"))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        check_immutable(old, &new)?;

        let mut txn = Txn::new();
        if old.spec.role != new.spec.role {
            check_role(request, &mut txn, old, new.spec.role)?;
            numbers::touch(&mut txn, request.state)?;
        }
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        options: DeleteOptions,
    ) -> Result<Admitted> {
        remove::remove(request, old, options)
    }

    fn preview_delete(state: &Snapshot, object: &Object<Self>) -> DeletePreview {
        let node = object::get::<Node>(state, None, object.name()).for_display();
        DeletePreview {
            goes: node.iter().map(Object::reference).collect(),
            stays: remove::vms_on(state, object.name()).iter().map(Object::reference).collect(),
            ..DeletePreview::default()
        }
    }
}

fn check_role(
    request: &Request<'_>,
    txn: &mut Txn,
    member: &Object<Member>,
    role: MemberRole,
) -> Result<()> {
    if !role.may_vote() {
        check_other_voters(request.state, member, "spec.role")?;
    } else if !member.spec.replica {
        version::require(request.state, WORKER_PROMOTION, "promoting a worker")?;
    }

    // A witness runs no VMs and holds no volumes.
    if role == MemberRole::Witness {
        remove::check_empty(request.state, txn, member.name())?;
    }
    Ok(())
}

/// Rejects the demotion or removal of the last member that can vote.
fn check_other_voters(state: &Snapshot, member: &Object<Member>, field: &str) -> Result<()> {
    let members = object::list::<Member>(state, None);
    let mut others = members.iter().filter(|other| other.spec.number != member.spec.number);
    if others.any(|other| other.spec.replica && other.spec.role.may_vote()) {
        return Ok(());
    }

    let message = format!("\"{}\" is the only member that can vote", member.name());
    Err(Error::conflict(message)
        .at(field)
        .hint("join another node, or promote a worker with `novacron cluster promote NODE`"))
}
