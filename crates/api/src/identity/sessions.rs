//! Session lifecycle: issuing credentials on sign-in and refresh, and signing out.

pub(crate) mod endpoints;

use novacron_access::AccessScope;
use novacron_control::cluster::settings;
use novacron_control::identity::session::{self, LIFETIME, Renewal};
use novacron_control::identity::user::credentials::Credentials;
use novacron_model::identity::session::{Account, Session, SessionTokens};
use novacron_model::identity::token::TokenPurpose;
use novacron_model::{Code, Error, Provider, Token, User, UserRef};
use novacron_store::{Snapshot, object};

use super::session_tokens;
use crate::audit::AuditedAction;
use crate::auth::{Caller, ClientInfo, Credential};
use crate::cluster::keys;
use crate::entropy;
use crate::problem::{ApiError, ApiResult};
use crate::resource::{IfMatch, Operations, Target, Typed, commit};
use crate::state::Api;

/// The only path to which a browser sends its refresh token.
const REFRESH_PATH: &str = "/v1/session";

/// A new or refreshed session with its credentials.
pub struct Granted {
    pub session: Session,
    pub tokens: SessionTokens,
}

/// Issues the credentials for a session name and refresh number.
pub fn grant(api: &Api, name: &str, number: u64) -> ApiResult<Granted> {
    let token = object::expect::<Token>(&api.store.snapshot(), None, name)?;
    let (access, expires) = session_tokens::sign(&keys::current(api)?, name, entropy::now())?;
    let refresh = session_tokens::sign_refresh(&keys::current(api)?, name, number);
    let session = describe(api, &Caller::token(&token));
    Ok(Granted { session, tokens: SessionTokens { access, expires, refresh } })
}

/// Describes the caller for `GET /v1/session`.
pub fn describe(api: &Api, caller: &Caller) -> Session {
    let state = api.store.snapshot();
    let permissions = crate::authz::caller_permissions(&state, caller);
    let system =
        permissions.is_none_or(|permissions| !permissions.in_scope(AccessScope::System).is_none());
    let account = caller.user.as_ref().and_then(|user| describe_account(&state, user));
    let cluster_name = Some(settings::read(&state).name).filter(|name| !name.is_empty());

    Session {
        user: caller.actor.clone(),
        expires: caller.expires(),
        system,
        cluster_name,
        account,
        tokens: None,
    }
}

/// `None` if the user does not exist or cannot be read.
fn describe_account(state: &Snapshot, user: &UserRef) -> Option<Account> {
    let stored = object::get::<User>(state, None, user.name.as_str()).ok()??;
    let factor = Credentials::of(state, &stored).ok()?.second_factor;
    let codes_left = factor.map_or(0, |factor| factor.recovery.len());

    let provider = stored.status.identity.map(|identity| identity.provider);
    let provider_kind = provider.as_ref().and_then(|name| {
        let provider = object::get::<Provider>(state, None, name.as_str()).ok()??;
        Some(provider.spec.kind)
    });

    Some(Account {
        name: user.name.clone(),
        full_name: stored.spec.full_name,
        kind: stored.spec.kind,
        provider,
        provider_kind,
        second_factor: stored.status.second_factor,
        recovery_codes: u32::try_from(codes_left).unwrap_or(u32::MAX),
    })
}

/// Refreshes a session with its refresh token.
pub async fn renew(api: &Api, client_info: ClientInfo, refresh: &str) -> ApiResult<Granted> {
    let verified = session_tokens::verify_refresh(&keys::current(api)?, refresh);
    let (name, number) = verified.ok_or_else(ApiError::unauthenticated)?;

    let caller = client_info.anonymous();
    let audited = AuditedAction::on::<Token>("renew", &name);
    let renewed = commit::admitted(api, &caller, audited, None, |request| {
        Ok(session::renew(request, &name, number)?)
    })
    .await;

    let renewal = match renewed {
        Ok((renewal, _)) => renewal,
        // Keep sessions alive without quorum or with a full disk, when operators most need access.
        Err(api_error)
            if matches!(api_error.error.code, Code::Unavailable | Code::StorageFull)
                && session::is_newest(&api.store.snapshot(), entropy::now(), &name, number) =>
        {
            Renewal::Next(number)
        }
        Err(api_error) => return Err(api_error),
    };

    match renewal {
        Renewal::Next(number) => grant(api, &name, number),
        Renewal::Stolen => {
            let message = "this session was revoked because its refresh token was reused";
            let error = Error::new(Code::Unauthenticated, message);
            Err(error.hint("sign in again, and change your password if that was not you").into())
        }
    }
}

/// Revokes the caller's session; does nothing for other credentials.
pub async fn sign_out(api: &Api, caller: &Caller) -> ApiResult<()> {
    let Credential::Token(token) = &caller.credential else { return Ok(()) };
    if token.purpose != TokenPurpose::Session {
        return Ok(());
    }

    let target = Target { project: None, name: &token.name };
    let options = novacron_control::DeleteOptions::default();
    let operations: &dyn Operations = Typed::<Token>::OPERATIONS;
    match operations.delete(api, caller, target, options, &IfMatch::default()).await {
        Err(ApiError { error, .. }) if error.code != Code::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

/// The `Set-Cookie` values for a session; without tokens, the values that clear the cookies.
pub fn cookies(tokens: Option<&SessionTokens>, tls: bool) -> [String; 2] {
    let secure = if tls { "; Secure" } else { "" };
    let line = |name: &str, secret: Option<&str>, path: &str, lifetime: u64| {
        let age = if secret.is_some() { lifetime } else { 0 };
        let secret = secret.unwrap_or_default();
        format!("{name}={secret}; Path={path}; Max-Age={age}; HttpOnly; SameSite=Strict{secure}")
    };

    let access = tokens.map(|tokens| tokens.access.as_str());
    let refresh = tokens.map(|tokens| tokens.refresh.as_str());
    [
        line(crate::SESSION_COOKIE, access, "/", session_tokens::LIFETIME.0),
        line(crate::REFRESH_COOKIE, refresh, REFRESH_PATH, LIFETIME.0),
    ]
}
