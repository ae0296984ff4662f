//! Sessions: opened after authentication, renewed repeatedly, and ended.
//!
//! A session is a token without a stored secret. The API issues its holder an access token for
//! requests and a refresh token that obtains the next pair. The refresh token carries a sequence
//! number, which must be the latest. Reuse of an older one means that a token was stolen, so the
//! session ends for both holders.

use std::net::IpAddr;

use novacron_model::identity::token::{Renewed, TokenPurpose, TokenSpec, TokenStatus};
use novacron_model::identity::user::LastSignIn;
use novacron_model::request::DraftMeta;
use novacron_model::{
    Code, Error, Level, Name, Object, Result, Seconds, Time, Token, User, UserRef, key,
};
use novacron_store::{ReadExt, Snapshot, Txn, object};

use crate::admission::{Admitted, Request, require_unchanged, require_unchanged_record};
use crate::events::{self, EventDraft};
use crate::identity::token;
use crate::identity::user::sign_in::from_address;
use crate::index;

/// Maximum session lifetime; then the user must sign in again.
pub const LIFETIME: Seconds = Seconds(7 * 24 * 60 * 60);
/// The lifetime of sessions opened locally without a user, and of SSO sessions, because the
/// provider may revoke access at any time.
const SHORT_LIFETIME: Seconds = Seconds(24 * 60 * 60);
/// Maximum number of sessions per user. The oldest ones are ended.
const SESSIONS_MAX: usize = 50;
/// How long the previous sequence number stays valid: a response may be lost, or two tabs may
/// refresh at once.
const GRACE: Seconds = Seconds(30);

/// Status sections.
const RENEWED: &str = "renewed";
const SIGN_IN: &str = "sign_in";

/// The result of presenting a refresh token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The new sequence number.
    Next(u64),
    /// The refresh token was reused, and the session has been ended.
    Stolen,
}

/// Exchanges the one-time code of a sign-in link for a session, and returns the session's name. The
/// same transaction deletes the code's token, so only one of two concurrent exchanges succeeds.
pub fn exchange_code(
    request: &mut Request<'_>,
    code_hash: &str,
    address: Option<IpAddr>,
) -> Result<(Admitted, String)> {
    let link = token::find(request.state, request.now, code_hash)
        .filter(|token| token.spec.purpose == TokenPurpose::SignIn);
    let link = link.ok_or_else(|| {
        Error::new(Code::Unauthenticated, "the sign-in link is used up, expired or wrong")
            .hint("run `novacron web` for a new one")
    })?;
    let user = match &link.spec.user {
        Some(user) => Some(object::expect::<User>(request.state, None, user.name.as_str())?),
        None => None,
    };

    let mut txn = Txn::new();
    object::remove(&mut txn, request.state, None, &link);
    let session = open(request, &mut txn, user.as_ref(), &link.spec.description, address)?;
    Ok((Admitted::done(txn), session))
}

/// Adds a session and returns its name. The user may be created by the same transaction.
///
/// `user` is `None` for a sign-in link from `novacron web` that names no user; such a session has
/// the short lifetime. `address` is the client's. A session is a token without a stored secret; the
/// API issues its access and refresh tokens.
pub(crate) fn open(
    request: &mut Request<'_>,
    txn: &mut Txn,
    user: Option<&Object<User>>,
    description: &str,
    address: Option<IpAddr>,
) -> Result<String> {
    let name = format!("session-{}", (request.fresh_uid)().simple());

    let mut rows = Vec::new();
    if let Some(user) = user {
        // The user must not be disabled or deleted meanwhile. `end_all`, which revokes a user's
        // sessions, requires that `SIGN_IN` is unchanged. This write therefore makes a concurrent
        // revocation retry, so that it cannot miss this session.
        let user_key = key::object::<User>(None, user.name());
        require_unchanged_record(txn, request.state, &user_key);
        let last = LastSignIn { at: request.now, address };
        object::put_section(txn, request.state, &user_key, SIGN_IN, &last, Vec::new())?;

        // This ends sessions only if the user has reached the limit of `SESSIONS_MAX`.
        evict_oldest(txn, request.state, user);
        rows.push(index::row(index::USER, &user.meta.uid));
    }

    // Only the user of an identity provider has an `identity`. Their sessions are short, because
    // the provider may revoke their access at any time.
    let is_local_user = user.is_some_and(|user| user.status.identity.is_none());
    let lifetime = if is_local_user { LIFETIME } else { SHORT_LIFETIME };
    let spec = TokenSpec {
        purpose: TokenPurpose::Session,
        user: user.map(reference).transpose()?,
        description: description.to_owned(),
        expires: Some(request.now.plus(lifetime)),
        ..TokenSpec::default()
    };
    let meta = DraftMeta { name: name.clone(), ..DraftMeta::default() };
    let meta = request.new_meta::<Token>(txn, meta)?;
    let session = Object::<Token> { meta, spec, status: TokenStatus::default() };
    object::create(txn, None, &session, rows)?;

    let user_name = user.map_or("a browser", Object::name);
    let event = EventDraft {
        actor: user.map_or(request.actor, Object::name),
        level: Level::Info,
        kind: "user.signed_in",
        object: user.map(Object::reference),
        text: format!("{user_name} signed in{}", from_address(address)),
    };
    events::note(txn, request.now, event)?;
    Ok(name)
}

