//! Reads series from the stores of other members, and serves this node's store to them.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Method, Response, StatusCode};
use novacron_cluster::route::{self, Callers, Route};
use novacron_cluster::{PeerCaller, PeerDirectory};
use novacron_model::{Error, Result};
use novacron_raft::transport::{Body, full, refuse, streamed};
use novacron_tsdb::{Selected, Selection};
use serde::{Deserialize, Serialize};
use tokio::time::{timeout, timeout_at};

use super::local::{LocalStore, convert};

const NAME: &str = "metrics";
/// A member sends the response headers before it reads its store, so they show that it is up.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_BYTES_MAX: usize = 8 << 20;
const RESPONSE_BYTES_MAX: usize = 256 << 20;

#[derive(Serialize, Deserialize)]
struct SelectRequest {
    selections: Vec<Selection>,
    max_samples: usize,
    timeout_millis: u32,
}

/// Responds with encoded series, or with an error as JSON.
pub struct SelectRoute(pub Arc<LocalStore>);

#[async_trait]
impl Route for SelectRoute {
    fn name(&self) -> &'static str {
        NAME
    }

    fn method(&self) -> Method {
        Method::POST
    }

    /// The store has the series of every tenant, which a worker may not read.
    fn callers(&self) -> Callers {
        Callers::Replicas
    }

    async fn handle(&self, _: PeerCaller, _: &str, body: Incoming) -> Response<Body> {
        let body = read(body, REQUEST_BYTES_MAX).await;
        let request =
            body.and_then(|body| novacron_model::json::from_bytes::<SelectRequest>(&body).ok());
        let Some(SelectRequest { selections, max_samples, timeout_millis }) = request else {
            return refuse(StatusCode::BAD_REQUEST, "the request is not a metrics selection");
        };

        let deadline = Instant::now() + Duration::from_millis(timeout_millis.into());
        let local = self.0.clone();
        let content = async move {
            let bytes = match local.select(selections, max_samples, deadline).await {
                Ok(selected) => Selected::encode_all(&selected),
                Err(error) => serde_json::to_vec(&error).unwrap_or_default(),
            };
            Ok::<Bytes, Infallible>(bytes.into())
        };
        Response::new(streamed(futures::stream::once(content)))
    }
}

async fn read(body: Incoming, limit: usize) -> Option<Bytes> {
    let collected = Limited::new(body, limit).collect().await.ok()?;
    Some(collected.to_bytes())
}

/// Reads selections from a member. An error with `Code::Invalid` is the query's fault.
pub async fn select(
    peers: &PeerDirectory,
    node: &str,
    selections: &[Selection],
    max_samples: usize,
    deadline: Instant,
) -> Result<Vec<Selected>> {
    let remaining = deadline.saturating_duration_since(Instant::now());
    let timeout_millis = u32::try_from(remaining.as_millis()).unwrap_or(u32::MAX);
    let request = SelectRequest { selections: selections.to_vec(), max_samples, timeout_millis };
    let request =
        serde_json::to_vec(&request).map_err(|error| Error::internal(error.to_string()))?;

    let path = route::path(NAME);
    let timed_out = || Error::unavailable("it does not respond");
    let sent = peers.request(node, Method::POST, &path, full(request));
    let response = timeout(HEADERS_TIMEOUT.min(remaining), sent).await.map_err(|_| timed_out())?;
    let response = response.map_err(|_| Error::unavailable("it cannot be reached"))?;
    if !response.status().is_success() {
        return Err(Error::unavailable("it is starting"));
    }

    let body = timeout_at(deadline.into(), read(response.into_body(), RESPONSE_BYTES_MAX)).await;
    let body = body.map_err(|_| timed_out())?;
    let body = body.ok_or_else(|| Error::unavailable("its response is incomplete or too large"))?;
    if let Ok(error) = novacron_model::json::from_bytes::<Error>(&body) {
        return Err(error);
    }
    Selected::decode_all(&body).map_err(convert)
}
