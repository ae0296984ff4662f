//! Sessions as their holders see them: what they are given when one is opened or renewed, and its end.

use novacron_access::Place;
use novacron_control::session::{self, LIFETIME, Renewal};
use novacron_control::user::credentials::Credentials;
use novacron_model::session::{Account, Session, SessionTokens};
use novacron_model::token::TokenPurpose;
use novacron_model::{Code, Error, Token, User};
use novacron_store::object;

use super::{Caller, Credential, Visitor, access};
use crate::audit::Deed;
use crate::problem::{Answer, Refusal};
use crate::resource::{IfMatch, Operations, Target, Typed, commit};
use crate::state::Api;
use crate::{edge, keys};

/// Where a browser sends its refresh token, and nowhere else.
const REFRESH_PATH: &str = "/v1/session";

/// A session that was opened or renewed, with what its holder shows from now on.
pub struct Granted {
    pub session: Session,
    pub tokens: SessionTokens,
}

/// What the holder of a session gets to show, by its name and the number of its renewal.
pub fn grant(api: &Api, name: &str, number: u64) -> Answer<Granted> {
    let token = object::expect::<Token>(&api.store.snapshot(), None, name)?;
    let (access, expires) = access::sign(&keys::current(api)?, name, edge::now())?;
    let refresh = access::sign_refresh(&keys::current(api)?, name, number);
    let session = describe(api, &Caller::token(&token));
    Ok(Granted { session, tokens: SessionTokens { access, expires, refresh } })
}

/// Who is asking, as `GET /v1/session` says it.
pub fn describe(api: &Api, caller: &Caller) -> Session {
    let at = api.store.snapshot();
    let rights = crate::access::rights(&at, caller);
    let system = rights.is_none_or(|rights| !rights.at(Place::System).is_none());
    let account = caller.user.as_ref().and_then(|user| {
        let found = object::get::<User>(&at, None, user.name.as_str()).ok()??;
        let factor = Credentials::of(&at, &found).ok()?.second_factor;
        let left = factor.map_or(0, |factor| factor.recovery.len());
        Some(Account {
            name: user.name.clone(),
            full_name: found.spec.full_name,
            kind: found.spec.kind,
            provider: found.status.identity.map(|identity| identity.provider),
            second_factor: found.status.second_factor,
            recovery_codes: u32::try_from(left).unwrap_or(u32::MAX),
        })
    });
    let (user, expires) = (caller.actor.clone(), caller.expires());
    Session { user, expires, system, account, tokens: None }
}

/// Renews a session for who shows its refresh token.
pub async fn renew(api: &Api, visitor: Visitor, refresh: &str) -> Answer<Granted> {
    let shown = access::verify_refresh(&keys::current(api)?, refresh);
    let (name, number) = shown.ok_or_else(Refusal::unauthenticated)?;
    let caller = visitor.nobody();
    let deed = Deed::on::<Token>("renew", &name);
    let renewed = commit::admitted(api, &caller, deed, None, |request| {
        Ok(session::renew(request, &name, number)?)
    })
    .await;
    let renewal = match renewed {
        Ok((renewal, _)) => renewal,
        // Without a majority, or with a full disk, one must see all the more what is wrong.
        Err(refusal)
            if matches!(refusal.error.code, Code::Unavailable | Code::StorageFull)
                && session::is_newest(&api.store.snapshot(), edge::now(), &name, number) =>
        {
            Renewal::Next(number)
        }
        Err(refusal) => return Err(refusal),
    };
    match renewal {
        Renewal::Next(number) => grant(api, &name, number),
        Renewal::Stolen => {
            let message = "this session was renewed by somebody else, too, and has ended";
            let error = Error::new(Code::Unauthenticated, message);
            Err(error.hint("sign in again, and choose another password if that was not you").into())
        }
    }
}

/// Ends the caller's session; other credentials have none.
pub async fn sign_out(api: &Api, caller: &Caller) -> Answer<()> {
    let Credential::Token(token) = &caller.credential else { return Ok(()) };
    if token.purpose != TokenPurpose::Session {
        return Ok(());
    }
    let target = Target { project: None, name: &token.name };
    let options = novacron_control::DeleteOptions::default();
    let operations: &dyn Operations = Typed::<Token>::OPERATIONS;
    match operations.delete(api, caller, target, options, &IfMatch::default()).await {
        Err(Refusal { error, .. }) if error.code != Code::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

/// The `Set-Cookie` lines of a session, or without tokens those that clear them.
pub fn cookies(tokens: Option<&SessionTokens>, tls: bool) -> [String; 2] {
    let secure = if tls { "; Secure" } else { "" };
    let line = |name: &str, secret: Option<&str>, path: &str, life: u64| {
        let age = if secret.is_some() { life } else { 0 };
        let secret = secret.unwrap_or_default();
        format!("{name}={secret}; Path={path}; Max-Age={age}; HttpOnly; SameSite=Strict{secure}")
    };
    let access = tokens.map(|tokens| tokens.access.as_str());
    let refresh = tokens.map(|tokens| tokens.refresh.as_str());
    [
        line(crate::SESSION_COOKIE, access, "/", access::LIFETIME.0),
        line(crate::REFRESH_COOKIE, refresh, REFRESH_PATH, LIFETIME.0),
    ]
}
