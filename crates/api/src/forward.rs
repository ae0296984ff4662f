//! Forwards a request to the only node that can serve it, because it holds the guest, file or log.
//!
//! ```text
//! client ─▶ guard ─▶ forward ─┬─ local ────────────────────────────▶ handler
//!                             └─ remote: a dedicated connection, ──▶ its guard, forward, handler
//!                                unchanged HTTP/1.1, the caller in a header
//! ```
//!
//! This node authenticates the caller; the other node trusts that because it comes from a member. A
//! request is forwarded at most once.

mod compat;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{RawPathParams, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hyper_util::rt::TokioIo;
use novacron_base::task::spawn;
use novacron_model::{
    Error, Image, Kind, KindId, Name, Node, Object, ObjectRef, Project, Result, Vm, Volume, key,
};
use novacron_store::{Snapshot, Store, object};

use crate::agents::Duplex;
use crate::auth::stream_expiry::{self, Ended};
use crate::auth::{Caller, Peer};
use crate::operation::registry;
use crate::problem::ApiError;
use crate::resource::Target;
use crate::rest::context::target_of;
use crate::state::Api;

/// Header that carries the authenticated caller between members.
pub const CALLER: &str = "novacron-caller";
/// How long an upload waits for its image to be assigned a node.
const PLACEMENT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// The kind of object whose node serves an operation.
#[derive(Debug, Clone, Copy)]
pub enum Owner {
    Vm,
    LoadBalancer,
    Volume,
    Image,
    Node,
}

/// Serves a request here, or proxies it to the node that has its object.
pub async fn forward(
    State(api): State<Arc<Api>>,
    params: Result<RawPathParams, RawPathParamsRejection>,
    request: Request,
    next: Next,
) -> Response {
    let forwarded = matches!(request.extensions().get::<Peer>(), Some(Peer::Member));
    let operation = registry::of_request(request.method(), request.extensions());
    let node = match (operation.and_then(|operation| operation.owner), &params) {
        (Some(owner), Ok(params)) if !forwarded => {
            owning_node(&api, owner, target_of(params)).await
        }
        _ => None,
    };

    match node.filter(|node| !api.config.nodes.serves(node)) {
        None => next.run(request).await,
        Some(node) => proxy_request(&api, &node, request).await.unwrap_or_else(|error| {
            let error = Error::unavailable(format!("node \"{node}\" does not respond: {error}"));
            ApiError::from(error.hint("`novacron cluster status` shows which nodes are reachable"))
                .into_response()
        }),
    }
}

/// The only node that can serve a request about `target`; `None` if any node can.
async fn owning_node(api: &Api, owner: Owner, target: Target<'_>) -> Option<String> {
    let project = target.project.unwrap_or_default();
    let name = target.name;
    let state = api.store.snapshot();

    match owner {
        Owner::Vm => {
            let vm = find::<Vm>(&state, project, name).filter(|vm| !vm.spec.driver.is_remote())?;
            Some(vm.status.placement?.node?.to_string())
        }
        Owner::LoadBalancer => {
            let balancer: Object<novacron_model::LoadBalancer> = find(&state, project, name)?;
            Some(balancer.status.node()?.to_string())
        }
        Owner::Volume => {
            let volume: Object<Volume> = find(&state, project, name)?;
            Some(volume.status.location?.node.to_string())
        }
        Owner::Image => {
            let node = wait_for_image_node(&*api.store, project, name);
            tokio::time::timeout(PLACEMENT_TIMEOUT, node).await.ok()??.into()
        }
        // Any node can report that a node does not exist.
        Owner::Node => {
            let node = object::get::<Node>(&state, None, name).ok()??;
            node.status.remote.is_none().then_some(node.meta.name)
        }
    }
}

/// The node that tracks the progress of work on an object.
pub fn progress_node(state: &Snapshot, target: &ObjectRef) -> Option<Name> {
    let kind = KindId::from_name(&target.kind)?.info();
    let project = object::get::<Project>(state, None, target.project.as_ref()?.as_str()).ok()??;
    let prefix = key::prefix_of(kind.name, kind.scope, Some(project.meta.uid));
    novacron_control::kind::progress_node(state, &(prefix + &target.name))
}

fn find<K: Kind>(state: &Snapshot, project: &str, name: &str) -> Option<Object<K>> {
    let project = object::get::<Project>(state, None, project).ok()??.meta.uid;
    object::get::<K>(state, Some(project), name).ok()?
}

/// Waits for an image's node, which the planner assigns right after creation.
async fn wait_for_image_node(store: &dyn Store, project: &str, name: &str) -> Option<String> {
    loop {
        let state = store.snapshot();
        let image: Object<Image> = find(&state, project, name)?;
        if let Some(location) = image.status.location {
            return Some(Name::to_string(&location.node));
        }

        let selection = novacron_store::Selection::Prefix("image/".to_owned());
        // Read the image again whatever the watch returns.
        let _ = store.watch(selection, state.revision()).next().await?;
    }
}

async fn proxy_request(api: &Arc<Api>, node: &str, mut request: Request) -> Result<Response> {
    let caller = request.extensions().get::<Caller>().cloned();
    let stream = api.config.nodes.connect(node).await?;

    // The other node trusts the caller header, so a client's own must not pass. That node may be a
    // worker, which must not receive the client's credentials.
    let headers = request.headers_mut();
    headers.remove(CALLER);
    headers.remove(header::AUTHORIZATION);
    headers.remove(header::COOKIE);
    headers.insert(header::HOST, HeaderValue::from_static("node"));
    if let Some(caller) = &caller {
        headers.insert(CALLER, caller_header(caller)?);
    }

    exchange(api, stream, request, caller).await
}

/// Sends a request to another member. The response is cut off when the caller's credential becomes
/// invalid.
pub async fn exchange(
    api: &Arc<Api>,
    stream: Box<dyn Duplex>,
    mut request: Request,
    caller: Option<Caller>,
) -> Result<Response> {
    let failed = |error: &dyn std::fmt::Display| Error::unavailable(error.to_string());
    if let Some(uri) = compat::portable_uri(request.uri()) {
        *request.uri_mut() = uri;
    }
    let unauthorized = until_unauthorized(api.clone(), caller).boxed();

    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|error| failed(&error))?;
    // The connection ends with the request, which also reports its errors.
    spawn(connection.with_upgrades());

