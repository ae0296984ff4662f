//! The services that this node offers to other members: its API, its agent and its images.

use std::sync::OnceLock;

use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use novacron_agent::AgentHandle;
use novacron_api::ForMembers;
use novacron_model::Name;
use novacron_raft::transport::{Body, Service, full, refuse};
use tracing::debug;

use super::images::give;

#[derive(Default)]
pub struct PeerServices {
    api: OnceLock<ForMembers>,
    agent: OnceLock<AgentHandle>,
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
    pub fn serve_api(&self, api: ForMembers) {
        // Set once, by the server that started the API.
        let _ = self.api.set(api);
    }

    /// Makes this node's agent reachable by other agents, for migrations and image transfers.
    pub fn serve_agent(&self, agent: AgentHandle) {
        // Set once, by the server that started the agent.
        let _ = self.agent.set(agent);
    }

    pub async fn image(&self, wanted: &str) -> Response<Body> {
        give(self.agent.get(), wanted).await
    }

    /// Opens a dedicated stream from a member to this node's API or agent.
    pub fn tunnel(&self, visitor: PeerCaller, request: Request<Incoming>) -> Response<Body> {
        let (api, agent) = (self.api.get().cloned(), self.agent.get().cloned());
        let starting = || refuse(StatusCode::SERVICE_UNAVAILABLE, "this member is starting");
        match Service::asked_for(&request) {
            Some(Service::Api) => match api {
                Some(api) if visitor.replica => {
                    open(request, move |stream| async move { api.serve(stream).await })
                }
                Some(api) => {
                    open(request, move |stream| async move { api.serve_worker(stream).await })
                }
                None => starting(),
            },
            Some(Service::Agent) => match (agent, visitor.node) {
                (Some(agent), Some(node)) => open(request, move |stream| async move {
                    agent.hear(node, Box::new(stream));
                }),
                _ => starting(),
            },
            None => refuse(StatusCode::NOT_FOUND, "there is no such service"),
        }
    }
}

/// Accepts the HTTP upgrade and serves the stream once it is established.
fn open<F: Future<Output = ()> + Send>(
    request: Request<Incoming>,
    serve: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
) -> Response<Body> {
    tokio::spawn(async move {
        match hyper::upgrade::on(request).await {
            Ok(stream) => serve(TokioIo::new(stream)).await,
            Err(error) => debug!(%error, "failed to open a tunnel for another member"),
        }
    });
    Response::new(full(Vec::new()))
}
