//! Sign-in with the password of an LDAP or Active Directory account.
//!
//! The user is searched first, so a password goes only to the directory that has them, and not at
//! all while they are locked out here.

use futures::future::join_all;
use novacron_control::identity::provider::sign_in::{
    Profile, complete_directory_sign_in, find_account, name,
};
use novacron_control::identity::user::credentials::Credentials;
use novacron_control::identity::user::sign_in::Account;
use novacron_ldap::{Directory, DirectoryGroup, Login, PasswordCheck, UserEntry};
use novacron_model::identity::ldap::LdapSpec;
use novacron_model::{Code, Error, Object, Provider, Result, User};
use novacron_store::{Snapshot, object};

use super::sign_in::{check_lockout, record_failure};
use super::{providers, totp};
use crate::audit::AuditedAction;
use crate::auth::ClientInfo;
use crate::cluster::keys;
use crate::problem::ApiResult;
use crate::resource::commit;
use crate::state::Api;
use crate::{entropy, rate_limit};

/// A login, and the providers in which it is searched.
pub(super) struct Candidates {
    /// In lower case, for counting failures.
    typed: String,
    login: Login,
    providers: Vec<Object<Provider>>,
}

/// The provider that the login names as its domain, or else all that belong to no organization.
/// `None` if there is none.
pub(super) fn candidates(state: &Snapshot, typed: &str) -> Option<Candidates> {
    let login = Login::parse(typed)?;
    let mut providers = object::list::<Provider>(state, None);
    providers.retain(|provider| provider.spec.ldap.is_some());

    // A tenant's provider may have the name of another directory's NetBIOS domain, and must not
    // receive the passwords of that domain's users.
    let is_named = |provider: &Object<Provider>| {
        login.qualifier() == Some(provider.name())
            && (login.has_realm() || provider.spec.organization.is_none())
    };
    if providers.iter().any(is_named) {
        providers.retain(is_named);
    } else {
        providers.retain(|provider| provider.spec.organization.is_none());
    }

    if providers.is_empty() {
        return None;
    }
    Some(Candidates { typed: typed.trim().to_lowercase(), login, providers })
}

/// A user, and the open connection to their directory.
struct Match<'a> {
    provider: &'a Object<Provider>,
    directory: Directory,
    entry: UserEntry,
}

/// Checks a directory user's password, second factor and groups, opens a session, and
/// returns its name.
pub(super) async fn sign_in(
    api: &Api,
    client_info: ClientInfo,
    candidates: &Candidates,
    password: &str,
    presented: Option<&str>,
) -> ApiResult<String> {
    let typed = &candidates.typed;
    check_lockout(api, client_info, typed, None, entropy::now())?;
    rate_limit::of_sign_in(api, client_info)?;

    let Some(Match { provider, mut directory, entry }) = search(api, candidates).await? else {
        return Err(record_failure(api, client_info, typed, None).await);
    };

    // All spellings of a user's name count towards one lockout.
    let lockout_key = format!("{}/{}", provider.meta.uid, entry.user.subject);
    let unlocked_account = || -> ApiResult<Option<Account>> {
        let account = find_account(&api.store.snapshot(), provider, &entry.user.subject)?;
        check_lockout(api, client_info, &lockout_key, account.as_ref(), entropy::now())?;
        Ok(account)
    };
    unlocked_account()?;

    let check = directory.check_password(&entry, password).await;
    let check = check.map_err(|error| unavailable(provider, &error))?;

    // Concurrent guesses must not reveal which one was correct.
    let account = unlocked_account()?;
    if check == PasswordCheck::Wrong || entry.user.disabled_reason.is_some() {
        return Err(record_failure(api, client_info, &lockout_key, account.as_ref()).await);
    }
    if check == PasswordCheck::Expired {
        let error = Error::new(Code::Unauthenticated, "your password has expired");
        return Err(error.hint("change it in the directory, then sign in again").into());
    }

    let no_credentials = Credentials::default();
    let credentials = account.as_ref().map_or(&no_credentials, |account| &account.credentials);
    let Some(presented) = totp::read(keys::ring(api)?, credentials, presented, entropy::now())?
    else {
        return Err(record_failure(api, client_info, &lockout_key, account.as_ref()).await);
    };

    let groups = directory.groups(&entry).await.map_err(|error| unavailable(provider, &error))?;
    let profile = Profile::from_directory(entry.user.clone(), DirectoryGroup::identifiers(groups));
    providers::require_role(api, client_info, provider, &profile).await?;

    let user = name(&api.store.snapshot(), provider, &profile);
    let caller = client_info.named(&user);
    let audited = AuditedAction::on::<User>("sign-in", &user);
    let opened = commit::admitted(api, &caller, audited, None, |request| {
        Ok(complete_directory_sign_in(
            request,
            provider,
            &profile,
            &presented,
            client_info.address,
        )?)
    });
    Ok(opened.await?.0)
}

/// The only user with this name. A directory that is down may have the user too, whose password
/// must not go to another.
async fn search<'a>(api: &Api, candidates: &'a Candidates) -> Result<Option<Match<'a>>> {
    let searches: Vec<_> = candidates
        .providers
        .iter()
        .map(|provider| search_in(api, provider, &candidates.login))
        .collect();

    let mut matches = Vec::new();
    let mut outage = None;
    for (provider, result) in candidates.providers.iter().zip(join_all(searches).await) {
        match result {
            Ok(found) => matches.extend(found),
            Err(error) if error.code == Code::Conflict => {
                tracing::warn!(provider = provider.name(), %error, "a user name is ambiguous");
                return Ok(None);
            }
            Err(error) => outage = Some(unavailable(provider, &error)),
        }
    }

    match (matches.len(), outage) {
        (0 | 1, Some(error)) => Err(error),
        (1, None) => Ok(matches.pop()),
        _ => Ok(None),
    }
}

async fn search_in<'a>(
    api: &Api,
    provider: &'a Object<Provider>,
    login: &Login,
) -> Result<Option<Match<'a>>> {
    let Some(spec) = &provider.spec.ldap else { return Ok(None) };
    let mut directory = Directory::connect(spec, keys::ring(api)?).await?;
    let entry = directory.find_user(&login.within(provider.name()), entropy::now()).await?;
    Ok(entry.map(|entry| Match { provider, directory, entry }))
}

/// Whether the directory accepts this password for a user who has signed in before.
pub(super) async fn verify_password(
    api: &Api,
    provider: &Object<Provider>,
    spec: &LdapSpec,
    user: &Object<User>,
    password: &str,
) -> Result<bool> {
    let Some(identity) = &user.status.identity else { return Ok(false) };
    let verified = async {
        let mut directory = Directory::connect(spec, keys::ring(api)?).await?;
        let Some(entry) = directory.find_subject(&identity.subject, entropy::now()).await? else {
            return Ok(false);
        };
        Ok(directory.check_password(&entry, password).await? == PasswordCheck::Correct)
    };
    verified.await.map_err(|error: Error| unavailable(provider, &error))
}

/// The caller is not authenticated, so the servers and the reason go only to the log.
fn unavailable(provider: &Object<Provider>, error: &Error) -> Error {
    let name = provider.name();
    tracing::warn!(provider = name, %error, "a directory sign-in failed");
    Error::unavailable("the directory cannot be used at the moment").hint(format!(
        "local users can still sign in; an administrator can run `novacron provider test {name}`"
    ))
}