/// Ends the user's oldest sessions to make room for one more.
fn evict_oldest(txn: &mut Txn, state: &Snapshot, user: &Object<User>) {
    let mut sessions = tokens(state, user);
    sessions.retain(|token| token.spec.purpose == TokenPurpose::Session);
    sessions.sort_by_key(|session| session.meta.created);

    let excess = (sessions.len() + 1).saturating_sub(SESSIONS_MAX);
    for oldest in sessions.iter().take(excess) {
        object::remove(txn, state, None, oldest);
    }
}

fn tokens(state: &Snapshot, user: &Object<User>) -> Vec<Object<Token>> {
    object::indexed::<Token>(state, index::USER, &user.meta.uid.to_string())
}

pub(crate) fn reference(user: &Object<User>) -> Result<UserRef> {
    Ok(UserRef { name: Name::new(user.name())?, uid: user.meta.uid })
}

/// Renews the session `name`. `number` is the sequence number in its refresh token, which the
/// caller has authenticated. Returns the number for the next refresh token.
///
/// A reused token is not an `Err` but [`Renewal::Stolen`], because the transaction that ends the
/// session must be committed.
pub fn renew(request: &mut Request<'_>, name: &str, number: u64) -> Result<(Admitted, Renewal)> {
    let session = object::get::<Token>(request.state, None, name)?;
    let session = session.filter(|session| {
        session.spec.purpose == TokenPurpose::Session
            && token::is_valid(request.state, request.now, session)
    });
    let ended = || Error::new(Code::Unauthenticated, "the session has ended").hint("sign in again");
    let session = session.ok_or_else(ended)?;

    // A response may be lost, or two tabs may refresh at once. So for a short time, the previous
    // token gets the same answer again.
    let newest =
        session.status.renewed.clone().unwrap_or(Renewed { number: 0, at: session.meta.created });
    let is_previous = number.checked_add(1) == Some(newest.number);
    if is_previous && request.now < newest.at.plus(GRACE) {
        return Ok((Admitted::done(Txn::new()), Renewal::Next(newest.number)));
    }

    // Of two concurrent renewals only one commits. The other is retried, and then falls under the
    // grace period above.
    let mut txn = Txn::new();
    let token_key = key::object::<Token>(None, name);
    require_unchanged_record(&mut txn, request.state, &key::section(&token_key, RENEWED));

    // Any other reuse means that two parties have the token, so the session ends. `frees` lets the
    // store use its disk reserve, so that a full disk cannot prevent this.
    if number < newest.number {
        object::remove(&mut txn, request.state, None, &session);
        txn.frees = true;
        note_token_reuse(request, &mut txn, &session)?;
        return Ok((Admitted::done(txn), Renewal::Stolen));
    }

    // A `number` above the stored one is valid too. The token is authentic, and `request.state` may
    // be stale or restored from a backup.
    let next = Renewed { number: number + 1, at: request.now };
    require_unchanged(&mut txn, None, &session);
    object::put_section(&mut txn, request.state, &token_key, RENEWED, &next, Vec::new())?;
    Ok((Admitted::done(txn), Renewal::Next(next.number)))
}

fn note_token_reuse(request: &Request<'_>, txn: &mut Txn, session: &Object<Token>) -> Result<()> {
    let user = session.spec.user.as_ref().map(|user| user.name.as_str());
    let user_name = user.unwrap_or("a browser");
    let text = format!(
        "a session of {user_name} was ended: its refresh token was reused and may be stolen"
    );
    let event = EventDraft {
        actor: request.actor,
        level: Level::Warning,
        kind: "session.stolen",
        object: Some(session.reference()),
        text,
    };
    events::note(txn, request.now, event)
}

/// Whether the session is valid and this is its latest sequence number.
pub fn is_newest(state: &Snapshot, now: Time, name: &str, number: u64) -> bool {
    let session = object::get::<Token>(state, None, name).skip_undecodable();
    session.is_some_and(|session| {
        let newest = session.status.renewed.as_ref().map_or(0, |renewed| renewed.number);
        token::is_valid(state, now, &session) && newest == number
    })
}

/// Deletes the user's sessions, tokens and unused links selected by `matches`. Conflicts with a
/// concurrent sign-in, so one of the two is retried.
pub(crate) fn end_all(
    txn: &mut Txn,
    state: &Snapshot,
    user: &Object<User>,
    matches: impl Fn(&Object<Token>) -> bool,
) {
    let user_key = key::object::<User>(None, user.name());
    require_unchanged_record(txn, state, &key::section(&user_key, SIGN_IN));

    let prefix = key::prefix::<Token>(None);
    let object_keys = state.indexed(index::USER, &user.meta.uid.to_string(), "");
    for token_key in object_keys.iter().filter(|key| key.as_str().starts_with(&prefix)) {
        match object::by_key::<Token>(state, token_key.as_str()) {
            Ok(Some(token)) if matches(&token) => object::remove(txn, state, None, &token),
            Ok(_) => {}
            // Another version may accept a token that this one cannot decode.
            Err(_) => {
                let records = state.object_records(token_key.as_str());
                txn.deletes.extend(records.into_iter().map(|record| record.key.clone()));
            }
        }
    }
}
