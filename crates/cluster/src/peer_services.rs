//! The services that this node offers to other members: its API, its agent and its routes.

use std::sync::{Arc, OnceLock};

use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use novacron_agent::AgentHandle;
use novacron_api::MemberApi;
use novacron_base::task::spawn;
use novacron_model::{Name, Result};
use novacron_raft::transport::{Body, Service, accept_cleartext, full, refuse};
use tracing::debug;

use crate::images::ImageRoute;
use crate::route::{Route, RouteMatch, RouteTable};

/// The targets of requests that arrive on the cluster port of a replica or a worker.
pub struct PeerServices {
    api: OnceLock<MemberApi>,
    agent: Arc<OnceLock<AgentHandle>>,
    routes: RouteTable,
}

impl Default for PeerServices {
    fn default() -> Self {
        let agent = Arc::new(OnceLock::new());
        let images: Arc<dyn Route> = Arc::new(ImageRoute { agent: agent.clone() });
        Self { api: OnceLock::new(), agent, routes: RouteTable::new([images]) }
    }
}

/// The member that makes a request.
pub struct PeerCaller {
    /// The member's node, if known.
    pub node: Option<Name>,
    /// Whether the member holds a replica, and so authenticates its own API callers.
    pub replica: bool,
}

impl PeerServices {
    /// Makes this node's API reachable by other members.
    pub fn serve_api(&self, api: MemberApi) {
        // Set once, by the server that started the API.
        let _ = self.api.set(api);
    }

    /// Makes this node's agent reachable by other agents, for migrations and image transfers.
    pub fn serve_agent(&self, agent: AgentHandle) {
        // Set once, by the server that started the agent.
        let _ = self.agent.set(agent);
    }

    /// Serves a route to other members. Fails if its name is malformed or in use.
    pub fn add_route(&self, route: Arc<dyn Route>) -> Result<()> {
        self.routes.add(route)
    }

    pub(crate) fn find_route(&self, request: &Request<Incoming>) -> Option<RouteMatch> {
        self.routes.find(request.method(), request.uri().path())
    }

    /// Opens a dedicated stream from a member to this node's API or agent.
    pub(crate) fn tunnel(&self, caller: PeerCaller, request: Request<Incoming>) -> Response<Body> {
        let accepted = match Service::asked_for(&request) {
            Some(Service::Api) => self.accept_api_tunnel(&caller, request),
            Some(Service::Agent) => self.accept_agent_tunnel(caller, request),
            Some(Service::CleartextAgent) => self.accept_cleartext_pipe(caller, request),
            None => return refuse(StatusCode::NOT_FOUND, "there is no such service"),
        };
        accepted
            .unwrap_or_else(|| refuse(StatusCode::SERVICE_UNAVAILABLE, "this member is starting"))
    }

    /// Serves the API on the stream; `None` until the API has started.
    fn accept_api_tunnel(
        &self,
        caller: &PeerCaller,
        request: Request<Incoming>,
    ) -> Option<Response<Body>> {
        let api = self.api.get()?.clone();

        // Only a replica is trusted to have authenticated the user.
        let response = if caller.replica {
            accept_upgrade(request, move |stream| async move { api.serve(stream).await })
        } else {
            accept_upgrade(request, move |stream| async move {
                api.serve_worker(stream).await;
            })
        };
        Some(response)
    }

    /// Passes the stream to the agent; `None` until that has started and the caller's node is
    /// known.
    fn accept_agent_tunnel(
        &self,
        caller: PeerCaller,
        request: Request<Incoming>,
    ) -> Option<Response<Body>> {
        let agent = self.agent.get()?.clone();
        let node = caller.node?;

        Some(accept_upgrade(request, move |stream| async move {
            agent.accept_peer(node, Box::new(stream));
        }))
    }

    /// Like [`Self::accept_agent_tunnel`], but without TLS, and only on a network that the agent
    /// trusts.
    fn accept_cleartext_pipe(
        &self,
        caller: PeerCaller,
        request: Request<Incoming>,
    ) -> Option<Response<Body>> {
        let agent = self.agent.get()?.clone();
        let node = caller.node?;

        Some(accept_upgrade(request, move |pipe| async move {
            match accept_cleartext(pipe, |socket| agent.trusts_network_of(socket)).await {
                Ok(Some(socket)) => agent.accept_cleartext_peer(node, socket),
                Ok(None) => debug!(peer = %node, "refused cleartext on an untrusted network"),
                Err(error) => debug!(%error, "failed to open a pipe for another member"),
            }
        }))
    }
}

/// Accepts the HTTP upgrade and serves the stream once it is established.
fn accept_upgrade<F: Future<Output = ()> + Send>(
    request: Request<Incoming>,
    serve: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
) -> Response<Body> {
    spawn(async move {
        match hyper::upgrade::on(request).await {
            Ok(stream) => serve(TokioIo::new(stream)).await,
            Err(error) => debug!(%error, "failed to open a tunnel for another member"),
        }
    });
    Response::new(full(Vec::new()))
}
