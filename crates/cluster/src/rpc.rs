//! The RPC handler of a replica's cluster port. It serves Raft traffic for members, the worker RPCs
//! in `worker_rpc`, named routes, and join requests from unauthenticated nodes.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use novacron_api::{audit, auth};
use novacron_control::cluster::member::{self, Joined, Joining};
use novacron_control::storage::catalogue::Published;
use novacron_control::{Admitted, Request as AdmissionRequest, commit_error};
use novacron_model::{Code, Error, Member as MemberKind, Name, Result};
use novacron_pki::{PublicKey, Trust};
use novacron_raft::RaftStore;
use novacron_raft::transport::{Body, Caller, Handler, full, refuse};
use novacron_store::{CommitError, Store};
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::check_in::CHECK_IN;
use crate::keys::{self, KEY};
use crate::leases::{self, LEASE};
use crate::messages::{Admission, JOIN, JoinRequest, decode_base64};
use crate::peer_services::PeerCaller;
use crate::trusted_cas::{self, CA};
use crate::{Member, worker_rpc};
use crate::{clock, identity};

const REQUEST_BYTES_MAX: usize = 64 << 10;
/// How long a rejoin waits for the leader to notice that the worker's last daemon has stopped.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct ReplicaRpcHandler {
    pub member: Arc<Member>,
}

impl Handler for ReplicaRpcHandler {
    /// Dispatches a request. A certificate proves only that the caller once was a member, so the
    /// endpoints check what it may do now.
    fn handle(
        self: Arc<Self>,
        caller: Caller,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response<Body>> {
        async move {
            // A joining node has no certificate yet; its token authenticates it.
            let path = request.uri().path();
            if let (&Method::POST, JOIN) = (request.method(), path) {
                return self.join(request).await;
            }
            let Caller::Member(number) = caller else {
                return refuse(StatusCode::FORBIDDEN, "members only");
            };

            // Node services register their own routes. `peer_caller` refuses a removed member.
            if let Some(route) = self.member.peer_services.find_route(&request) {
                return match self.peer_caller(number) {
                    Ok(peer) => route.handle(peer, request.into_body()).await,
                    Err(refused) => *refused,
                };
            }

            match (request.method(), path) {
                (&Method::POST, LEASE) => self.renew_lease(number, request).await,
                // A removed member may check in too, which is how it learns of its removal.
                (&Method::POST, CHECK_IN) => {
                    self.member.handle_check_in(number, request.into_body()).await
                }
                (&Method::POST, KEY) => self.receive_key(number, request).await,
                (&Method::POST, CA) => {
                    let is_from_replica = self.is_replica(number);
                    let take = |step| self.member.take_rotation_step(step);
                    trusted_cas::serve(is_from_replica, request.into_body(), take).await
                }
                (&Method::CONNECT, _) => match self.peer_caller(number) {
                    Ok(peer) => self.member.peer_services.tunnel(peer, request),
                    Err(refused) => *refused,
                },
                // The remaining endpoints are those that workers call.
                (&Method::POST, _) => {
                    worker_rpc::handle_request(&self.member, number, request).await
                }
                _ => refuse(StatusCode::NOT_FOUND, "no such endpoint"),
            }
        }
        .boxed()
    }

    fn store(&self, member: u64) -> Option<Arc<RaftStore>> {
        let store = self.member.store().ok()?;
        if novacron_leader::accepts_raft_from(store, member) { Some(store.clone()) } else { None }
    }

    fn trust(&self) -> Option<Arc<Trust>> {
        Some(self.member.identity.trust().clone())
    }
}

impl ReplicaRpcHandler {
    fn is_replica(&self, number: u64) -> bool {
        self.member.peers.member(number).is_some_and(|member| member.spec.replica)
    }

    /// Handles a member's request to renew its node's lease.
    async fn renew_lease(&self, number: u64, request: Request<Incoming>) -> Response<Body> {
        let Ok(store) = self.member.store() else {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, "this member is starting");
        };
        let Some(renewal) = leases::read_renewal(store, number, request).await else {
            return refuse(StatusCode::FORBIDDEN, "the node belongs to another member");
        };

        let response = self.member.leases.handle_renewal(store, &renewal).await;
        match serde_json::to_vec(&response) {
            Ok(body) => Response::new(full(body)),
            Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    }

