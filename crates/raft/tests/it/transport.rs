//! Members on real sockets with real certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use novacron_pki::{ANY_MEMBER, Authority, Identity, MemberKey, Purpose, member_name};
use novacron_raft::transport::{
    Body, Caller, Handler, PeerConnections, connect_pinned, full, refuse, serve,
};
use novacron_raft::{CallError, DesiredMembership, Options, Peer, Peers, RaftStore};
use novacron_store::Store;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::ledger::set_writer;
use crate::members::stable_leader_options;

/// Serves only Raft calls.
#[derive(Default)]
struct StoreHandler(OnceLock<Arc<RaftStore>>);

impl Handler for StoreHandler {
    fn handle(
        self: Arc<Self>,
        _caller: Caller,
        _request: Request<Incoming>,
    ) -> BoxFuture<'static, Response<Body>> {
        async { refuse(StatusCode::FORBIDDEN, "nothing but calls") }.boxed()
    }

    fn store(&self, _member: u64) -> Option<Arc<RaftStore>> {
        self.0.get().cloned()
    }
}

struct Member {
    store: Arc<RaftStore>,
    address: String,
    dir: TempDir,
    end: CancellationToken,
}

fn identity(ca: &Authority, number: u64, dir: &TempDir) -> Identity {
    let key = MemberKey::load_or_create(&dir.path().join("member.key")).expect("makes a key");
    let names = vec![member_name(number), ANY_MEMBER.to_owned()];
    let signed = ca.issue(&key.public(), names, Purpose::Member);
    Identity::new(ca.certificate().clone(), &key, signed.expect("signs")).expect("fits")
}

async fn member(ca: &Authority, number: u64) -> Member {
    let dir = tempfile::tempdir().expect("makes a directory");
    let identity = identity(ca, number, &dir);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
    let address = listener.local_addr().expect("is bound").to_string();
    let (handler, end) = (Arc::<StoreHandler>::default(), CancellationToken::new());
    let server = identity.server().expect("serves");
    tokio::spawn(serve(listener, server, handler.clone(), end.clone()));
    let connections = Arc::new(PeerConnections::new(identity.client().expect("calls")));
    let options = Options { node: number, bootstrap: number == 1, ..stable_leader_options() };
    let store = RaftStore::open_member(&dir.path().join("store"), options, connections).await;
    let store = store.expect("opens");
    assert!(handler.0.set(store.clone()).is_ok());
    Member { store, address, dir, end }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_replicate_over_tls() {
    let made = tempfile::tempdir().expect("makes a directory");
    let ca = Authority::load_or_create(made.path()).expect("makes a CA");
    let members = [member(&ca, 1).await, member(&ca, 2).await, member(&ca, 3).await];
    let addresses = (1_u64..).zip(members.iter().map(|member| member.address.clone()));
    let wanted = DesiredMembership {
        members: addresses.collect::<BTreeMap<_, _>>(),
        voters: BTreeSet::from([1, 2, 3]),
    };
    let voters = async {
        loop {
            members[0].store.step_towards(&wanted).await.expect("steps");
            let seen = members[0].store.members().await;
            if seen.len() == 3 && seen.iter().all(|member| member.voter && member.reachable) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), voters).await.expect("all vote");
    let follower = &members[2].store;
    let revision = follower.commit(set_writer(0, 1)).await.expect("commits through the leader");
    assert!(follower.snapshot().revision() >= revision);
    let seen_there = follower.members().await;
    assert_eq!(seen_there.iter().filter(|member| member.leader).count(), 1);
    for member in members {
        member.end.cancel();
        member.store.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_and_foreign_callers_are_rejected() {
    let made = tempfile::tempdir().expect("makes a directory");
    let ca = Authority::load_or_create(&made.path().join("one")).expect("makes a CA");
    let elsewhere = Authority::load_or_create(&made.path().join("two")).expect("makes a CA");
    let member = member(&ca, 1).await;
    let peer = Peer { number: 1, address: member.address.clone() };
    let foreign = PeerConnections::new(identity(&elsewhere, 2, &made).client().expect("calls"));
    let refused = foreign.call(&peer, Vec::new(), Duration::from_secs(5)).await;
    assert!(matches!(refused, Err(CallError::NotSent(_))), "{refused:?}");
    let mut anonymous = connect_pinned(&member.address, &ca.fingerprint()).await.expect("meets");
    let request = Request::post(format!("https://{ANY_MEMBER}/")).body(full("x"));
    let response = anonymous.send_request(request.expect("is one")).await.expect("answers");
    assert_eq!(response.status(), StatusCode::FORBIDDEN);
    assert!(connect_pinned(&member.address, &elsewhere.fingerprint()).await.is_err());
    member.end.cancel();
    member.store.shutdown().await;
    drop(member.dir);
}
