//! Runs one cluster member as a process, without the rest of NovaCron, for benchmarks.
//!
//! `member DIR NUMBER CLIENTS MEMBER…`: stores its files under `DIR`, which all members share. It
//! serves clients at the address `CLIENTS`, and other members at the `MEMBER` address with its
//! `NUMBER`, counted from 1. The first member bootstraps the cluster; all are voters.

mod etcd_api;

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use novacron_pki::{ANY_MEMBER, Authority, Identity, MemberKey, Purpose, member_name};
use novacron_raft::transport::{Body, Caller, Handler, PeerConnections, refuse, serve};
use novacron_raft::{DesiredMembership, Options, RaftStore};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::subscriber::NoSubscriber;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// As in the daemon.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Handles other members' calls once the store is open.
#[derive(Default)]
struct EtcdApi(OnceLock<Arc<RaftStore>>);

impl Handler for EtcdApi {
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

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    // Discard spans, as a daemon that logs only important events does; otherwise each is recorded.
    tracing::subscriber::set_global_default(NoSubscriber::default())?;
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [dir, number, clients, members @ ..] = &args[..] else {
        return Err("member DIR NUMBER CLIENTS MEMBER…".into());
    };
    let (dir, number, clients) = (Path::new(dir), number.parse()?, clients.parse()?);
    let own = dir.join(format!("member{number}"));
    std::fs::create_dir_all(&own)?;
    let identity = identity(dir, &own, number).await?;
    let (_, address) =
        (1..).zip(members).find(|(other, _)| *other == number).ok_or("no address")?;
    let listener = TcpListener::bind(address).await?;
    let handler = Arc::<EtcdApi>::default();
    tokio::spawn(serve(listener, identity.server()?, handler.clone(), CancellationToken::new()));
    let options = Options { node: number, bootstrap: number == 1, ..Options::default() };
    let connections = Arc::new(PeerConnections::new(identity.client()?));
    let store = RaftStore::open_member(&own.join("store"), options, connections).await?;
    // Set only once, here.
    let _ = handler.0.set(store.clone());
    let members: BTreeMap<u64, String> = (1..).zip(members.iter().cloned()).collect();
    let wanted = DesiredMembership { voters: members.keys().copied().collect(), members };
    while store.known_voters() != wanted.voters {
        // Only the leader applies changes, and the leader may change.
        let _ = store.step_towards(&wanted).await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    serve_clients(clients, store).await
}

/// The first member creates the CA; the others wait for it.
async fn identity(dir: &Path, own: &Path, number: u64) -> Result<Identity> {
    let dir = dir.join("ca");
    let ca = loop {
        match Authority::load(&dir) {
            Ok(Some(ca)) => break ca,
            _ if number == 1 => break Authority::load_or_create(&dir)?,
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    let key = MemberKey::load_or_create(&own.join("member.key"))?;
    let names = vec![member_name(number), ANY_MEMBER.to_owned()];
    let certificate = ca.issue(&key.public(), names, Purpose::Member)?;
    Ok(Identity::new(ca.certificate().clone(), &key, certificate)?)
}

async fn serve_clients(listen_address: SocketAddr, store: Arc<RaftStore>) -> Result<()> {
    let listener = TcpListener::bind(listen_address).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        tokio::spawn(etcd_api::serve(stream, store.clone()));
    }
}
