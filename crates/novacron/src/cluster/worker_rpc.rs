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
use novacron_api::Cluster;
use novacron_control::cluster::member::was_given;
use novacron_model::compute::vm::migration::LEFT;
use novacron_model::key::NODE_INDEX;
use novacron_model::{Code, Error, Member as Listed, Name, Object, Result, Secret, Vm};
use novacron_pki::{PublicKey, Purpose, member_name};
use novacron_raft::RaftStore;
use novacron_raft::transport::{Body, full, refuse, streamed};
use novacron_store::view::Patch;
use novacron_store::{Record, Snapshot, Store, ViewServer, object};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::messages::{
    CERTIFICATE, CLUSTER, COMMIT, Contact, Credentials, FOLLOW, Follow, KEYS, Keys, SECRET, Unseal,
    WorkerRequest, Write, to_bytes, to_text,
};
use super::{Member, keys, view};
use crate::nodes;

/// Maximum request size. The largest requests are a transaction, or the revisions of all records of
/// a large node.
const QUESTION_BYTES_MAX: usize = 32 << 20;
/// Interval between heartbeats to workers.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Lifetime of a worker's certificate. A worker that was offline for longer must join again.
const LASTS: Duration = Duration::from_hours(366 * 24);

/// Handles a request from the worker with this member number.
pub async fn handle_request(
    member: &Arc<Member>,
    number: u64,
    request: Request<Incoming>,
) -> Response<Body> {
    let path = request.uri().path().to_owned();
    let body = Limited::new(request.into_body(), QUESTION_BYTES_MAX).collect().await;
    let Ok(body) = body.map(http_body_util::Collected::to_bytes) else {
        return refuse(StatusCode::BAD_REQUEST, "cannot read the request body");
    };
    let asked = async {
        match path.as_str() {
            FOLLOW => follow(member, number, &body).await,
            COMMIT => {
                let (node, Write { since, txn }) = asked(member, number, &body)?;
                json(&shares(member)?.commit(node.as_str(), since, txn).await)
            }
            SECRET => json(&open(member, number, &body)?),
            CERTIFICATE => {
                let (_, key): (_, String) = asked(member, number, &body)?;
                let key = to_bytes(&key).ok_or_else(|| Error::invalid("key", "invalid base64"))?;
                json(&credentials(member, &PublicKey::new(&key)?, number)?)
            }
            KEYS => json(&release_keys(member, number, &body).await?),
            CLUSTER => {
                let (_, ()) = asked(member, number, &body)?;
                json(&view::ReplicaClusterApi { member: member.clone() }.view().await)
            }
            _ => Err(Error::unsupported("no such endpoint")),
        }
    };
    asked.await.unwrap_or_else(|error| {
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

/// Parses a request and checks that it comes from the node that the certificate identifies.
fn asked<T: DeserializeOwned>(member: &Member, number: u64, body: &[u8]) -> Result<(Name, T)> {
    let WorkerRequest { node, what } = serde_json::from_slice(body)
        .map_err(|error| Error::invalid("body", format!("invalid worker request: {error}")))?;
    let at = member.store()?.snapshot();
    let listed = object::get::<Listed>(&at, None, node.as_str())?;
    match listed.map(|listed| listed.spec.number) {
        Some(listed) if listed == number => Ok((node, what)),
        None if was_given(&at, number) => Err(Error::not_found("member", node.as_str())),
        None => Err(Error::unavailable(format!("member \"{node}\" is not known here yet"))),
        Some(_) => Err(Error::new(Code::Denied, format!("node \"{node}\" is another member's"))),
    }
}

fn shares(member: &Member) -> Result<&Arc<ViewServer>> {
    member.shares.get().ok_or_else(|| Error::unavailable("this member is starting"))
}

fn json(answer: &impl Serialize) -> Result<Response<Body>> {
    let answer = serde_json::to_vec(answer).map_err(|error| Error::internal(error.to_string()))?;
    Ok(Response::new(full(answer)))
}

/// Sends heartbeats to workers while this replica is up to date. The workers of a partitioned
/// replica stop receiving them and switch to another.
pub async fn send_heartbeats(member: Arc<Member>) {
    while member
        .port
        .end
        .run_until_cancelled(tokio::time::sleep(HEARTBEAT_INTERVAL))
        .await
        .is_some()
    {
        if member.beats.receiver_count() > 0
            && let Ok(store) = member.store()
            && store.catch_up().await
        {
            member.beats.send_replace(());
        }
    }
}

/// Streams the state that a worker may see, starting from the revisions that it already has.
async fn follow(member: &Member, number: u64, body: &[u8]) -> Result<Response<Body>> {
    // A starting worker cannot detect stale state, and would run VMs that have since moved.
    let store = caught_up(member).await?;
    let (node, Follow { address, known, guests, knows }) = asked(member, number, body)?;
    member.enter(&node, number, &address, knows).await?;
    let registered = nodes::register(&*store, &node).await;
    registered.map_err(|error| Error::unavailable(format!("{error:#}")))?;
    let patches = shares(member)?.follow(node.as_str(), known, guests);
    // A removed worker's stream closes; it learns why when it reconnects.
    let patches = patches.take_while(move |_| {
        let listed = object::get::<Listed>(&store.snapshot(), None, node.as_str()).ok().flatten();
        ready(listed.is_some_and(|listed| listed.spec.number == number))
    });
    Ok(Response::new(streamed(frames(patches, member.beats.subscribe()))))
}

fn frames(
    patches: impl Stream<Item = Patch> + Send + 'static,
    beats: watch::Receiver<()>,
) -> impl Stream<Item = Result<Bytes>> + Send + 'static {
    let patches = patches.map(|patch| Some(frame(&patch))).chain(once(ready(None)));
    let beats = unfold(beats, async |mut beats| {
        beats.changed().await.ok()?;
        Some((Some(Ok(Bytes::from_static(&[0; 4]))), beats))
    });
    // Heartbeats stop when the patch stream ends.
    select(patches.boxed(), beats.boxed())
        .take_while(|frame| ready(frame.is_some()))
        .filter_map(ready)
}

fn frame(patch: &Patch) -> Result<Bytes> {
    let failed = |error: &dyn std::fmt::Display| Error::internal(error.to_string());
    let patch = serde_json::to_vec(patch).map_err(|error| failed(&error))?;
    let length = u32::try_from(patch.len()).map_err(|error| failed(&error))?;
    Ok(Bytes::from([length.to_be_bytes().as_slice(), &patch].concat()))
}

/// Returns the cluster's keys to a worker that is registered to become a replica.
async fn release_keys(member: &Member, number: u64, body: &[u8]) -> Result<Keys> {
    // Catch up first: the worker may have been removed, and the data key rotated for that reason.
    let store = caught_up(member).await?;
    let (node, ()) = asked(member, number, body)?;
    let listed = object::expect::<Listed>(&store.snapshot(), None, node.as_str())?;
    if !listed.spec.replica || !listed.spec.role.may_vote() {
        return Err(Error::new(Code::Denied, format!("node \"{node}\" may not fetch the keys")));
    }
    // A worker only dials out, but a replica must accept connections, or it would wait forever.
    let peer = member.around.peer(node.as_str())?;
    let deaf =
        |why: &dyn std::fmt::Display| Error::unavailable(format!("{peer} is unreachable: {why}"));
    let call = Request::get(format!("https://{}/", member_name(number))).body(full(Vec::new()));
    let answer = member.around.links.request(&peer, call.map_err(|why| deaf(&why))?).await;
    answer.map(|_| keys::all(member)).map_err(|why| deaf(&why))
}

/// The store, once it has applied every acknowledged commit.
async fn caught_up(member: &Member) -> Result<Arc<RaftStore>> {
    let store = member.store()?;
    let behind = || Error::unavailable("this member's replica is not up to date");
    store.catch_up().await.then(|| store.clone()).ok_or_else(behind)
}

/// Decrypts a secret that a VM on the worker needs.
fn open(member: &Member, number: u64, body: &[u8]) -> Result<String> {
    let (node, Unseal { vm, secret }) = asked(member, number, body)?;
    let at = member.store()?.snapshot();
    // Compare plaintexts: the secret may have been re-encrypted since the worker read it.
    let plain = |secret: &Secret| member.keys.ring.open(secret).ok();
    let own = password(&at, vm.as_str(), node.as_str()).as_ref().and_then(plain);
    plain(&secret).filter(|asked| Some(asked) == own.as_ref()).ok_or_else(|| {
        Error::new(Code::Denied, format!("no VM on node \"{node}\" has this secret"))
    })
}

/// A VM's encrypted cloud-init password, if the VM is on `node` or migrating to it.
fn password(at: &Snapshot, vm: &str, node: &str) -> Option<Secret> {
    let row = (NODE_INDEX.to_owned(), node.to_owned());
    // A VM that has left the node has at most files there, which do not count.
    let is_left = |record: &Record| {
        record.key.section().is_some_and(|section| section.split('/').next() == Some(LEFT))
    };
    let mut records = at.object_records(vm).into_iter();
    let is_there = records.any(|record| record.index.contains(&row) && !is_left(record));
    object::get_spec::<Vm>(at, vm).ok()?.filter(|_| is_there)?.spec.cloud_init?.password
}

/// Issues a worker's certificate and lists the replicas that it can contact. The certificate is not
/// valid for the cluster-wide name, to which joining nodes send their token's secret.
pub fn credentials(member: &Member, key: &PublicKey, number: u64) -> Result<Credentials> {
    let names = vec![member_name(number)];
    let certificate = member.authority.issue(key, names, Purpose::Member, LASTS)?;
    let members = object::list::<Listed>(&member.store()?.snapshot(), None);
    let copies = members.into_iter().filter(|member| member.spec.replica);
    let contact = |member: Object<Listed>| Contact {
        number: member.spec.number,
        address: member.spec.address,
    };
    Ok(Credentials {
        ca: member.authority.pem().to_owned(),
        certificate: to_text(&certificate),
        copies: copies.map(contact).collect(),
    })
}
