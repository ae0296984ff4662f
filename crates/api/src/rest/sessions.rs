//! Sign-in, sign-out and account self-service. Browsers get cookies; other clients can request
//! tokens.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use novacron_model::Error;
use novacron_model::identity::session::{RefreshSession, SignIn};

use super::context::RequestContext;
use super::payload::Payload;
use crate::REFRESH_COOKIE;
use crate::auth::sessions::Granted;
use crate::auth::{ClientInfo, account, guard, links, providers, sessions, sign_in};
use crate::problem::{ApiError, ApiResult};
use crate::state::Api;

pub async fn show(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    Ok(Json(sessions::describe(&call.api, &call.caller)).into_response())
}

pub async fn open(
    State(api): State<Arc<Api>>,
    Extension(client_info): Extension<ClientInfo>,
    body: Payload,
) -> ApiResult<Response> {
    require_ready(&api)?;
    let input: SignIn = body.into()?;
    let tokens = input.tokens;
    let granted = sign_in::sign_in(&api, client_info, input).await?;
    session_response(StatusCode::CREATED, granted, tokens, client_info)
}

pub async fn offer_providers(State(api): State<Arc<Api>>) -> ApiResult<Response> {
    require_ready(&api)?;
    Ok(Json(providers::offered(&api)).into_response())
}

pub async fn start_sign_in(
    State(api): State<Arc<Api>>,
    Extension(client_info): Extension<ClientInfo>,
    body: Payload,
) -> ApiResult<Response> {
    require_ready(&api)?;
    Ok(uncacheable(Json(providers::start(&api, client_info, &body.into()?).await?).into_response()))
}

/// Browsers send a cookie and no body.
pub async fn renew(
    State(api): State<Arc<Api>>,
    Extension(client_info): Extension<ClientInfo>,
    headers: HeaderMap,
    body: Payload,
) -> ApiResult<Response> {
    require_ready(&api)?;
    let tokens = !body.is_absent();
    let refresh_token = if tokens {
        body.into::<RefreshSession>()?.refresh
    } else {
        let cookie = guard::cookie(&headers, REFRESH_COOKIE);
        cookie.ok_or_else(ApiError::unauthenticated)?.to_owned()
    };
    let granted = sessions::renew(&api, client_info, &refresh_token).await?;
    session_response(StatusCode::OK, granted, tokens, client_info)
}

pub async fn sign_out(
    Extension(client_info): Extension<ClientInfo>,
    call: RequestContext,
) -> ApiResult<Response> {
    call.params(&[])?;
    sessions::sign_out(&call.api, &call.caller).await?;
    let mut response = StatusCode::NO_CONTENT.into_response();
    set_cookies(&mut response, sessions::cookies(None, client_info.tls))?;
    Ok(response)
}

fn require_ready(api: &Api) -> ApiResult<()> {
    if api.config.readiness.is_ready() {
        return Ok(());
    }
    Err(Error::unavailable("the store is not ready yet").hint("try again").into())
}

fn session_response(
    status: StatusCode,
    granted: Granted,
    tokens: bool,
    client_info: ClientInfo,
) -> ApiResult<Response> {
    let Granted { mut session, tokens: issued } = granted;
    if tokens {
        session.tokens = Some(issued);
        return Ok(uncacheable((status, Json(session)).into_response()));
    }
    let mut response = (status, Json(session)).into_response();
    set_cookies(&mut response, sessions::cookies(Some(&issued), client_info.tls))?;
    Ok(response)
}

fn set_cookies(response: &mut Response, lines: [String; 2]) -> ApiResult<()> {
    for line in lines {
        let line =
            HeaderValue::from_str(&line).map_err(|error| Error::internal(error.to_string()))?;
        response.headers_mut().append(header::SET_COOKIE, line);
    }
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(())
}

/// Marks a response as not cacheable.
fn uncacheable(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

pub async fn link(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    let link = links::sign_in(&call.api, &call.caller).await?;
    Ok(uncacheable((StatusCode::CREATED, Json(link)).into_response()))
}

pub async fn change_password(call: RequestContext, body: Payload) -> ApiResult<StatusCode> {
    call.params(&[])?;
    account::change_password(&call.api, &call.caller, body.into()?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn offer_second_factor(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    call.accepts("application/json")?;
    let offer = account::offer_second_factor(&call.api, &call.caller)?;
    Ok(uncacheable(Json(offer).into_response()))
}

pub async fn choose_second_factor(call: RequestContext, body: Payload) -> ApiResult<Response> {
    call.params(&[])?;
    let codes = account::choose_second_factor(&call.api, &call.caller, body.into()?).await?;
    Ok(uncacheable(Json(codes).into_response()))
}
