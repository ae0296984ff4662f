//! The worker RPC server on a replica. It streams each worker its part of the state, commits the
//! writes that the worker may make, decrypts its VMs' secrets and issues its certificate.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::ready;
use futures::stream::{once, select, unfold};
use futures::{Stream, StreamExt};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use novacron_agent::Secrets;
use novacron_api::Cluster;
use novacron_control::backup;
use novacron_control::cluster::ca_rotation;
use novacron_control::cluster::member::{member_number, was_assigned};
use novacron_control::network::balancer;
use novacron_control::storage::{encryption, pool};
use novacron_model::compute::vm::firmware_state;
use novacron_model::compute::vm::migration::LEFT;
use novacron_model::key::NODE_INDEX;
use novacron_model::storage::encryption::prefix as volume_key_prefix;
use novacron_model::{
    Code, Error, Keyring, Member as MemberKind, Name, Object, Result, Secret, Vm,
};
use novacron_pki::{PublicKey, Purpose, member_name};
use novacron_raft::RaftStore;
use novacron_raft::transport::{Body, full, refuse, streamed};
use novacron_store::view::Patch;
use novacron_store::{Record, Snapshot, Store, ViewServer, object};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::messages::{
    CERTIFICATE, CLUSTER, COMMIT, CommitRequest, Contact, Credentials, DecryptRequest, FOLLOW,
    FollowRequest, KEYS, Keys, SEAL, SECRET, WorkerRequest, decode_base64, encode_base64,
};
use crate::{Member, ReplicaClusterApi, keys, register_node};

