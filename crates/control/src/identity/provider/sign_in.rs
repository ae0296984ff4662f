//! SSO sign-in, after a provider has authenticated the user. Users are matched only by provider and
//! subject: names and e-mail addresses can be chosen freely, so they must not give access to an
//! existing account.

use std::net::IpAddr;

use novacron_model::identity::ldap::DirectoryUser;
use novacron_model::identity::provider::{GroupRole, Identity};
use novacron_model::identity::user::{UserSpec, UserStatus};
use novacron_model::request::DraftMeta;
use novacron_model::{Code, Error, Level, Meta, Name, Object, Provider, Result, User, key};
use novacron_store::{Precondition, ReadExt, Snapshot, Txn, object};

use super::{check_line, note_sign_in, roles};
use crate::admission::{Admitted, Request, require_unchanged, require_unchanged_record};
use crate::events::{self, EventDraft};
use crate::identity::user::credentials::{Credentials, PresentedFactor};
use crate::identity::user::sign_in::Account;
use crate::identity::{session, user};
use crate::index::{self, row};
use crate::tenancy::organization;

/// Status section of a user.
const IDENTITY: &str = "identity";
/// Leaves space for a numeric suffix.
const NAME_CHARS_MAX: usize = 48;
/// Maximum length of an event that quotes data from a provider.
const EVENT_CHARS_MAX: usize = 1024;

/// The claims that a provider returns about a user.
#[derive(Debug, Clone, Default)]
pub struct Profile {
    pub subject: String,
    /// The basis for the name of a new user.
    pub login: String,
    pub full_name: String,
    pub email: String,
    pub groups: Vec<String>,
}

impl Profile {
    pub fn from_directory(user: DirectoryUser, groups: Vec<String>) -> Self {
        let DirectoryUser { subject, login, full_name, email, .. } = user;
        Self { subject, login, full_name, email, groups }
    }
}

/// The account of a provider's user who has signed in before.
pub fn find_account(
    state: &Snapshot,
    provider: &Object<Provider>,
    subject: &str,
) -> Result<Option<Account>> {
    let profile = Profile { subject: subject.to_owned(), ..Profile::default() };
    let Some(user) = find_user(state, provider, &profile)? else { return Ok(None) };
    Ok(Some(Account { credentials: Credentials::of(state, &user)?, user }))
}

/// The role mappings that apply to members of these groups.
pub fn mapped_roles(provider: &Object<Provider>, groups: &[String]) -> Vec<GroupRole> {
    roles::mappings_for(provider, groups).cloned().collect()
}

/// Like [`complete_sign_in`], after a directory has accepted the password. Consumes the second
/// factor, and fails if the account is locked out.
pub fn complete_directory_sign_in(
    request: &mut Request<'_>,
    provider: &Object<Provider>,
    profile: &Profile,
    presented: &PresentedFactor,
    address: Option<IpAddr>,
) -> Result<(Admitted, String)> {
    let (mut admitted, session) = complete_sign_in(request, provider, profile, address)?;
    if let Some(account) = find_account(request.state, provider, &profile.subject)? {
        account.accept_factor(request, &mut admitted.txn, presented)?;
    }
    Ok((admitted, session))
}

/// The name of the matching user, or the name that a new user would get.
pub fn name(state: &Snapshot, provider: &Object<Provider>, profile: &Profile) -> String {
    match find_user(state, provider, profile).for_display() {
        Some(user) => user.meta.name,
        None => free_name(state, provider, &profile.login),
    }
}

/// Whether any of the profile's groups maps to a role.
pub fn is_allowed(provider: &Object<Provider>, profile: &Profile) -> bool {
    roles::mappings_for(provider, &profile.groups).next().is_some()
}

/// Creates the user if needed, syncs their roles with their groups, and opens a session. Returns
/// the session's name.
pub fn complete_sign_in(
    request: &mut Request<'_>,
    provider: &Object<Provider>,
    profile: &Profile,
    address: Option<IpAddr>,
) -> Result<(Admitted, String)> {
    let mut txn = Txn::new();
    let mut user = match find_user(request.state, provider, profile)? {
        Some(user) => user,
        None => create_user(request, &mut txn, provider, profile)?,
    };
    if user.spec.disabled {
        let error = Error::new(Code::Denied, format!("user \"{}\" is disabled", user.name()));
        return Err(error.hint("ask an administrator"));
    }

    sync_groups(request, &mut txn, provider, profile, &mut user)?;
    roles::grant_mapped(request, &mut txn, provider, &user)?;
    let session = session::open(request, &mut txn, Some(&user), &roles::owner(provider), address)?;
    Ok((Admitted::done(txn), session))
}

/// Records the denied sign-in of someone whom the provider has authenticated, but none of whose
/// groups has a role. An existing user loses their sessions and the roles that the provider
/// granted. No user is created.
pub fn deny_sign_in(
    request: &mut Request<'_>,
    provider: &Object<Provider>,
    profile: &Profile,
) -> Result<Admitted> {
    let mut txn = Txn::new();
    let mut user = find_user(request.state, provider, profile)?;
    if let Some(user) = &mut user {
        if provider.spec.ldap.is_some() {
            // The user's API tokens are invalid while the user is blocked, but are not deleted: a
            // directory also returns no groups when the provider's bind user has lost access.
            super::sync::block_without_role(request, &mut txn, provider, user)?;
        } else {
            // This leaves the user without a role from the provider, which also deletes their API
            // tokens.
            sync_groups(request, &mut txn, provider, profile, user)?;
        }
    }

    let provider_name = provider.name();
    let Profile { login, groups, .. } = profile;
    let text = format!(
        "sign-in denied for {login:?} of provider \"{provider_name}\": none of the groups \
         {groups:?} has a role"
    );
    let event = EventDraft {
        actor: request.actor,
        level: Level::Warning,
        kind: "user.refused",
        object: user.as_ref().map(Object::reference),
        // The login and the groups come from the provider, and may have any length.
        text: text.chars().take(EVENT_CHARS_MAX).collect(),
    };
    events::note(&mut txn, request.now, event)?;
    Ok(Admitted::done(txn))
}

