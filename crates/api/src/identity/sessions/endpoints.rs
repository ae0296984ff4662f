//! Sign-in, sign-out and account self-service. Browsers get cookies; other clients can request
//! tokens.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use novacron_model::Error;
use novacron_model::identity::provider::{BeginSignIn, SignInAttempt, SignInProviders};
use novacron_model::identity::session::{
    ChangePassword, RecoveryCodes, RefreshSession, SecondFactorChoice, SecondFactorOffer, Session,
    SignIn, SignInLink,
};

use crate::REFRESH_COOKIE;
use crate::auth::{ClientInfo, guard};
use crate::authz::requirements::Access::{Authenticated, Public};
use crate::identity::sessions::{self, Granted};
use crate::identity::{account, links, providers, sign_in};
use crate::operation::{Operation, Schema};
use crate::problem::{ApiError, ApiResult};
use crate::rest::context::RequestContext;
use crate::rest::payload::Payload;
use crate::rest::uncacheable;
use crate::state::Api;

const SESSION: &str = "/v1/session";

pub(crate) fn operations() -> Vec<Operation> {
    let signs_in = |path, status| {
        Operation::post(path, Public)
            .problems(&[401])
            .json_response(status, "Signed in.", Schema::of::<Session>())
            .with_header(("Set-Cookie", "The session cookies, unless tokens were requested."))
    };
    let providers = Schema::of::<SignInProviders>();
    let attempt = Schema::of::<SignInAttempt>();

    let mut all = vec![
        Operation::get(SESSION, Authenticated)
            .doc("sessions", "get_session", "Shows the caller's session.")
            .problems(&[406])
            .returns(200, "The session.", show)
            .graphql_query("session"),
        signs_in(SESSION, 201)
            .doc("sessions", "sign_in", "Opens a session.")
            .describe(
                "Send `user` and `password`, plus `second_factor` if the account has one; or the \
                 `code` of a sign-in link; or the `code` of an invitation and a new `password`; or \
                 `provider` (a device gets 409 until the user approves). Browsers get cookies. \
                 With `tokens`, the response contains access and refresh tokens instead.",
            )
            .json_body::<SignIn>(true)
            .problems(&[404, 409, 422])
            .served_by(open),
        Operation::new(Method::DELETE, SESSION, Authenticated)
            .doc("sessions", "sign_out", "Ends the session.")
            .response(204, "Signed out.")
            .served_by(sign_out),
        signs_in("/v1/session/refresh", 200)
            .doc(
                "sessions",
                "renew_session",
                "Refreshes the session's access token for 15 minutes.",
            )
            .describe(
                "Browsers send their cookie and no body. A refresh token is single-use; reusing it \
                 after more than 30 seconds revokes the session.",
            )
            .json_body::<RefreshSession>(false)
            .served_by(renew),
        Operation::get("/v1/session/providers", Public)
            .doc("sessions", "list_sign_in_providers", "Lists the public identity providers.")
            .json_response(200, "Providers of organizations are omitted.", providers)
            .served_by(offer_providers),
        Operation::post("/v1/session/attempts", Public)
            .doc("sessions", "begin_sign_in", "Starts a sign-in at an identity provider.")
            .json_body::<BeginSignIn>(true)
            .problems(&[404, 409, 422])
            .json_response(200, "The URL for the user to open; nothing is stored.", attempt)
            .served_by(start_sign_in),
    ];
    all.extend(account_operations());
    all
}

fn account_operations() -> [Operation; 4] {
    let password = "Changes the caller's password and ends their other sessions.";
    let offer = "Generates a TOTP secret for an authenticator app.";
    let choice = "Enables or disables two-factor authentication.";
    let sign_in_link = "Creates a one-time browser sign-in link, valid for 5 minutes.";

    [
        Operation::post("/v1/session/password", Authenticated)
            .doc("sessions", "change_password", password)
            .problems(&[409, 422])
            .returns_nothing("The password was changed.", change_password)
            .graphql_mutation("changePassword"),
        Operation::get("/v1/session/second-factor", Authenticated)
            .doc("sessions", "offer_second_factor", offer)
            .problems(&[406, 409])
            .returns(200, "The secret; nothing has changed yet.", offer_second_factor)
            .uncacheable()
            .graphql_query("secondFactorOffer"),
        Operation::put("/v1/session/second-factor", Authenticated)
            .doc("sessions", "choose_second_factor", choice)
            .problems(&[409, 422])
            .returns(200, "The new recovery codes.", choose_second_factor)
            .uncacheable()
            .graphql_mutation("chooseSecondFactor"),
        Operation::post("/v1/sign-in-links", Authenticated)
            .doc("sessions", "create_sign_in_link", sign_in_link)
            .returns(201, "The link.", link)
            .uncacheable()
            .graphql_mutation("createSignInLink"),
    ]
}

async fn show(call: RequestContext) -> ApiResult<Session> {
    Ok(sessions::describe(&call.api, &call.caller))
}

async fn open(
    State(api): State<Arc<Api>>,
    Extension(client_info): Extension<ClientInfo>,
    body: Payload,
) -> ApiResult<Response> {
    require_ready(&api)?;

    let input: SignIn = body.into()?;
    let wants_tokens = input.tokens;
    let granted = sign_in::sign_in(&api, client_info, input).await?;
    session_response(StatusCode::CREATED, granted, wants_tokens, client_info)
}

async fn offer_providers(State(api): State<Arc<Api>>) -> ApiResult<Response> {
    require_ready(&api)?;
    Ok(Json(providers::list_public(&api)).into_response())
}

async fn start_sign_in(
    State(api): State<Arc<Api>>,
    Extension(client_info): Extension<ClientInfo>,
    body: Payload,
) -> ApiResult<Response> {
    require_ready(&api)?;
    let attempt = providers::start(&api, client_info, &body.into()?).await?;
    Ok(uncacheable(Json(attempt).into_response()))
}

/// Browsers send a cookie and no body.
async fn renew(
    State(api): State<Arc<Api>>,
    Extension(client_info): Extension<ClientInfo>,
    headers: HeaderMap,
    body: Payload,
) -> ApiResult<Response> {
    require_ready(&api)?;

    let wants_tokens = !body.is_absent();
    let refresh_token = if wants_tokens {
        body.into::<RefreshSession>()?.refresh
    } else {
        let cookie = guard::cookie(&headers, REFRESH_COOKIE);
        cookie.ok_or_else(ApiError::unauthenticated)?.to_owned()
    };

    let granted = sessions::renew(&api, client_info, &refresh_token).await?;
    session_response(StatusCode::OK, granted, wants_tokens, client_info)
}

async fn sign_out(
    Extension(client_info): Extension<ClientInfo>,
    call: RequestContext,
) -> ApiResult<Response> {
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
    wants_tokens: bool,
    client_info: ClientInfo,
) -> ApiResult<Response> {
    let Granted { mut session, tokens: issued } = granted;
    if wants_tokens {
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

async fn link(call: RequestContext) -> ApiResult<SignInLink> {
    links::sign_in(&call.api, &call.caller).await
}

async fn change_password(call: RequestContext, input: ChangePassword) -> ApiResult<()> {
    account::change_password(&call.api, &call.caller, input).await
}

async fn offer_second_factor(call: RequestContext) -> ApiResult<SecondFactorOffer> {
    account::offer_second_factor(&call.api, &call.caller)
}

async fn choose_second_factor(
    call: RequestContext,
    input: SecondFactorChoice,
) -> ApiResult<RecoveryCodes> {
    account::choose_second_factor(&call.api, &call.caller, input).await
}
