//! Authentication middleware for all handlers. Over TCP it checks `Host` and `Origin`, then
//! requires a valid credential unless the path is public. Unauthenticated clients get the same
//! response for known and unknown paths.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use novacron_control::identity::token;
use novacron_model::identity::token::TokenPurpose;
use novacron_model::{Code, Error, Token};
use novacron_store::object;

use super::{Caller, ClientInfo, Peer, address_of, origin};
use crate::cluster::keys;
use crate::identity::{session_tokens, tokens};
use crate::monitoring::prometheus;
use crate::operation::registry;
use crate::problem::{ApiError, ApiResult};
use crate::relay::RelayedCaller;
use crate::state::Api;
use crate::{audit, entropy, forward, rate_limit};

/// Attaches the client's information and its authenticated caller to the request, or rejects it.
pub async fn guard(State(api): State<Arc<Api>>, mut request: Request, next: Next) -> Response {
    let origin = request.headers().get(header::ORIGIN);
    // A proxy or worker in front of this server may terminate TLS.
    let tls = matches!(request.extensions().get::<Peer>(), Some(Peer::Tcp { tls: true, .. }))
        || origin.is_some_and(|origin| origin.as_bytes().starts_with(b"https://"));
    let client_info = ClientInfo { address: address_of(&request), tls };
    request.extensions_mut().insert(client_info);

    match authenticate(&api, &request) {
        Ok(Some(mut caller)) => {
            caller.address = caller.address.or(client_info.address);
            request.extensions_mut().insert(caller);
        }
        Ok(None) => {}
        Err(api_error) => {
            if api_error.error.code == Code::Unauthenticated && has_credential(&request) {
                let unknown = Caller { address: address_of(&request), ..Caller::unknown() };
                audit::denied(&unknown, "api.enter");
            }
            return api_error.into_response();
        }
    }

    next.run(request).await
}

/// Whether the request carries a credential. Requests without one are not audited as denied.
fn has_credential(request: &Request) -> bool {
    request.headers().contains_key(header::AUTHORIZATION)
        || cookie(request.headers(), crate::SESSION_COOKIE).is_some()
}

/// Identifies the caller; `None` for a public request without a valid credential.
fn authenticate(api: &Api, request: &Request) -> ApiResult<Option<Caller>> {
    let public = is_public(request);
    let peer = request.extensions().get::<Peer>().copied();

    if let Some(Peer::Tcp { local, .. }) = peer {
        origin::check(api, local, request)?;
    }
    if let Some(address) = address_of(request)
        && is_api_path(request.uri().path())
    {
        rate_limit::of_address(api, address)?;
    }
    if !public && !api.config.readiness.is_ready() {
        return Err(Error::unavailable("the store is not ready yet").hint("try again").into());
    }

    // This is a worker, and a member with a replica has already authorized the caller.
    if request.extensions().get::<RelayedCaller>().is_some() {
        return Ok(Some(Caller::of_node(&api.config.node)));
    }

    let has_token = request.headers().contains_key(header::AUTHORIZATION);
    match peer {
        // A worker has no user database, so its local callers act as the node.
        Some(Peer::Unix { .. }) if api.config.upstream.is_some() => {
            Ok(Some(Caller::of_node(&api.config.node)))
        }
        Some(Peer::Unix { uid }) if !has_token => Ok(Some(Caller::peer(uid))),
        Some(Peer::Unix { .. }) if !public => {
            caller_from_credential(api, request).map(Some).map_err(|_| invalid_token_on_socket())
        }
        Some(Peer::Member) if public => Ok(forward::caller_of(request)),
        Some(Peer::Member) => {
            forward::caller_of(request).map(Some).ok_or_else(ApiError::unauthenticated)
        }
        _ if public => Ok(caller_from_credential(api, request).ok()),
        _ => caller_from_credential(api, request).map(Some),
    }
}

fn invalid_token_on_socket() -> ApiError {
    Error::new(Code::Unauthenticated, "the token is not valid in this cluster")
        .hint("unset NOVACRON_TOKEN; the local socket needs no token")
        .into()
}

/// Whether a request needs no credential: for the console's files, or for a public operation.
fn is_public(request: &Request) -> bool {
    match registry::of_request(request.method(), request.extensions()) {
        Some(operation) => operation.is_public,
        None => !is_api_path(request.uri().path()),
    }
}

/// Whether a path belongs to the API rather than the console or a probe.
pub fn is_api_path(path: &str) -> bool {
    let within = |root: &str| {
        path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    ["/v1", "/graphql", "/metrics", prometheus::ROOT].iter().any(|root| within(root))
}

fn caller_from_credential(api: &Api, request: &Request) -> ApiResult<Caller> {
    let headers = request.headers();
    let caller = if let Some(value) = headers.get(header::AUTHORIZATION) {
        let secret = value.to_str().ok().and_then(|text| secret_of(text, request.uri().path()));
        caller_from_bearer_token(api, &secret.unwrap_or_default())
    } else if let Some(access) = cookie(headers, crate::SESSION_COOKIE) {
        caller_from_access_token(api, access)
    } else {
        api.tickets.redeem(request.uri(), entropy::now())
    };
    caller.ok_or_else(ApiError::unauthenticated)
}

/// The token in an `Authorization` header. The Prometheus API also takes it as the password of
/// basic authentication, the only scheme that some of its clients can send.
fn secret_of(header: &str, path: &str) -> Option<String> {
    let (scheme, value) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("basic") && path.starts_with(prometheus::ROOT) {
        let pair = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
        return pair.split_once(':').map(|(_, password)| password.to_owned());
    }
    scheme.eq_ignore_ascii_case("bearer").then(|| value.trim().to_owned())
}

/// Authenticates a bearer token: an API token or a session's access token.
fn caller_from_bearer_token(api: &Api, secret: &str) -> Option<Caller> {
    if !secret.starts_with(tokens::PREFIX) {
        return caller_from_access_token(api, secret);
    }

    let hash = entropy::sha256_hex(secret);
    let token = token::find(&api.store.snapshot(), entropy::now(), &hash)?;
    (token.spec.purpose == TokenPurpose::Api).then(|| Caller::token(&token))
}

fn caller_from_access_token(api: &Api, access: &str) -> Option<Caller> {
    let now = entropy::now();
    let name = session_tokens::verify(&keys::current(api).ok()?, access, now)?;

    // A signature outlives the revocation of its session, so the store is checked too.
    let state = api.store.snapshot();
    let session = object::get::<Token>(&state, None, &name).ok()??;
    let valid =
        session.spec.purpose == TokenPurpose::Session && token::is_valid(&state, now, &session);
    valid.then(|| Caller::token(&session))
}

pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(header::COOKIE).iter();
    let pairs = lines.filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(';'));
    let mut named = pairs.filter_map(|pair| pair.trim().split_once('='));
    named.find(|(cookie_name, _)| *cookie_name == name).map(|(_, value)| value)
}
