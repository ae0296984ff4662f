//! Admits a node: one transaction creates its member and records the use of its join token.

use novacron_model::cluster::join_token::JoinUse;
use novacron_model::cluster::member::{MemberRole, MemberSpec, MemberStatus, check_address};
use novacron_model::request::DraftMeta;
use novacron_model::{Code, Error, JoinToken, Member, Name, Node, Object, Result, key};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};

use super::numbers;
use crate::admission::{Request, display_keys, require_unchanged, require_unchanged_record};
use crate::cluster::fence::require_still_lost;
use crate::cluster::host_operation::is_responding;
use crate::cluster::join_token::{self, REUSED, USED};
use crate::index::{self, row};

/// The default number of replicas, which is the maximum number of voters.
const DEFAULT_REPLICAS: usize = 7;

/// A join request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joining {
    pub name: Name,
    /// Where the others will reach it, `HOST:PORT`.
    pub address: String,
    /// Hex SHA-256 of its public key.
    pub key: String,
    /// The node can run without a replica.
    pub remote: bool,
}

/// The response to a join request.
#[derive(Debug, Clone)]
pub struct Joined {
    /// Empty when the node retries a join that succeeded.
    pub txn: Txn,
    /// Its id in Raft.
    pub number: u64,
    pub role: MemberRole,
    /// The node gets a replica of the state.
    pub replica: bool,
}

/// Admits a node with a token whose secret has this hex SHA-256. A retry with the same key and name
/// gets the same response, because the first one may have been lost.
pub fn join(request: &mut Request<'_>, token_hash: &str, joining: &Joining) -> Result<Joined> {
    let token = find_token(request, token_hash)?;
    if let Some(earlier) = token.status.uses().find(|used| is_same_node(used, joining)) {
        return repeat_response(request.state, earlier);
    }

    check_uses_left(&token)?;
    check_join_request(request.state, joining)?;

    let mut txn = Txn::new();
    require_free_name(&mut txn, &joining.name);
    let number = numbers::next(request.state)?;
    numbers::mark_assigned(&mut txn, request.state, number)?;

    let role = token.spec.role;
    let replica = gets_replica(request.state, role, joining)?;
    let spec = MemberSpec { number, address: joining.address.clone(), role, replica };
    add_member(request, &mut txn, joining, spec)?;
    record_token_use(request, &mut txn, &token, joining)?;
    Ok(Joined { txn, number, role, replica })
}

/// Readmits a worker (a member without a replica of the store) whose certificate is lost or
/// unusable. It keeps its member ID, `number`, and its VMs. Fails with [`Code::Unavailable`] while
/// that node still renews its lease, so that a token cannot be used to replace a working node.
pub fn rejoin(
    request: &mut Request<'_>,
    token_hash: &str,
    joining: &Joining,
    number: u64,
) -> Result<Joined> {
    let token = find_token(request, token_hash)?;

    let name = joining.name.as_str();
    let member = object::get::<Member>(request.state, None, name)?;
    let Some(member) = member.filter(|member| member.spec.number == number) else {
        let message = format!("node \"{name}\" is no longer a member");
        return Err(Error::conflict(message).hint("join with an empty data directory"));
    };
    if member.spec.replica {
        let message = format!("member \"{name}\" holds a replica, and cannot rejoin");
        return Err(Error::conflict(message).hint("remove it, and join it as a new node"));
    }

    // A member that may vote can be given the cluster's keys, so a worker's token must not be
    // enough to take its place.
    if member.spec.role.may_vote() && !token.spec.role.may_vote() {
        return Err(token_error(format!(
            "member \"{name}\" needs a token for a role that may vote"
        )));
    }

    // A token for many hosts is stored in many places, so it must not give access to the secrets of
    // an existing node.
    if token.spec.uses.is_some_and(|uses| uses > 1) {
        return Err(token_error(format!("member \"{name}\" needs a single-use token to rejoin")));
    }

    // A retry after a lost response gets the same answer with an empty transaction. A use of the
    // token by an earlier member of this name does not count as the first attempt.
    let mut txn = Txn::new();
    let is_retry = |used: &JoinUse| is_same_node(used, joining) && used.at >= member.meta.created;
    if !token.status.uses().any(is_retry) {
        check_uses_left(&token)?;
        require_silent(&mut txn, request.state, name)?;
        require_unchanged(&mut txn, None, &member);
        record_token_use(request, &mut txn, &token, joining)?;
        let text = format!("node \"{name}\" rejoined the cluster from {}", joining.address);
        request.record_event(&mut txn, "member.joined", &member.reference(), text)?;
    }
    Ok(Joined { txn, number, role: member.spec.role, replica: false })
}

/// Keeps a token from being used to take the place of a working node.
fn require_silent(txn: &mut Txn, state: &Snapshot, name: &str) -> Result<()> {
    if object::get::<Node>(state, None, name)?.as_ref().is_some_and(is_responding) {
        return Err(Error::unavailable(format!("node \"{name}\" is still running")));
    }
    require_still_lost(txn, state, name);
    Ok(())
}

fn find_token(request: &Request<'_>, token_hash: &str) -> Result<Object<JoinToken>> {
    let token = join_token::find(request.state, request.now, token_hash).ok_or_else(|| {
        token_error(
            "the join token is not known: it has expired, was deleted or is of another cluster",
        )
    })?;
    crate::cluster::ca_rotation::check_not_rotating(request.state)?;
    Ok(token)
}

fn is_same_node(used: &JoinUse, joining: &Joining) -> bool {
    used.key == joining.key && used.member == joining.name
}