/// Maximum request size. The largest requests are a transaction, or the revisions of all records of
/// a large node.
const REQUEST_BYTES_MAX: usize = 32 << 20;
/// Interval between heartbeats to workers.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Handles a request from the worker with this member number.
pub async fn handle_request(
    member: &Arc<Member>,
    number: u64,
    request: Request<Incoming>,
) -> Response<Body> {
    let path = request.uri().path().to_owned();
    let body = Limited::new(request.into_body(), REQUEST_BYTES_MAX).collect().await;
    let Ok(body) = body.map(http_body_util::Collected::to_bytes) else {
        return refuse(StatusCode::BAD_REQUEST, "cannot read the request body");
    };

    dispatch(member, number, &path, &body).await.unwrap_or_else(|error| {
        let status = match error.code {
            // The worker was removed and must not retry.
            Code::NotFound => StatusCode::GONE,
            Code::Denied => StatusCode::FORBIDDEN,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        refuse(status, error.message)
    })
}

/// Runs the endpoint at `path`. Each one checks its caller with [`parse_request`].
async fn dispatch(
    member: &Arc<Member>,
    number: u64,
    path: &str,
    body: &[u8],
) -> Result<Response<Body>> {
    match path {
        FOLLOW => stream_view(member, number, body).await,
        COMMIT => {
            let (node, CommitRequest { since, txn }) = parse_request(member, number, body)?;
            json_response(&view_server(member)?.commit(node.as_str(), since, txn).await)
        }
        SECRET => json_response(&decrypt_secret(member, number, body)?),
        SEAL => json_response(&seal_secret(member, number, body).await?),
        CERTIFICATE => json_response(&renew_credentials(member, number, body)?),
        KEYS => json_response(&release_keys(member, number, body).await?),
        CLUSTER => {
            parse_request::<()>(member, number, body)?;
            json_response(&ReplicaClusterApi { member: member.clone() }.view().await)
        }
        _ => Err(Error::unsupported("no such endpoint")),
    }
}

/// Parses a request and checks that it comes from the node that the certificate identifies.
fn parse_request<T: DeserializeOwned>(
    member: &Member,
    number: u64,
    body: &[u8],
) -> Result<(Name, T)> {
    let WorkerRequest { node, payload } = novacron_model::json::from_bytes(body)
        .map_err(|error| Error::invalid("body", format!("invalid worker request: {error}")))?;

    check_caller(&member.store()?.snapshot(), node.as_str(), number)?;
    Ok((node, payload))
}

/// Checks that member `number` is `node`. Fails with [`Code::NotFound`] if it has been removed.
fn check_caller(state: &Snapshot, node: &str, number: u64) -> Result<()> {
    // Numbers are never reused, so even a stale replica is sure of a removal.
    let was_removed = || {
        was_assigned(state, number)
            && object::list::<MemberKind>(state, None)
                .iter()
                .all(|other| other.spec.number != number)
    };

    match member_number(state, node)? {
        Some(listed) if listed == number => Ok(()),
        None if was_assigned(state, number) => Err(Error::not_found("member", node)),
        // A new member has taken the name.
        Some(_) if was_removed() => Err(Error::not_found("member", node)),
        None => Err(Error::unavailable(format!("member \"{node}\" is not known here yet"))),
        Some(_) => Err(Error::new(Code::Denied, format!("node \"{node}\" is another member's"))),
    }
}

fn view_server(member: &Member) -> Result<&Arc<ViewServer>> {
    member.view_server.get().ok_or_else(|| Error::unavailable("this member is starting"))
}

fn json_response(value: &impl Serialize) -> Result<Response<Body>> {
    let body = serde_json::to_vec(value).map_err(|error| Error::internal(error.to_string()))?;
    Ok(Response::new(full(body)))
}

/// Sends heartbeats to workers while this replica is up to date. The workers of a partitioned
/// replica stop receiving them and switch to another.
pub async fn send_heartbeats(member: Arc<Member>) {
    let stop = &member.port.stop;
    while stop.run_until_cancelled(tokio::time::sleep(HEARTBEAT_INTERVAL)).await.is_some() {
        if member.heartbeats.receiver_count() > 0
            && let Ok(store) = member.store()
            && store.catch_up().await
        {
            member.heartbeats.send_replace(());
        }
    }
}

/// Streams the state that a worker may see, starting from the revisions that it already has.
async fn stream_view(member: &Member, number: u64, body: &[u8]) -> Result<Response<Body>> {
    // A starting worker cannot detect stale state, and would run VMs that have since moved.
    let store = caught_up_store(member).await?;
    let (node, FollowRequest { address, known, guests, max_version }) =
        parse_request(member, number, body)?;

    member.register_member(&node, number, &address, max_version).await?;
    let registered = register_node(&*store, &node).await;
    registered.map_err(|error| Error::unavailable(error.message))?;

    tracing::debug!(%node, "streaming the state to a worker");
    let patches = view_server(member)?.subscribe(node.as_str(), known, guests);
    // A removed worker's stream closes; it learns why when it reconnects.
    let patches = patches.take_while(move |_| {
        let listed =
            object::get::<MemberKind>(&store.snapshot(), None, node.as_str()).ok().flatten();
        ready(listed.is_some_and(|listed| listed.spec.number == number))
    });
    Ok(Response::new(streamed(frames(patches, member.heartbeats.subscribe()))))
}

/// Merges patches and heartbeats into the response to [`FOLLOW`].
fn frames(
    patches: impl Stream<Item = Patch> + Send + 'static,
    heartbeats: watch::Receiver<()>,
) -> impl Stream<Item = Result<Bytes>> + Send + 'static {
    let patches = patches.map(|patch| Some(encode_frame(&patch))).chain(once(ready(None)));
    let heartbeats = unfold(heartbeats, async |mut heartbeats| {
        heartbeats.changed().await.ok()?;
        Some((Some(Ok(Bytes::from_static(&[0; 4]))), heartbeats))
    });

    // The `None` after the last patch ends the stream, which heartbeats would otherwise keep open.
    select(patches.boxed(), heartbeats.boxed())
        .take_while(|frame| ready(frame.is_some()))
        .filter_map(ready)
}

