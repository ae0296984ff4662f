//! Tokens: issuing, revocation and expiry. This module sees only the hash of a token's secret.

use novacron_model::identity::grant::GRANT_SCOPE_INDEX;
use novacron_model::identity::token::{HASH_INDEX, TokenPurpose, TokenSpec, TokenStatus};
use novacron_model::request::Draft;
use novacron_model::{
    Error, Object, Project, Result, Role, Seconds, Time, Token, User, missing_object,
};
use novacron_store::{Precondition, Snapshot, Txn, object};

use crate::admission::{Admitted, Request, Resource, check_immutable, require_unchanged};
use crate::identity::user;
use crate::index::{self, Row, row};
use crate::plan::Plan;

const DESCRIPTION_BYTES_MAX: usize = 1024;
/// How long an SSO user's tokens stay valid after their last sign-in.
const SSO_VALIDITY: Seconds = Seconds(30 * 24 * 60 * 60);

/// Creates a token whose secret has this hex SHA-256.
pub fn issue(
    request: &mut Request<'_>,
    draft: Draft<Token>,
    secret_hash: &str,
) -> Result<Admitted> {
    let mut txn = Txn::new();
    add(request, &mut txn, draft, secret_hash)?;
    Ok(Admitted::done(txn))
}

/// Finds the valid token whose secret has this hex SHA-256.
pub fn find(state: &Snapshot, now: Time, secret_hash: &str) -> Option<Object<Token>> {
    let token = object::indexed::<Token>(state, HASH_INDEX, secret_hash).into_iter().next()?;
    is_valid(state, now, &token).then_some(token)
}

/// Whether a token is valid: it has not expired, and its user, if any, is active.
pub fn is_valid(state: &Snapshot, now: Time, token: &Object<Token>) -> bool {
    if token.spec.expires.is_some_and(|expires| expires <= now) {
        return false;
    }

    let Some(user) = &token.spec.user else { return true };
    user::active(state, user).is_some_and(|user| is_admitted_by_provider(&user, now))
}

/// How long after its expiry an API token is still removed.
const REMOVAL_WINDOW: Seconds = Seconds(24 * 60 * 60);

/// Providers do not report removed users, so an SSO user must have signed in recently.
fn is_admitted_by_provider(user: &Object<User>, now: Time) -> bool {
    let Some(identity) = &user.status.identity else { return true };
    let last = user.status.sign_in.as_ref();
    identity.blocked_reason.is_none() && last.is_some_and(|last| now < last.at.plus(SSO_VALIDITY))
}

/// Removes a token when it expires. An API token that is found long after its expiry is refused but
/// kept, because the clock may be wrong and its holder cannot just sign in again.
pub(crate) fn plan(state: &Snapshot, token: &Object<Token>, now: Time) -> Plan {
    let Some(expires) = token.spec.expires else { return Plan::default() };
    if expires > now {
        return Plan::wake(expires);
    }
    if token.spec.purpose == TokenPurpose::Api && now > expires.plus(REMOVAL_WINDOW) {
        return Plan::default();
    }

    let mut txn = Txn { frees: true, ..Txn::new() };
    object::remove(&mut txn, state, None, token);
    Plan::commit(txn)
}

impl Resource for Token {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::internal("a token is issued with the hash of its secret"))
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        check_immutable(old, new)?;
        check_description(&new.spec.description)
    }
}

/// Validates a token and adds it to the transaction, indexed by its hash, user and project.
pub(crate) fn add(
    request: &mut Request<'_>,
    txn: &mut Txn,
    mut draft: Draft<Token>,
    secret_hash: &str,
) -> Result<()> {
    check_description(&draft.spec.description)?;
    if draft.spec.expires.is_some_and(|expires| expires <= request.now) {
        return Err(Error::invalid("spec.expires", "the expiry time is in the past"));
    }
    if draft.spec.purpose != TokenPurpose::Api && draft.spec.expires.is_none() {
        return Err(Error::invalid("spec.expires", "sign-in codes and sessions must expire"));
    }

    // The secret's hash is stored only in this index row, and must identify a single token.
    let mut rows = vec![row(HASH_INDEX, secret_hash)];
    txn.preconditions.push(Precondition::NoIndex(HASH_INDEX.to_owned(), secret_hash.to_owned()));
    if let Some(user) = &mut draft.spec.user {
        // This fills in the user's UID, so the token is not valid for a later user of the same
        // name.
        *user = user::resolve_user(request.state, txn, user)?;
        rows.push(row(index::USER, &user.uid));
    }

    // A token may be restricted to a role and a project, which must exist. The returned row indexes
    // it by that project, with which it is deleted.
    rows.extend(check_restrictions(request.state, txn, &draft.spec)?);

    let meta = request.new_meta::<Token>(txn, draft.meta)?;
    let token = Object::<Token> { meta, spec: draft.spec, status: TokenStatus::default() };
    request.put_new(txn, &token, rows)
}

/// Checks that a new token's role and project exist, and returns the index row for its project. The
/// token is deleted with either.
fn check_restrictions(state: &Snapshot, txn: &mut Txn, spec: &TokenSpec) -> Result<Option<Row>> {
    if let Some(role) = &spec.role
        && object::get::<Role>(state, None, role.as_str())?.is_none()
    {
        let message = missing_object::message("role", role);
        return Err(
            Error::invalid("spec.role", message).hint("list roles with `novacron role list`")
        );
    }

    let Some(name) = &spec.project else { return Ok(None) };
    let Some(project) = object::get::<Project>(state, None, name.as_str())? else {
        let message = missing_object::message("project", name);
        return Err(Error::invalid("spec.project", message));
    };
    require_unchanged(txn, None, &project);
    Ok(Some(row(GRANT_SCOPE_INDEX, &project.meta.uid)))
}

pub(crate) fn check_description(description: &str) -> Result<()> {
    if description.len() > DESCRIPTION_BYTES_MAX {
        let message = format!("the description is longer than {DESCRIPTION_BYTES_MAX} bytes");
        return Err(Error::invalid("spec.description", message));
    }
    Ok(())
}
