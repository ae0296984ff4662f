//! Listeners: TCP (plain on loopback, TLS elsewhere) and the unix socket, in front of one router.

mod base_path;
mod connection;
pub mod fd_passing;
mod http2;
pub mod names;
pub mod standby;
pub mod tls;
mod unix;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderName, HeaderValue, header};
use axum::middleware;
use novacron_base::task::spawn;
use novacron_model::{Error, Result};
use novacron_store::Store;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::set_header::SetResponseHeaderLayer;

use crate::agents::{Agents, Duplex};
use crate::audit::Denials;
use crate::auth::tickets::Tickets;
use crate::auth::{Peer, guard};
use crate::authz::gate;
use crate::config::ApiConfig;
use crate::identity::lockout::Attempts;
use crate::identity::passwords::Passwords;
use crate::monitoring::history::Streams;
use crate::monitoring::metrics;
use crate::problem::ApiError;
use crate::rate_limit::Limiter;
use crate::state::Api;
use crate::{console, forward, relay, rest, trace};

/// Grace period for in-flight requests at shutdown.
const GRACE: Duration = Duration::from_secs(5);

/// A running server. Dropping it leaves the server running; see [`ServerHandle::shutdown`].
#[derive(Debug)]
pub struct ServerHandle {
    /// The TCP addresses in use, in the order of the configuration.
    pub addresses: Vec<SocketAddr>,
    /// The unix socket.
    pub socket: PathBuf,
    /// Where browsers find the console.
    pub base_url: String,
    /// SHA-256 of the own CA's certificate, where TLS is served with it: `AB:CD:…`.
    pub fingerprint: Option<String>,
    closing: CancellationToken,
    connections: TaskTracker,
    upkeep: JoinHandle<()>,
    serving: connection::Serving,
}

impl ServerHandle {
    /// Stops accepting connections, closes all streams, and waits briefly for in-flight requests.
    pub async fn shutdown(self) {
        self.closing.cancel();
        self.upkeep.abort();
        self.connections.close();
        if tokio::time::timeout(GRACE, self.connections.wait()).await.is_err() {
            tracing::warn!("some requests were cut off by the shutdown");
        }
    }

    /// The handler for connections from other members.
    pub fn member_api(&self) -> MemberApi {
        MemberApi(self.serving.clone())
    }

    /// The token that stops the server when it is cancelled.
    pub fn closing(&self) -> CancellationToken {
        self.closing.clone()
    }
}

/// Serves the API to other members of the cluster.
#[derive(Debug, Clone)]
pub struct MemberApi(connection::Serving);

impl MemberApi {
    /// Serves HTTP/1.1 to a member, which identifies the caller in a header.
    pub async fn serve(&self, stream: impl Duplex + 'static) {
        self.0.clone().member(stream, Peer::Member).await;
    }

    /// Serves HTTP/1.1 to a worker, whose clients present their own credentials.
    pub async fn serve_worker(&self, stream: impl Duplex + 'static) {
        self.0.clone().member(stream, Peer::Worker).await;
    }
}

/// Starts to serve. Returns once every address is bound.
pub async fn serve(
    config: ApiConfig,
    store: Arc<dyn Store>,
    agents: Arc<dyn Agents>,
) -> Result<ServerHandle> {
    metrics::install();

    let mut listeners = Vec::new();
    for address in &config.listen {
        listeners.push(bind(*address).await?);
    }
    let addresses: Vec<SocketAddr> =
        listeners.iter().filter_map(|listener| listener.local_addr().ok()).collect();
    let (socket_path, socket) = unix::bind(&config.data_dir, config.group.as_deref())?;
    let tls = tls::setup(&config, &addresses)?;

    let closing = CancellationToken::new();
    let connections = TaskTracker::new();
    let fingerprint = tls.authority.as_ref().map(|authority| authority.borrow().fingerprint());
    let base_url = names::base_url(&config, &addresses);
    let has_group = config.group.is_some();
    let history = config.history.clone().unwrap_or_else(|| Arc::new(Streams(store.clone())));

    let api = Arc::new(Api {
        store,
        agents,
        tickets: Tickets::default(),
        passwords: Passwords::default(),
        attempts: Attempts::default(),
        limiter: Limiter::default(),
        denials: Denials::default(),
        io_history: novacron_analytics::tiering::HistoryCache::default(),
        history,
        authority: tls.authority.clone(),
        base_url: base_url.clone(),
        names: names::of_this_machine(&config),
        closing: closing.clone(),
        config,
    });

    let serving = connection::Serving {
        router: router(api),
        closing: closing.clone(),
        connections: connections.clone(),
    };
    connections.spawn(serving.clone().unix(socket, has_group));
    for (listener, address) in listeners.into_iter().zip(&addresses) {
        let acceptor = tls.acceptor_for(*address);
        connections.spawn(serving.clone().tcp(listener, acceptor));
    }

    let upkeep = spawn(metrics::upkeep());
    Ok(ServerHandle {
        addresses,
        socket: socket_path,
        base_url,
        fingerprint,
        closing,
        connections,
        upkeep,
        serving,
    })
}

async fn bind(address: SocketAddr) -> Result<TcpListener> {
    TcpListener::bind(address).await.map_err(|error| {
        let taken = error.kind() == std::io::ErrorKind::AddrInUse;
        let message = format!("cannot listen on {address}: {error}");
        let error = Error::conflict(message).at("listen");
        if taken { error.hint("choose another with --listen ADDRESS:PORT") } else { error }
    })
}

/// All routes behind their middleware.
fn router(api: Arc<Api>) -> Router {
    let base = names::base_path(&api.config).to_owned();
    let routes = rest::routes().fallback(console::serve);

    // A request passes the layers from last to first, so it is authenticated and authorized before
    // it is forwarded.
    let guarded = routes
        .layer(middleware::from_fn_with_state(api.clone(), forward::forward))
        .layer(middleware::from_fn_with_state(api.clone(), gate::gate))
        .layer(middleware::from_fn_with_state(api.clone(), guard::guard))
        .layer(middleware::from_fn_with_state(api.clone(), relay::relay))
        .layer(CatchPanicLayer::custom(|_| {
            axum::response::IntoResponse::into_response(ApiError::from(Error::internal(
                "internal error while handling the request; the details are in the log",
            )))
        }))
        .layer(middleware::from_fn(metrics::observe))
        .layer(middleware::from_fn_with_state(api.clone(), trace::propagate));

    let mut secured = guarded;
    for (name, value) in security_headers() {
        let value = HeaderValue::from_static(value);
        secured = secured.layer(SetResponseHeaderLayer::if_not_present(name, value));
    }

    base_path::nest(secured.with_state(api), &base)
}

/// Set on every response. Inline styles are allowed because the terminal and the charts need them.
fn security_headers() -> [(HeaderName, &'static str); 6] {
    [
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
             img-src 'self' data: blob:; font-src 'self' data:; connect-src 'self'; \
             worker-src 'self' blob:; manifest-src 'self'; base-uri 'none'; form-action 'none'; \
             frame-ancestors 'none'",
        ),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "no-referrer"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ]
}