fn encode_frame(patch: &Patch) -> Result<Bytes> {
    let failed = |error: &dyn std::fmt::Display| Error::internal(error.to_string());
    let patch = serde_json::to_vec(patch).map_err(|error| failed(&error))?;
    let length = u32::try_from(patch.len()).map_err(|error| failed(&error))?;
    Ok(Bytes::from([length.to_be_bytes().as_slice(), &patch].concat()))
}

/// Returns the cluster's keys to a worker that is registered to become a replica.
async fn release_keys(member: &Member, number: u64, body: &[u8]) -> Result<Keys> {
    // Catch up first: the worker may have been removed, and the data key rotated for that reason.
    let store = caught_up_store(member).await?;
    let (node, ()) = parse_request(member, number, body)?;
    let listed = object::expect::<MemberKind>(&store.snapshot(), None, node.as_str())?;
    if !listed.spec.replica || !listed.spec.role.may_vote() {
        return Err(Error::new(Code::Denied, format!("node \"{node}\" may not fetch the keys")));
    }
    ca_rotation::check_not_rotating(&store.snapshot())?;

    // A worker only dials out, but a replica must accept connections, or it would wait forever.
    let peer = member.peers.peer(node.as_str())?;
    let unreachable = |reason: &dyn std::fmt::Display| {
        Error::unavailable(format!("{peer} is unreachable: {reason}"))
    };
    let probe = Request::get(format!("https://{}/", member_name(number))).body(full(Vec::new()));
    let probe = probe.map_err(|reason| unreachable(&reason))?;
    member.peers.connections.request(&peer, probe).await.map_err(|reason| unreachable(&reason))?;

    tracing::info!(%node, "sending the cluster's keys to a worker that becomes a voter");
    Ok(keys::export(member))
}

/// The store, once it has applied every acknowledged commit.
async fn caught_up_store(member: &Member) -> Result<Arc<RaftStore>> {
    let store = member.store()?;
    if !store.catch_up().await {
        return Err(Error::unavailable("this member's replica is not up to date"));
    }
    Ok(store.clone())
}

/// Decrypts a secret that a VM, volume, backup, pool or load balancer on the worker needs.
fn decrypt_secret(member: &Member, number: u64, body: &[u8]) -> Result<String> {
    let (node, DecryptRequest { vm: key, secret }) = parse_request(member, number, body)?;
    let state = member.store()?.snapshot();
    let ring = &member.keys.ring;

    match ring.open(&secret) {
        Ok(plain) if needs_secret(&state, ring, key.as_str(), node.as_str(), &plain) => Ok(plain),
        _ => Err(not_own_secret(&node)),
    }
}

/// Whether `plain` is a secret of the object `key` that `node` needs. A worker can send any
/// ciphertext, so only this check keeps it from the secrets of other nodes' objects.
fn needs_secret(state: &Snapshot, ring: &Keyring, key: &str, node: &str, plain: &str) -> bool {
    // Compare plaintexts: the secret may have been re-encrypted since the worker read it.
    let is_same = |secret: &Secret| ring.open(secret).is_ok_and(|stored| stored == plain);

    let for_backup = backup::secrets::needed_by(state, key, node).iter().any(is_same);
    let for_pool = pool::credential(state, key).as_ref().is_some_and(is_same);
    let for_balancer = balancer::secrets::is_issued_key(state, key, node, plain)
        || balancer::secrets::uploaded_keys(state, key, node).iter().any(is_same);

    // Volume keys and firmware states start with a prefix that names their owner.
    let has_vm = |vm: &str| vm_on_node(state, vm, node).is_some();
    let for_volume = encryption::needed_by(state, key, node, has_vm)
        .is_some_and(|uid| plain.starts_with(&volume_key_prefix(uid)));
    let for_vm = vm_on_node(state, key, node).is_some_and(|vm| {
        vm.spec.password().is_some_and(is_same)
            || vm.spec.unattend.as_ref().is_some_and(is_same)
            || plain.starts_with(&firmware_state::prefix(vm.meta.uid))
    });

    for_backup || for_pool || for_balancer || for_volume || for_vm
}