    let upgrade = request.headers().contains_key(header::UPGRADE);
    let client = upgrade.then(|| hyper::upgrade::on(&mut request));
    let mut response = sender.send_request(request).await.map_err(|error| failed(&error))?;

    if response.status() == StatusCode::SWITCHING_PROTOCOLS
        && let Some(client) = client
    {
        let upstream = hyper::upgrade::on(&mut response);
        spawn(relay_upgraded(api.closing.clone(), unauthorized, client, upstream));
        return Ok(response.map(Body::new));
    }

    Ok(response.map(|body| {
        let chunks = Body::new(body).into_data_stream();
        Body::from_stream(chunks.take_until(unauthorized))
    }))
}

/// Returns when the caller is no longer authorized to receive the response.
async fn until_unauthorized(api: Arc<Api>, caller: Option<Caller>) {
    let ended = match caller {
        Some(caller) => stream_expiry::ended(api, caller).await,
        None => Ended::Closing,
    };
    if ended == Ended::Closing {
        std::future::pending::<()>().await;
    }
}

/// Copies bytes in both directions until either side closes.
async fn relay_upgraded(
    closing: tokio_util::sync::CancellationToken,
    unauthorized: BoxFuture<'static, ()>,
    client: hyper::upgrade::OnUpgrade,
    upstream: hyper::upgrade::OnUpgrade,
) {
    let relay = async {
        let (client, upstream) = tokio::try_join!(client, upstream)?;
        let mut client = TokioIo::new(client);
        let mut upstream = TokioIo::new(upstream);
        tokio::select! {
            // Each side observes the close itself.
            _ = tokio::io::copy_bidirectional(&mut client, &mut upstream) => {}
            () = unauthorized => {}
        }
        Ok::<_, hyper::Error>(())
    };

    if let Some(Err(error)) = closing.run_until_cancelled(relay).await {
        tracing::debug!(%error, "failed to open a stream to another node");
    }
}

pub(crate) fn caller_header(caller: &Caller) -> Result<HeaderValue> {
    let failed = |error: &dyn std::fmt::Display| Error::internal(error.to_string());
    let json = serde_json::to_vec(caller).map_err(|error| failed(&error))?;
    HeaderValue::from_str(&STANDARD.encode(json)).map_err(|error| failed(&error))
}

/// The caller on whose behalf a member forwarded the request.
pub fn caller_of(request: &Request) -> Option<Caller> {
    let json = STANDARD.decode(request.headers().get(CALLER)?).ok()?;
    novacron_model::json::from_bytes(&json).ok()
}