    /// Receives a new data key from another member.
    async fn receive_key(&self, number: u64, request: Request<Incoming>) -> Response<Body> {
        if !self.is_replica(number) {
            return refuse(StatusCode::FORBIDDEN, "only a replica may distribute a data key");
        }

        match keys::receive_key(&self.member, request.into_body()).await {
            Ok(()) => Response::new(full(Vec::new())),
            Err(error) => {
                tracing::warn!(%error, "failed to store a new data key");
                refuse(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
            }
        }
    }

    /// Identifies the calling member and rejects one that has been removed.
    fn peer_caller(&self, number: u64) -> std::result::Result<PeerCaller, Box<Response<Body>>> {
        let Ok(store) = self.member.store() else {
            let starting = refuse(StatusCode::SERVICE_UNAVAILABLE, "this member is starting");
            return Err(Box::new(starting));
        };

        let listed = self.member.peers.member(number);
        let node = listed.as_ref().and_then(|listed| Name::new(listed.name()).ok());

        // The local state may not list a new replica yet, so Raft's membership decides for an
        // unlisted caller.
        let replica = listed.as_ref().is_none_or(|listed| listed.spec.replica);
        if replica && !store.may_be_member(number) {
            return Err(Box::new(refuse(StatusCode::FORBIDDEN, "no longer a member")));
        }
        Ok(PeerCaller { node, replica })
    }

    async fn join(&self, request: Request<Incoming>) -> Response<Body> {
        match self.admit(request).await {
            Ok(admission) => match serde_json::to_vec(&admission) {
                Ok(body) => Response::new(full(body)),
                Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
            },
            Err(error) => {
                // Anyone can cause this, and the error's message may quote the request.
                tracing::debug!(code = ?error.code, "refused a join request");

                let status = match error.code {
                    Code::Unauthenticated => StatusCode::UNAUTHORIZED,
                    Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
                    _ => StatusCode::CONFLICT,
                };
                let hint = error.hint.as_ref().map(|hint| format!(" ({hint})"));
                refuse(status, format!("{}{}", error.message, hint.unwrap_or_default()))
            }
        }
    }

    /// Parses a join request, adds the node as a member, and returns what it needs to act as one.
    ///
    /// The caller has no certificate yet; `add_member` checks its join token. If a later step fails
    /// or the response is lost, the member stays, and the node can repeat its request.
    async fn admit(&self, request: Request<Incoming>) -> Result<Admission> {
        let unreadable = |error: &dyn std::fmt::Display| {
            Error::invalid("body", format!("invalid join request: {error}"))
        };
        let body = Limited::new(request.into_body(), REQUEST_BYTES_MAX).collect().await;
        let body = body.map_err(|error| unreadable(&error))?.to_bytes();
        let join: JoinRequest =
            novacron_model::json::from_bytes(&body).map_err(|error| unreadable(&error))?;
        let key = decode_base64(&join.key).ok_or_else(|| unreadable(&"the key is not base64"))?;
        let key = PublicKey::new(&key)?;

        let joining = Joining {
            name: join.name.clone(),
            address: join.address.clone(),
            key: key.fingerprint(),
            remote: join.remote,
        };
        let joined = self.add_member(&join, &joining).await?;
        info!(name = %join.name, number = joined.number, version = %join.version, "node joined");

        let mut admission = Admission {
            name: join.name,
            number: joined.number,
            role: joined.role,
            ca: self.member.authority().pem().to_owned(),
            keys: None,
            worker: None,
        };
        // A worker is not trusted with the cluster's keys, so it cannot issue its own certificate.
        if joined.replica {
            admission.keys = Some(keys::export(&self.member));
        } else {
            admission.worker = Some(worker_rpc::credentials(&self.member, &key, joined.number)?);
        }
        Ok(admission)
    }

    /// Checks the join token, and adds the node as a member. With `rejoin_as`, it readmits an
    /// existing worker that needs a new certificate. The join is planned again if the state changes
    /// before the commit.
    async fn add_member(&self, join: &JoinRequest, joining: &Joining) -> Result<Joined> {
        let store = self.member.store()?;
        let token_hash = novacron_api::sha256_hex(&join.secret);
        let deadline = Instant::now() + SILENCE_TIMEOUT;

        // Concurrent joins would choose the same member number, and all but one would start again.
        let _guard = self.member.join_lock.lock().await;
        loop {
            let state = store.snapshot();
            let mut fresh_uid = identity::fresh_uid;
            let mut request = AdmissionRequest {
                state: &state,
                now: clock::now(),
                actor: "join token",
                owner: "join token",
                fresh_uid: &mut fresh_uid,
                // A join stores no secret, so there is nothing to encrypt.
                seal: &|secret| Ok(secret.clone()),
                project: None,
                published: Published::default(),
            };

            let planned = match join.rejoin_as {
                Some(number) => member::rejoin(&mut request, &token_hash, joining, number),
                None => member::join(&mut request, &token_hash, joining),
            };
            let joined = match planned {
                // A rejoin is refused while the worker still appears to renew its lease. The leader
                // needs a moment to notice that the worker's previous daemon has stopped.
                Err(error) if error.code == Code::Unavailable && Instant::now() < deadline => {
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                other => other?,
            };

            // Refuse a binary that is too old for the cluster. The join is only planned so far, so
            // a refusal does not use up the token.
            member::version::check(&state, &joining.name, join.max_version)?;

            // An empty transaction means that the node repeats a join that has succeeded. It gets
            // the same response, without a second audit record.
            if joined.txn.is_empty() {
                return Ok(joined);
            }

            // The audit record is added to the join's transaction, so both are stored or neither.
            let mut admitted = Admitted { txn: joined.txn.clone(), task: None };
            let actor = auth::Caller::of_node(joining.name.as_str());
            let action = audit::AuditedAction::on::<MemberKind>("join", joining.name.as_str());
            audit::append(self.member.name.as_str(), &actor, action, &request, &mut admitted)?;

            match store.commit(admitted.txn).await {
                Ok(_) => return Ok(joined),
                Err(CommitError::Precondition { .. }) => {}
                Err(error) => return Err(commit_error(&error)),
            }
        }
    }
}