fn subject(provider: &Object<Provider>, subject: &str) -> String {
    format!("{}/{subject}", provider.meta.uid)
}

fn find_user(
    state: &Snapshot,
    provider: &Object<Provider>,
    profile: &Profile,
) -> Result<Option<Object<User>>> {
    Ok(object::try_indexed(state, index::SUBJECT, &subject(provider, &profile.subject))?.pop())
}

/// Stores the user's current groups and revokes the roles from former groups.
fn sync_groups(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    profile: &Profile,
    user: &mut Object<User>,
) -> Result<()> {
    let groups = mapped_groups(provider, &profile.groups);
    let identity = Identity {
        provider: Name::new(provider.name())?,
        subject: profile.subject.clone(),
        groups,
        blocked_reason: None,
    };
    put_identity(request, txn, provider, identity, user)
}

/// Those of the groups that have a role, as the mappings spell them.
pub(super) fn mapped_groups(provider: &Object<Provider>, groups: &[String]) -> Vec<String> {
    let mappings = roles::mappings_for(provider, groups);
    let mut mapped: Vec<_> = mappings.map(|mapping| mapping.group.clone()).collect();
    mapped.sort();
    mapped.dedup();
    mapped
}

/// Stores the identity, and revokes the roles that it no longer maps to.
pub(super) fn put_identity(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    identity: Identity,
    user: &mut Object<User>,
) -> Result<()> {
    // The caller has read the provider earlier, and outdated mappings must grant no roles.
    if object::expect::<Provider>(request.state, None, provider.name())?.meta != provider.meta {
        return Err(Error::conflict("the provider was changed meanwhile").hint("sign in again"));
    }
    require_unchanged(txn, None, provider);

    note_sign_in(request, txn, provider)?;
    write_identity(request, txn, provider, identity, user)
}

/// Like [`put_identity`], in a transaction that itself changes the provider.
pub(super) fn write_identity(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    identity: Identity,
    user: &mut Object<User>,
) -> Result<()> {
    let user_key = key::object::<User>(None, user.name());
    require_unchanged_record(txn, request.state, &key::section(&user_key, IDENTITY));
    let rows = vec![
        row(index::PROVIDER, &provider.meta.uid),
        row(index::SUBJECT, &subject(provider, &identity.subject)),
    ];
    object::put_section(txn, request.state, &user_key, IDENTITY, &identity, rows)?;

    user.status.identity = Some(identity);
    roles::revoke_unmapped(request, txn, provider, user)
}

/// Creates the user for the first sign-in of a subject, which is the provider's stable ID of a
/// person. The caller links the user to the subject in the same transaction.
fn create_user(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    profile: &Profile,
) -> Result<Object<User>> {
    check_line("sub", &profile.subject)?;

    // Two concurrent first sign-ins must not create two users. The caller's link adds this index
    // row.
    let indexed_subject = subject(provider, &profile.subject);
    txn.preconditions.push(Precondition::NoIndex(index::SUBJECT.to_owned(), indexed_subject));

    // An invalid name or e-mail address must not block the sign-in.
    let minimal =
        UserSpec { organization: provider.spec.organization.clone(), ..UserSpec::default() };
    let full = UserSpec {
        full_name: profile.full_name.clone(),
        email: profile.email.clone(),
        ..minimal.clone()
    };
    let spec = if user::check(&full).is_ok() { full } else { minimal };

    // A person may choose their login name at the provider, and must not take over an existing user
    // by choosing that user's name. So a name that is taken gets a suffix.
    let draft = DraftMeta {
        name: free_name(request.state, provider, &profile.login),
        ..DraftMeta::default()
    };
    let meta = Meta { owner: roles::owner(provider), ..request.new_meta::<User>(txn, draft)? };
    let rows = organization::rows(request.state, txn, spec.organization.as_ref())?;
    let user = Object::<User> { meta, spec, status: UserStatus::default() };
    request.put_new(txn, &user, rows)?;
    Ok(user)
}

/// Derives an unused user name: `Ana.Lima@example.org` becomes `ana-lima` or `ana-lima-2`. In an
/// organization, the name starts with the organization's, so the suffix reveals nothing about other
/// tenants.
fn free_name(state: &Snapshot, provider: &Object<Provider>, login: &str) -> String {
    let login = login.split('@').next().unwrap_or_default().to_lowercase();
    let parts =
        login.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|part| !part.is_empty());
    let parts = provider.spec.organization.iter().map(Name::as_str).chain(parts);
    let mut stem = parts.collect::<Vec<_>>().join("-");
    stem.truncate(NAME_CHARS_MAX);
    let stem = if stem.is_empty() { "user" } else { stem.trim_end_matches('-') };

    let is_taken = |name: &str| {
        user::RESERVED_NAMES.contains(&name)
            || state.get(&key::object::<User>(None, name)).is_some()
    };
    let mut name = stem.to_owned();
    let mut number = 1;
    while is_taken(&name) {
        number += 1;
        name = format!("{stem}-{number}");
    }
    name
}
