//! Sign-in by link code, invitation, password or identity provider. A failed sign-in reveals no
//! reason and takes the same time whether or not the user exists.

use novacron_control::identity::session;
use novacron_control::identity::user::account::{accept, invited};
use novacron_control::identity::user::backoff::too_early;
use novacron_control::identity::user::credentials::PresentedFactor;
use novacron_control::identity::user::sign_in::{Account, complete_sign_in, refuse};
use novacron_model::identity::password;
use novacron_model::identity::session::SignIn;
use novacron_model::{Code, Error, Name, Time, User};

use super::lockout::Source;
use super::passwords::DUMMY_HASH;
use super::sessions::{self, Granted};
use super::{ClientInfo, providers, totp};
use crate::audit::AuditedAction;
use crate::problem::{ApiError, ApiResult};
use crate::resource::commit;
use crate::state::Api;
use crate::{entropy, keys};

pub async fn sign_in(api: &Api, visitor: ClientInfo, asked: SignIn) -> ApiResult<Granted> {
    let shown = asked.second_factor.as_deref();
    let name = match (&asked.code, &asked.user, &asked.password, &asked.provider) {
        (None, None, None, Some(answer)) => providers::finish(api, visitor, answer).await?,
        (Some(code), None, None, None) => by_link(api, visitor, code).await?,
        (Some(code), None, Some(password), None) => {
            by_invitation(api, visitor, code, password, shown).await?
        }
        (None, Some(user), Some(password), None) => {
            by_password(api, visitor, user, password, shown).await?
        }
        _ => {
            let message =
                "sign-in requires a user and password, a link code, or a provider response";
            return Err(Error::new(Code::Invalid, message).into());
        }
    };
    sessions::grant(api, &name, 0)
}

fn entering(user: &str) -> AuditedAction<'_> {
    AuditedAction::on::<User>("sign-in", user)
}

async fn by_link(api: &Api, visitor: ClientInfo, code: &str) -> ApiResult<String> {
    let (hash, caller) = (entropy::sha256_hex(code), visitor.browser());
    let opened = commit::admitted(api, &caller, entering(""), None, |request| {
        Ok(session::exchange_code(request, &hash, visitor.address)?)
    });
    Ok(opened.await?.0)
}

async fn by_invitation(
    api: &Api,
    visitor: ClientInfo,
    code: &str,
    new: &str,
    shown: Option<&str>,
) -> ApiResult<String> {
    let (hash, now) = (entropy::sha256_hex(code), entropy::now());
    let (_, account) = invited(&api.store.snapshot(), now, &hash)?;
    password::check("password", new, account.user.name())?;
    locked(api, visitor, account.user.name(), Some(&account), now)?;
    let Some(shown) = totp::read(keys::ring(api)?, &account.credentials, shown, now)? else {
        return Err(refused(api, visitor, account.user.name(), Some(&account)).await);
    };
    let new = api.passwords.hash(new).await?;
    let caller = visitor.named(account.user.name());
    let opened = commit::admitted(api, &caller, entering(account.user.name()), None, |request| {
        Ok(accept(request, &hash, &account, (&new, &shown), visitor.address)?)
    });
    Ok(opened.await?.0)
}

async fn by_password(
    api: &Api,
    visitor: ClientInfo,
    user: &str,
    given: &str,
    shown: Option<&str>,
) -> ApiResult<String> {
    // Phones capitalize the first letter. An invalid name is treated as an unknown user.
    let name =
        Name::new(user.trim().to_lowercase()).map_or_else(|_| String::new(), |it| it.to_string());
    let now = entropy::now();
    let account = Account::find(&api.store.snapshot(), &name)?;
    locked(api, visitor, &name, account.as_ref(), now)?;
    let right = verify_password(api, visitor, &name, account.as_ref(), given).await?;
    let account = match account {
        Some(account) if right => account,
        account => return Err(refused(api, visitor, &name, account.as_ref()).await),
    };
    let Some(shown) = totp::read(keys::ring(api)?, &account.credentials, shown, now)? else {
        return Err(refused(api, visitor, &name, Some(&account)).await);
    };
    enter(api, visitor, &account, &shown).await
}

