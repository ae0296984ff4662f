//! Applies what a directory says about a known user, between their sign-ins.
//!
//! A user who is not found, fails the user filter or has no group with a role is blocked, and keeps
//! their API tokens: a directory returns the same empty results when its search account has lost
//! access. Only an entry that says that the account is disabled deletes them.

use novacron_model::identity::provider::Identity;
use novacron_model::identity::token::TokenPurpose;
use novacron_model::{Level, Object, Provider, Result, Secret, Time, User, key};
use novacron_store::{Key, Snapshot, Txn, object};
use uuid::Uuid;

use super::roles;
use super::sign_in::{mapped_groups, put_identity, write_identity};
use crate::admission::{Request, finalize, require_unchanged};
use crate::events::{self, EventDraft};
use crate::identity::session;
use crate::storage::catalogue::Published;

/// Status section of a provider.
const SYNC_ERROR: &str = "sync_error";
const NO_ROLE: &str = "none of the account's groups has a role";
const ERROR_CHARS_MAX: usize = 1024;

/// A user's account in the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DirectoryAccount {
    Active {
        groups: Vec<String>,
    },
    Disabled {
        reason: String,
    },
    /// It does not match the user filter.
    Excluded,
    NotFound,
}

/// Updates a user's groups and roles, or blocks the user, according to `account`, the result of
/// looking them up in an LDAP directory. The transaction is empty if nothing changes.
///
/// `state` must be older than the lookup, so that the transaction conflicts with a sign-in that has
/// seen a newer entry.
pub fn plan_user(
    state: &Snapshot,
    provider: &Object<Provider>,
    user: &Object<User>,
    account: &DirectoryAccount,
    now: Time,
    fresh_uid: &mut (dyn FnMut() -> Uuid + Send),
) -> Result<Txn> {
    let mut txn = Txn::new();
    // The identity is the user's link to a provider's account. A local user has none to update.
    let Some(old) = &user.status.identity else { return Ok(txn) };
    let new = identity_for(provider, old, account);
    if new == *old {
        return Ok(txn);
    }

    let actor = &roles::owner(provider);
    events::note(&mut txn, now, identity_event(actor, user, &new))?;

    if new.blocked_reason.is_some() {
        // Sessions always end. API tokens are invalid while the user is blocked, but are deleted
        // only for a disabled account. An account that is missing, filtered out or without groups
        // may only mean that the provider's bind user has lost access to the directory.
        let is_disabled = matches!(account, DirectoryAccount::Disabled { .. });
        session::end_all(&mut txn, state, user, |token| {
            is_disabled || token.spec.purpose != TokenPurpose::Api
        });
        // A full disk must not keep a user signed in. With `frees`, the store may use its disk
        // reserve.
        txn.frees = true;
    }

    // The provider is the author of these changes. They store no secret, so `seal` need not
    // encrypt.
    let request = &mut Request {
        state,
        now,
        actor,
        owner: actor,
        fresh_uid,
        seal: &|secret: &Secret| Ok(secret.clone()),
        project: None,
        published: Published::default(),
    };
    require_unchanged(&mut txn, None, user);
    let mut user = user.clone();
    // `put_identity` revokes the roles that the user has lost. It also updates `user`, from which
    // `grant_mapped` then takes the new groups; a blocked user gets no roles.
    put_identity(request, &mut txn, provider, new, &mut user)?;
    roles::grant_mapped(request, &mut txn, provider, &user)?;
    // This adds the transaction's effects on references between objects and on quotas.
    finalize(state, &mut txn, now)?;
    Ok(txn)
}

/// The event that reports a user's new identity.
fn identity_event<'a>(actor: &'a str, user: &Object<User>, new: &Identity) -> EventDraft<'a> {
    let (level, kind, change) = match &new.blocked_reason {
        Some(reason) => (Level::Warning, "user.blocked", format!("is blocked: {reason}")),
        None => (Level::Info, "user.synced", format!("is in the groups {:?}", new.groups)),
    };
    let text = format!("user \"{}\" {change}", user.name());
    EventDraft { actor, level, kind, object: Some(user.reference()), text }
}

/// Blocks a user whose sign-in has shown no group with a role.
pub(super) fn block_without_role(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    user: &mut Object<User>,
) -> Result<()> {
    let Some(old) = &user.status.identity else { return Ok(()) };
    session::end_all(txn, request.state, user, |token| token.spec.purpose != TokenPurpose::Api);
    put_identity(request, txn, provider, blocked(old, NO_ROLE), user)
}

/// Applies a directory's changed role mappings to a user. Only mapped groups are stored, so a user
/// who is left without a role may still have one through a new mapping. They are blocked until the
/// next check.
pub(super) fn apply_mappings(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    mut user: Object<User>,
) -> Result<()> {
    let loses_last_role = |identity: &&Identity| {
        identity.blocked_reason.is_none()
            && roles::mappings_for(provider, &identity.groups).next().is_none()
    };
    let Some(old) = user.status.identity.as_ref().filter(loses_last_role) else {
        return roles::revoke_unmapped(request, txn, provider, &user);
    };

    session::end_all(txn, request.state, &user, |token| token.spec.purpose != TokenPurpose::Api);
    write_identity(request, txn, provider, blocked(old, NO_ROLE), &mut user)
}

fn blocked(old: &Identity, reason: &str) -> Identity {
    Identity { groups: Vec::new(), blocked_reason: Some(reason.to_owned()), ..old.clone() }
}

fn identity_for(
    provider: &Object<Provider>,
    old: &Identity,
    account: &DirectoryAccount,
) -> Identity {
    match account {
        DirectoryAccount::Disabled { reason } => blocked(old, reason),
        DirectoryAccount::Excluded => blocked(old, "the account does not match the user filter"),
        DirectoryAccount::NotFound => blocked(old, "the account is not in the directory"),
        DirectoryAccount::Active { groups } => match mapped_groups(provider, groups) {
            groups if groups.is_empty() => blocked(old, NO_ROLE),
            groups => Identity { groups, blocked_reason: None, ..old.clone() },
        },
    }
}

/// Records the result of a periodic check of a provider's users against its directory. `error` says
/// why the check has failed, and `None` clears an earlier error.
///
/// The transaction is empty if the result is the same as before, so only a change causes an event.
pub fn plan_result(
    state: &Snapshot,
    provider: &Object<Provider>,
    error: Option<&str>,
    now: Time,
) -> Result<Txn> {
    let mut txn = Txn::new();
    let error: Option<String> = error.map(|error| error.chars().take(ERROR_CHARS_MAX).collect());
    if provider.status.sync_error == error {
        return Ok(txn);
    }

    require_unchanged(&mut txn, None, provider);
    let provider_key = key::object::<Provider>(None, provider.name());
    if let Some(error) = &error {
        object::put_section(&mut txn, state, &provider_key, SYNC_ERROR, error, Vec::new())?;
    } else {
        txn.deletes.push(Key::from(key::section(&provider_key, SYNC_ERROR)));
    }

    let (level, kind, outcome) = match &error {
        Some(error) => {
            (Level::Warning, "provider.sync_failed", format!("cannot be checked: {error}"))
        }
        None => (Level::Info, "provider.sync_recovered", "are checked again".to_owned()),
    };
    let text = format!("the users of provider \"{}\" {outcome}", provider.name());
    let object = Some(provider.reference());
    events::note(&mut txn, now, EventDraft { actor: events::CONTROL, level, kind, object, text })?;
    Ok(txn)
}