/// Encrypts the firmware state of a VM, or the key of a volume or load balancer, on the worker.
async fn seal_secret(member: &Member, number: u64, body: &[u8]) -> Result<Option<Secret>> {
    let (node, (key, plain)): (_, (novacron_store::Key, String)) =
        parse_request(member, number, body)?;
    let state = member.store()?.snapshot();

    // The prefix names the secret's owner, and a worker must not forge that of another's object.
    let is_firmware_state = vm_on_node(&state, key.as_str(), node.as_str())
        .is_some_and(|vm| plain.starts_with(&firmware_state::prefix(vm.meta.uid)));
    let is_volume_key = encryption::stored_on(&state, key.as_str(), node.as_str())
        .is_some_and(|uid| plain.starts_with(&volume_key_prefix(uid)));
    let is_own = is_volume_key
        || is_firmware_state
        || balancer::secrets::is_issued_key(&state, key.as_str(), node.as_str(), &plain);
    if !is_own {
        return Err(not_own_secret(&node));
    }

    member.keys.ring.seal(&state, &key, plain).await
}

fn not_own_secret(node: &Name) -> Error {
    Error::new(Code::Denied, format!("no VM on node \"{node}\" has this secret"))
}

/// The VM, if it is on `node` or migrating to it.
fn vm_on_node(state: &Snapshot, vm: &str, node: &str) -> Option<Object<Vm>> {
    let row = (NODE_INDEX.to_owned(), node.to_owned());
    // A VM that has left the node has at most files there, which do not count.
    let is_left = |record: &Record| {
        record.key.section().is_some_and(|section| section.split('/').next() == Some(LEFT))
    };
    let mut records = state.object_records(vm).into_iter();
    let is_on_node = records.any(|record| record.index.contains(&row) && !is_left(record));
    if !is_on_node {
        return None;
    }

    object::by_key::<Vm>(state, vm).ok().flatten()
}

fn renew_credentials(member: &Member, number: u64, body: &[u8]) -> Result<Credentials> {
    let (_, key) = parse_request::<String>(member, number, body)?;
    let key = decode_base64(&key).ok_or_else(|| Error::invalid("key", "invalid base64"))?;
    credentials(member, &PublicKey::new(&key)?, number)
}

/// Issues a worker's certificate and lists the replicas that it can contact. The certificate is not
/// valid for the cluster-wide name, to which joining nodes send their token's secret.
pub fn credentials(member: &Member, key: &PublicKey, number: u64) -> Result<Credentials> {
    let names = vec![member_name(number)];
    let authority = member.authority();
    let certificate = authority.issue(key, names, Purpose::Member)?;

    let members = object::list::<MemberKind>(&member.store()?.snapshot(), None);
    let replicas = members.into_iter().filter(|member| member.spec.replica);
    let contact = |member: Object<MemberKind>| Contact {
        number: member.spec.number,
        address: member.spec.address,
    };

    Ok(Credentials {
        ca: authority.pem().to_owned(),
        certificate: encode_base64(&certificate),
        replicas: replicas.map(contact).collect(),
    })
}

#[cfg(test)]
mod tests {
    use novacron_control::cluster::member::register;
    use novacron_store::State;

    use super::*;
    use crate::{clock, identity};

    #[test]
    fn a_removed_worker_is_told_so_after_its_name_is_reused() {
        let empty = Snapshot::new(State::default().into());
        let name = Name::new("w").unwrap();
        let txn = register(&empty, clock::now(), identity::fresh_uid(), &name, 3, "").unwrap();
        let state = empty.after(&txn).unwrap();

        let check = |number| check_caller(&state, "w", number).map_err(|error| error.code);
        assert_eq!(check(3), Ok(()));
        assert_eq!(check(2), Err(Code::NotFound));
        assert_eq!(check(4), Err(Code::Denied), "this replica may be stale");
    }
}