async fn enter(
    api: &Api,
    visitor: ClientInfo,
    account: &Account,
    shown: &PresentedFactor,
) -> ApiResult<String> {
    let caller = visitor.named(account.user.name());
    let opened = commit::admitted(api, &caller, entering(account.user.name()), None, |request| {
        Ok(complete_sign_in(request, account, shown, visitor.address)?)
    });
    Ok(opened.await?.0)
}

/// Verifies a password, against the dummy hash if the account has none.
async fn verify_password(
    api: &Api,
    visitor: ClientInfo,
    name: &str,
    account: Option<&Account>,
    given: &str,
) -> ApiResult<bool> {
    let hash = account.and_then(Account::password);
    let same = api.passwords.verify(given, hash.unwrap_or(DUMMY_HASH)).await?;
    // Check the lockout again: concurrent guesses must not reveal which one was correct.
    let newest = Account::find(&api.store.snapshot(), name)?;
    locked(api, visitor, name, newest.as_ref(), entropy::now())?;
    Ok(same && hash.is_some())
}

/// Verifies the password of a signed-in user.
pub async fn confirm(
    api: &Api,
    visitor: ClientInfo,
    account: &Account,
    given: &str,
) -> ApiResult<()> {
    let name = account.user.name();
    locked(api, visitor, name, Some(account), entropy::now())?;
    if verify_password(api, visitor, name, Some(account), given).await? {
        return Ok(());
    }
    let wrong = Error::new(Code::Denied, "the password is wrong").at("password");
    Err(invalid_credentials(api, visitor, account, wrong).await)
}

/// Counts a wrong password or code from a signed-in user. Returns `wrong` instead of 401, because
/// the session is still valid.
pub async fn invalid_credentials(
    api: &Api,
    visitor: ClientInfo,
    account: &Account,
    wrong: Error,
) -> ApiError {
    let refusal = refused(api, visitor, account.user.name(), Some(account)).await;
    if refusal.error.code == Code::Unauthenticated { wrong.into() } else { refusal }
}

/// Rejects the attempt if the user, the unknown name or the address is locked out.
fn locked(
    api: &Api,
    visitor: ClientInfo,
    name: &str,
    account: Option<&Account>,
    now: Time,
) -> ApiResult<()> {
    let user = match account {
        Some(account) => account.locked(now),
        None => api.attempts.locked(&Source::Name(name.to_owned()), now),
    };
    let address = visitor.source().and_then(|source| api.attempts.locked(&source, now));
    user.max(address).map_or(Ok(()), |until| Err(too_many(until, now)))
}

/// Counts a wrong password or code and returns the same error in every case.
async fn refused(
    api: &Api,
    visitor: ClientInfo,
    name: &str,
    account: Option<&Account>,
) -> ApiError {
    let now = entropy::now();
    let name = account.is_none().then(|| Source::Name(name.to_owned()));
    for source in [visitor.source(), name].into_iter().flatten() {
        api.attempts.failed(source, now);
    }
    let (caller, deed) = (visitor.nobody(), AuditedAction::on::<User>("refuse", ""));
    let noted = commit::admitted(api, &caller, deed, None, |request| {
        Ok((refuse(request, account, visitor.address)?, ()))
    });
    if let Err(refusal) = noted.await {
        return refusal;
    }
    let error = Error::new(Code::Unauthenticated, "incorrect user name or password");
    error.hint("an administrator can reset the password: `novacron user reset-password`").into()
}

fn too_many(until: Time, now: Time) -> ApiError {
    let wait = until.since(now).div_ceil(1000).max(1);
    ApiError::from(too_early(until, now)).retry_after(wait)
}
