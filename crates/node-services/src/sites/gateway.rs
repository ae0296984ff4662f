//! Answers the requests of other sites.

use std::sync::Arc;
use std::time::Duration;

use novacron_agent::{AgentHandle, frame};
use novacron_cluster::clock;
use novacron_control::site::{self, PeerIdentity, report};
use novacron_model::{Error, Result, Site};
use novacron_pki::site::{fingerprint, server_name};
use novacron_store::{Store, object};
use sha2::{Digest, Sha256};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::server::TlsStream;
use uuid::Uuid;

use super::protocol::{self, LONG_POLL, REQUEST_BYTES_MAX, ReportResponse, Request, link_error};
use super::{POLL_INTERVAL, Sites, find_site};

/// The most connections that have not been passed to a standby.
const CONNECTIONS_MAX: usize = 512;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A site that has been authenticated applies each report before it asks for the next.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

pub(super) async fn run(sites: Arc<Sites>, agent: AgentHandle, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        let Ok((socket, peer)) = listener.accept().await else {
            sleep(POLL_INTERVAL).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            continue;
        }

        let sites = sites.clone();
        let agent = agent.clone();
        connections.spawn(async move {
            if let Err(error) = serve(&sites, &agent, socket).await {
                tracing::debug!(%peer, %error, "a site's connection has ended");
            }
        });
    }
}

async fn serve(sites: &Sites, agent: &AgentHandle, socket: TcpStream) -> Result<()> {
    let timed_out = |_| Error::unavailable("the other site has sent no request");
    let (site_uid, mut stream) =
        timeout(HANDSHAKE_TIMEOUT, accept(sites, socket)).await.map_err(timed_out)??;
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let peer = fingerprint(certificate.ok_or_else(|| Error::internal("no client certificate"))?);

    let mut time_limit = HANDSHAKE_TIMEOUT;
    loop {
        let read = frame::read_json_up_to(&mut stream, REQUEST_BYTES_MAX);
        match timeout(time_limit, read).await.map_err(timed_out)?.map_err(link_error)? {
            Request::Report { secret, addresses, known } => {
                let secret_hash = secret.map(|secret| sha256_hex(secret.as_bytes()));
                let secret_hash = secret_hash.as_deref();
                let peer = PeerIdentity { fingerprint: &peer, secret_hash, addresses: &addresses };
                let response = answer_report(sites, site_uid, &peer, known.as_deref()).await;
                frame::write_json(&mut stream, &response).await.map_err(link_error)?;
                response?;
            }
            Request::Stream(target) => {
                let peer = PeerIdentity { fingerprint: &peer, secret_hash: None, addresses: &[] };
                let response = authenticate(sites, site_uid, &peer).await;
                frame::write_json(&mut stream, &response).await.map_err(link_error)?;
                response?;

                agent.accept_site(site_uid, target, Box::new(stream));
                return Ok(());
            }
        }
        time_limit = IDLE_TIMEOUT;
    }
}

/// Completes the handshake as the site that the client names.
async fn accept(sites: &Sites, socket: TcpStream) -> Result<(Uuid, TlsStream<TcpStream>)> {
    protocol::configure(&socket).map_err(link_error)?;
    let start = LazyConfigAcceptor::new(Acceptor::default(), socket).await.map_err(link_error)?;

    let state = sites.store.snapshot();
    let wanted = start.client_hello().server_name().map(str::to_owned);
    let site = object::iter::<Site>(&state, None).find(|site| {
        site.status.pairing.as_ref().map(|pairing| server_name(&pairing.fingerprint)) == wanted
    });
    let site = site.ok_or_else(|| Error::conflict("the client names an unknown site"))?;

    let config = sites.connector.key(&state, &site)?.server_config()?;
    Ok((site.meta.uid, start.into_stream(Arc::new(config)).await.map_err(link_error)?))
}

async fn authenticate(sites: &Sites, site_uid: Uuid, peer: &PeerIdentity<'_>) -> Result<()> {
    let state = sites.store.snapshot();
    let txn = site::authenticate(&state, &find_site(&state, site_uid)?, peer, clock::now())?;

    // The other site must not be able to fill the store's log with changes of its addresses.
    if txn.is_some() {
        sleep(POLL_INTERVAL).await;
    }

    // Another cluster may have used the token at the same time.
    if !sites.commit(txn).await? {
        return Err(Error::conflict("the pairing has just changed"));
    }
    Ok(())
}

/// Waits for a report that differs from the known one, but no longer than [`LONG_POLL`].
async fn answer_report(
    sites: &Sites,
    site_uid: Uuid,
    peer: &PeerIdentity<'_>,
    known: Option<&str>,
) -> Result<ReportResponse> {
    authenticate(sites, site_uid, peer).await?;

    // The other site starts its VMs if the report shows no takeover, so it must not be stale.
    if !sites.store.catch_up().await {
        return Err(Error::unavailable("its cluster has no leader"));
    }

    let deadline = Instant::now() + LONG_POLL;
    loop {
        let state = sites.store.snapshot();
        let report = report::build(&state, &find_site(&state, site_uid)?)?;
        let json =
            serde_json::to_vec(&report).map_err(|error| Error::internal(error.to_string()))?;
        let digest = sha256_hex(&json);
        if known != Some(&digest) {
            return Ok(ReportResponse { digest, report: Some(report) });
        }

        let revision = state.revision();
        drop(state);
        loop {
            if Instant::now() >= deadline {
                return Ok(ReportResponse { digest, report: None });
            }
            sleep(POLL_INTERVAL).await;
            if sites.store.snapshot().revision() != revision {
                break;
            }
        }
    }
}

fn sha256_hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}
