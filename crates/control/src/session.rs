//! Sessions: opened for whoever has shown who he is, renewed again and again, ended.
//!
//! A session is a token of which no secret is kept. Its holder shows two of the API's making: one for each
//! request, and one that gives the next two. The second carries a number that must be the newest: who shows
//! an older one has it from somebody else, or somebody else has his, and the session ends for both.

use std::net::IpAddr;

use novacron_model::request::DraftMeta;
use novacron_model::token::{Renewed, TokenPurpose, TokenSpec, TokenStatus};
use novacron_model::user::LastSignIn;
use novacron_model::{
    Code, Error, Level, Name, Object, Result, Seconds, Time, Token, User, UserRef, key,
};
use novacron_store::{Snapshot, Txn, object};

use crate::admission::{Admitted, Request, unchanged, unchanged_record};
use crate::index;
use crate::journal::{self, Note};
use crate::token;
use crate::user::sign_in::from;

/// How long a session lasts at most; then its user signs in again.
pub const LIFETIME: Seconds = Seconds(7 * 24 * 60 * 60);
/// The same for browsers that the machine itself has let in, and for those of a provider, which may think otherwise
/// of them tomorrow.
const SHORT_LIFETIME: Seconds = Seconds(24 * 60 * 60);
/// How many sessions a user may have; the oldest go.
const SESSIONS_MAX: usize = 50;
/// So long the number before the newest is taken, too: an answer may get lost, and two tabs may ask at once.
const GRACE: Seconds = Seconds(30);

/// Status sections.
const RENEWED: &str = "renewed";
const SIGN_IN: &str = "sign_in";

/// What comes of showing a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The next one.
    Next(u64),
    /// It was shown before: the session is gone.
    Stolen,
}

/// Trades the one-time code of a sign-in link for a session, and gives its name. The code's token is
/// deleted by the same transaction, so of two trades one fails.
pub fn trade(
    request: &mut Request<'_>,
    code_hash: &str,
    address: Option<IpAddr>,
) -> Result<(Admitted, String)> {
    let link = token::find(request.at, request.now, code_hash)
        .filter(|token| token.spec.purpose == TokenPurpose::SignIn);
    let link = link.ok_or_else(|| {
        Error::new(Code::Unauthenticated, "the sign-in link is used up, expired or wrong")
            .hint("run `novacron web` for a new one")
    })?;
    let user = link
        .spec
        .user
        .as_ref()
        .map(|user| object::expect::<User>(request.at, None, user.name.as_str()));
    let user = user.transpose()?;
    let mut txn = Txn::new();
    object::remove(&mut txn, request.at, None, &link);
    let session = open(request, &mut txn, user.as_ref(), &link.spec.description, address)?;
    Ok((Admitted::done(txn), session))
}

/// Adds a session, also of a user whom the same transaction makes; gives its name.
pub(crate) fn open(
    request: &mut Request<'_>,
    txn: &mut Txn,
    user: Option<&Object<User>>,
    description: &str,
    address: Option<IpAddr>,
) -> Result<String> {
    let name = format!("session-{}", (request.fresh_uid)().simple());
    let who = user.map_or_else(|| "a browser".to_owned(), |user| user.name().to_owned());
    if let Some(user) = user {
        let family = key::object::<User>(None, user.name());
        unchanged_record(txn, request.at, &family);
        let last = LastSignIn { at: request.now, address };
        object::put_section(txn, request.at, &family, SIGN_IN, &last, Vec::new())?;
        make_room(txn, request.at, user);
    }
    let local = user.is_some_and(|user| user.status.identity.is_none());
    let lifetime = if local { LIFETIME } else { SHORT_LIFETIME };
    let spec = TokenSpec {
        purpose: TokenPurpose::Session,
        user: user.map(reference).transpose()?,
        description: description.to_owned(),
        expires: Some(request.now.plus(lifetime)),
        ..TokenSpec::default()
    };
    let meta = DraftMeta { name: name.clone(), ..DraftMeta::default() };
    let meta = request.new_meta::<Token>(txn, meta)?;
    let rows = user.map(|user| index::row(index::USER, &user.meta.uid)).into_iter().collect();
    object::create(
        txn,
        None,
        &Object::<Token> { meta, spec, status: TokenStatus::default() },
        rows,
    )?;
    let text = format!("{who} signed in{}", from(address));
    let (object, kind, level) = (user.map(Object::reference), "user.signed_in", Level::Info);
    let actor = user.map_or(request.actor, Object::name);
    journal::note(txn, request.now, Note { actor, level, kind, object, text })?;
    Ok(name)
}

