//! SSO sign-in, after a provider has authenticated the user. Users are matched only by provider and
//! subject: names and e-mail addresses can be chosen freely, so they must not give access to an
//! existing account.

use std::net::IpAddr;

use novacron_model::identity::provider::Identity;
use novacron_model::identity::user::{UserSpec, UserStatus};
use novacron_model::request::DraftMeta;
use novacron_model::{Code, Error, Level, Meta, Name, Object, Provider, Result, User, key};
use novacron_store::{Precondition, Snapshot, Txn, object};

use super::{check_line, note_sign_in, roles};
use crate::admission::{Admitted, Request, require_unchanged, require_unchanged_record};
use crate::events::{self, EventDraft};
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

/// The name of the matching user, or the name that a new user would get.
pub fn name(state: &Snapshot, provider: &Object<Provider>, profile: &Profile) -> String {
    find_user(state, provider, profile)
        .map_or_else(|| free_name(state, provider, &profile.login), |user| user.meta.name)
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
    let mut user = match find_user(request.state, provider, profile) {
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

/// Records a denied sign-in. An existing user loses the roles that the provider granted.
pub fn deny_sign_in(
    request: &mut Request<'_>,
    provider: &Object<Provider>,
    profile: &Profile,
) -> Result<Admitted> {
    let (mut txn, mut user) = (Txn::new(), find_user(request.state, provider, profile));
    if let Some(user) = &mut user {
        sync_groups(request, &mut txn, provider, profile, user)?;
    }
    let (by, Profile { login, groups, .. }) = (provider.name(), profile);
    let text = format!(
        "sign-in denied for {login:?} of provider \"{by}\": none of the groups {groups:?} has a \
         role"
    );
    let text = text.chars().take(EVENT_CHARS_MAX).collect();
    let (object, level, kind) =
        (user.as_ref().map(Object::reference), Level::Warning, "user.refused");
    events::note(
        &mut txn,
        request.now,
        EventDraft { actor: request.actor, level, kind, object, text },
    )?;
    Ok(Admitted::done(txn))
}

fn subject(provider: &Object<Provider>, profile: &Profile) -> String {
    format!("{}/{}", provider.meta.uid, profile.subject)
}

fn find_user(
    state: &Snapshot,
    provider: &Object<Provider>,
    profile: &Profile,
) -> Option<Object<User>> {
    object::indexed(state, index::SUBJECT, &subject(provider, profile)).pop()
}

/// Stores the user's current groups and revokes the roles from former groups.
fn sync_groups(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    profile: &Profile,
    user: &mut Object<User>,
) -> Result<()> {
    let user_key = key::object::<User>(None, user.name());
    if object::expect::<Provider>(request.state, None, provider.name())?.meta != provider.meta {
        return Err(Error::conflict("the provider was changed meanwhile").hint("sign in again"));
    }
    require_unchanged(txn, None, provider);
    require_unchanged_record(txn, request.state, &key::section(&user_key, IDENTITY));
    note_sign_in(request, txn, provider)?;
    let mut groups: Vec<_> =
        roles::mappings_for(provider, &profile.groups).map(|it| it.group.clone()).collect();
    groups.sort();
    groups.dedup();
    let identity = Identity {
        provider: Name::new(provider.name())?,
        subject: profile.subject.clone(),
        groups,
    };
    let rows = vec![
        row(index::PROVIDER, &provider.meta.uid),
        row(index::SUBJECT, &subject(provider, profile)),
    ];
    object::put_section(txn, request.state, &user_key, IDENTITY, &identity, rows)?;
    user.status.identity = Some(identity);
    roles::revoke_unmapped(request, txn, provider, user)
}

fn create_user(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    profile: &Profile,
) -> Result<Object<User>> {
    check_line("sub", &profile.subject)?;
    txn.preconditions
        .push(Precondition::NoIndex(index::SUBJECT.to_owned(), subject(provider, profile)));
    let minimal =
        UserSpec { organization: provider.spec.organization.clone(), ..UserSpec::default() };
    let full = UserSpec {
        full_name: profile.full_name.clone(),
        email: profile.email.clone(),
        ..minimal.clone()
    };
    // An invalid name or e-mail address must not block the sign-in.
    let spec = if user::check(&full).is_ok() { full } else { minimal };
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
        login.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|it| !it.is_empty());
    let parts = provider.spec.organization.iter().map(Name::as_str).chain(parts);
    let mut stem = parts.collect::<Vec<_>>().join("-");
    stem.truncate(NAME_CHARS_MAX);
    let stem = if stem.is_empty() { "user" } else { stem.trim_end_matches('-') };
    let (mut name, mut number) = (stem.to_owned(), 1);
    while user::RESERVED_NAMES.contains(&&*name)
        || state.get(&key::object::<User>(None, &name)).is_some()
    {
        number += 1;
        name = format!("{stem}-{number}");
    }
    name
}
