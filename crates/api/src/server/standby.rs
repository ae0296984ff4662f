//! The API of a node that cannot serve yet. It gives a support bundle to local administrators;
//! every other request gets a 503 with the reason.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use novacron_model::{Error, Result};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::Serving;
use super::{bind, tls, unix};
use crate::auth::Peer;
use crate::config::ApiConfig;
use crate::problem::Problem;

/// How long [`StandbyServer::shutdown`] waits for open connections.
const GRACE: Duration = Duration::from_millis(200);

/// Holds the API's addresses until the real server takes over.
#[derive(Debug)]
pub struct StandbyServer {
    serving: Serving,
    /// Duplicates of the TCP listeners.
    sockets: Vec<OwnedFd>,
}

impl StandbyServer {
    /// Responds with the current `reason`. Nobody can be authenticated without the store, so its
    /// hint, which may name members and addresses, is sent only on the unix socket.
    pub async fn start(config: &ApiConfig, reason: watch::Receiver<Error>) -> Result<Self> {
        let mut listeners = Vec::new();
        for address in &config.listen {
            listeners.push(bind(*address).await?);
        }
        let sockets = listeners.iter().map(|listener| listener.as_fd().try_clone_to_owned());
        let sockets = sockets.collect::<std::io::Result<_>>().map_err(|error| {
            Error::unavailable(format!("cannot duplicate a listening socket: {error}"))
        })?;
        let (_, socket) = unix::bind(&config.data_dir, config.group.as_deref())?;
        let tls = tls::setup(config, &config.listen)?;

        let router = router(config, reason);
        let closing = CancellationToken::new();
        let connections = TaskTracker::new();
        let serving = Serving { router, closing, connections: connections.clone() };
        connections.spawn(serving.clone().unix(socket, config.group.is_some()));
        for (listener, address) in listeners.into_iter().zip(&config.listen) {
            let acceptor = tls.acceptor_for(*address);
            connections.spawn(serving.clone().tcp(listener, acceptor));
        }

        Ok(Self { serving, sockets })
    }

    /// Releases the addresses.
    pub async fn shutdown(self) {
        self.serving.closing.cancel();
        self.serving.connections.close();
        // A client that is still connected does not hold the addresses.
        let _ = tokio::time::timeout(GRACE, self.serving.connections.wait()).await;

        // On a busy machine, an accept loop or a child process that has not yet called `exec` may
        // still have a listener open. This frees its address anyway.
        for socket in &self.sockets {
            if let Err(error) = rustix::net::shutdown(socket, rustix::net::Shutdown::Both) {
                tracing::warn!(%error, "cannot release an address of the standby API");
            }
        }
    }
}

fn router(config: &ApiConfig, reason: watch::Receiver<Error>) -> Router {
    let refuse = move |Extension(peer): Extension<Peer>| {
        let reason = reason.borrow().clone();
        std::future::ready(unavailable(reason, matches!(peer, Peer::Unix { .. })))
    };

    let create_bundle = config.support_bundle.clone();
    let refuse_bundle = refuse.clone();
    let bundle = move |Extension(peer): Extension<Peer>| async move {
        if !matches!(peer, Peer::Unix { .. }) {
            return refuse_bundle(Extension(peer)).await;
        }
        match create_bundle() {
            Ok(content) => Body::from_stream(content).into_response(),
            Err(error) => unavailable(error, true),
        }
    };

    Router::new()
        .route("/healthz", get(crate::cluster::system::healthz))
        .route("/v1/system/support-bundle", get(bundle))
        .fallback(refuse)
}

fn unavailable(reason: Error, is_local: bool) -> Response {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    let remote_hint = "use another node, or run `novacron cluster status` on this one for details";
    let problem = Problem {
        kind: "about:blank".to_owned(),
        title: "Service Unavailable".to_owned(),
        status: status.as_u16(),
        code: reason.code,
        detail: reason.message,
        field: None,
        hint: if is_local { reason.hint } else { Some(remote_hint.to_owned()) },
    };

    let headers =
        [(header::CONTENT_TYPE, "application/problem+json"), (header::CACHE_CONTROL, "no-store")];
    (status, headers, Json(problem)).into_response()
}