fn make_room(txn: &mut Txn, at: &Snapshot, user: &Object<User>) {
    let mut sessions = tokens(at, user);
    sessions.retain(|token| token.spec.purpose == TokenPurpose::Session);
    sessions.sort_by_key(|session| session.meta.created);
    let over = (sessions.len() + 1).saturating_sub(SESSIONS_MAX);
    sessions.iter().take(over).for_each(|oldest| object::remove(txn, at, None, oldest));
}

fn tokens(at: &Snapshot, user: &Object<User>) -> Vec<Object<Token>> {
    object::indexed::<Token>(at, index::USER, &user.meta.uid.to_string())
}

pub(crate) fn reference(user: &Object<User>) -> Result<UserRef> {
    Ok(UserRef { name: Name::new(user.name())?, uid: user.meta.uid })
}

/// Renews a session whose holder shows this number.
pub fn renew(request: &mut Request<'_>, name: &str, number: u64) -> Result<(Admitted, Renewal)> {
    let session = object::get::<Token>(request.at, None, name)?;
    let session = session.filter(|session| {
        session.spec.purpose == TokenPurpose::Session
            && token::lets_in(request.at, request.now, session)
    });
    let ended = || Error::new(Code::Unauthenticated, "the session has ended").hint("sign in again");
    let session = session.ok_or_else(ended)?;
    let newest =
        session.status.renewed.clone().unwrap_or(Renewed { number: 0, at: session.meta.created });
    let mut txn = Txn::new();
    if number.checked_add(1) == Some(newest.number) && request.now < newest.at.plus(GRACE) {
        return Ok((Admitted::done(txn), Renewal::Next(newest.number)));
    }
    let family = key::object::<Token>(None, name);
    unchanged_record(&mut txn, request.at, &key::section(&family, RENEWED));
    // A higher one is ours, too: what we look at is behind, or comes from a backup.
    if number < newest.number {
        object::remove(&mut txn, request.at, None, &session);
        txn.frees = true;
        stolen(request, &mut txn, &session)?;
        return Ok((Admitted::done(txn), Renewal::Stolen));
    }
    let next = Renewed { number: number + 1, at: request.now };
    unchanged(&mut txn, None, &session);
    object::put_section(&mut txn, request.at, &family, RENEWED, &next, Vec::new())?;
    Ok((Admitted::done(txn), Renewal::Next(next.number)))
}

fn stolen(request: &Request<'_>, txn: &mut Txn, session: &Object<Token>) -> Result<()> {
    let user = session.spec.user.as_ref().map(|user| user.name.as_str());
    let who = user.unwrap_or("a browser");
    let text = format!(
        "a session of {who} has ended: its token for the next one was shown twice, as by a thief"
    );
    let (kind, level) = ("session.stolen", Level::Warning);
    let object = Some(session.reference());
    journal::note(txn, request.now, Note { actor: request.actor, level, kind, object, text })
}

/// Whether this number would be taken now.
pub fn is_newest(at: &Snapshot, now: Time, name: &str, number: u64) -> bool {
    let session = object::get::<Token>(at, None, name).ok().flatten();
    session.is_some_and(|session| {
        let newest = session.status.renewed.as_ref().map_or(0, |renewed| renewed.number);
        token::lets_in(at, now, &session) && newest == number
    })
}

/// Takes away what lets in as a user: sessions, tokens, links that wait to be used. Of a sign-in at the
/// same moment one of the two is decided anew.
pub(crate) fn end_all(
    txn: &mut Txn,
    at: &Snapshot,
    user: &Object<User>,
    which: impl Fn(&Object<Token>) -> bool,
) {
    let family = key::object::<User>(None, user.name());
    unchanged_record(txn, at, &key::section(&family, SIGN_IN));
    let ended = tokens(at, user).into_iter().filter(which);
    ended.for_each(|token| object::remove(txn, at, None, &token));
}