/// Whether a joining node gets a replica. If there are enough, it gets none until its vote is
/// needed.
fn gets_replica(state: &Snapshot, role: MemberRole, joining: &Joining) -> Result<bool> {
    let has_enough_replicas = || {
        let members = object::list::<Member>(state, None);
        // A replica that may not vote cannot replace a lost voter.
        let eligible =
            members.iter().filter(|member| member.spec.replica && member.spec.role.may_vote());
        eligible.count() >= DEFAULT_REPLICAS
    };

    match role {
        // A replica includes the cluster's keys, so the joining node must not be able to demand
        // one.
        MemberRole::Worker if !joining.remote => {
            let message =
                "a worker gets no replica of the state, and this node's version needs one";
            Err(Error::conflict(message).hint("install the cluster's version there"))
        }
        MemberRole::Worker => Ok(false),
        MemberRole::Auto if joining.remote && has_enough_replicas() => Ok(false),
        _ => Ok(true),
    }
}

fn token_error(message: impl Into<String>) -> Error {
    Error::new(Code::Unauthenticated, message)
        .hint("`novacron cluster token create` on a member makes a new one")
}

fn check_uses_left(token: &Object<JoinToken>) -> Result<()> {
    let count = token.status.uses().count();
    if count < token.spec.uses.unwrap_or(1) as usize {
        return Ok(());
    }

    let joined = match &token.status.used {
        Some(first) if count == 1 => format!("\"{}\"", first.member),
        _ => format!("{count} nodes"),
    };
    Err(token_error(format!("the join token is used up: {joined} joined")))
}

fn repeat_response(state: &Snapshot, earlier: &JoinUse) -> Result<Joined> {
    let member = object::get::<Member>(state, None, earlier.member.as_str())?;
    // A later member of the same name may have a role that this token does not grant.
    let member = member.filter(|member| member.meta.created == earlier.at).ok_or_else(|| {
        token_error(format!("member \"{}\" joined with this token and was removed", earlier.member))
    })?;
    let MemberSpec { number, role, replica, .. } = member.spec;
    Ok(Joined { txn: Txn::new(), number, role, replica })
}

/// Validates the request, and refuses a name or an address that is in use.
fn check_join_request(state: &Snapshot, joining: &Joining) -> Result<()> {
    check_address("address", &joining.address)?;
    let key = joining.key.as_str();
    if key.len() != 64 || !key.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(Error::invalid("key", "the public key's SHA-256 is 64 hex digits"));
    }

    check_name_unused(state, joining.name.as_str())?;

    let members = object::try_list::<Member>(state, None)?;
    if let Some(other) = members.iter().find(|other| other.spec.address == joining.address) {
        let message =
            format!("\"{}\" is the address of member \"{}\"", joining.address, other.name());
        return Err(Error::conflict(message).at("address"));
    }
    Ok(())
}

fn check_name_unused(state: &Snapshot, name: &str) -> Result<()> {
    let name_taken = |message: String| {
        Err(Error::conflict(message).at("name").hint("give this one another name (CLI: --name)"))
    };
    if object::get::<Member>(state, None, name)?.is_some()
        || object::get::<Node>(state, None, name)?.is_some()
    {
        return name_taken(format!("a node named \"{name}\" is already a member"));
    }

    // Objects stay listed on a node that was removed by force. A new machine of that name would be
    // taken for the one that held them.
    let leftovers = state.indexed(index::NODE, name, "");
    if !leftovers.is_empty() {
        let list = display_keys(&leftovers);
        return name_taken(format!("a former node named \"{name}\" held {list}"));
    }
    Ok(())
}

/// Requires that no node takes the name, and nothing is placed on it, before the commit.
fn require_free_name(txn: &mut Txn, name: &Name) {
    let node = key::object::<Node>(None, name.as_str());
    txn.preconditions.push(Precondition::Absent(Key::from(node)));
    let (index, value) = row(index::NODE, name);
    txn.preconditions.push(Precondition::NoIndex(index, value));
}

fn add_member(
    request: &mut Request<'_>,
    txn: &mut Txn,
    joining: &Joining,
    spec: MemberSpec,
) -> Result<()> {
    let name = joining.name.to_string();
    let meta = request.new_meta::<Member>(txn, DraftMeta { name, ..DraftMeta::default() })?;
    let member = Object::<Member> { meta, spec, status: MemberStatus::default() };
    object::create(txn, None, &member, Vec::new())?;

    let text = format!("node \"{}\" joined the cluster from {}", joining.name, joining.address);
    request.record_event(txn, "member.joined", &member.reference(), text)
}

/// Records a use of the token. The preconditions keep concurrent joins from exceeding its uses.
fn record_token_use(
    request: &Request<'_>,
    txn: &mut Txn,
    token: &Object<JoinToken>,
    joining: &Joining,
) -> Result<()> {
    let token_key = key::object::<JoinToken>(None, token.name());
    require_unchanged(txn, None, token);

    let used = JoinUse { member: joining.name.clone(), key: joining.key.clone(), at: request.now };
    if token.status.used.is_none() {
        require_unchanged_record(txn, request.state, &key::section(&token_key, USED));
        return object::put_section(txn, request.state, &token_key, USED, &used, Vec::new());
    }

    require_unchanged_record(txn, request.state, &key::section(&token_key, REUSED));
    let reused = [token.status.reused.as_slice(), &[used]].concat();
    object::put_section(txn, request.state, &token_key, REUSED, &reused, Vec::new())
}
