//! Self-service account management: password and two-factor authentication.

use novacron_control::identity::user::account::{
    change_password as admit_password, check_has_password, set_second_factor,
};
use novacron_control::identity::user::sign_in::Account;
use novacron_model::identity::password;
use novacron_model::identity::session::{
    ChangePassword, RecoveryCodes, SecondFactorChoice, SecondFactorOffer,
};
use novacron_model::identity::token::TokenPurpose;
use novacron_model::{Code, Error, User};

use super::sign_in::{confirm, invalid_credentials};
use super::totp;
use crate::audit::AuditedAction;
use crate::auth::{Caller, ClientInfo, Credential};
use crate::cluster::keys;
use crate::entropy;
use crate::problem::ApiResult;
use crate::resource::commit;
use crate::state::Api;

/// The caller's account. Local callers have none.
fn caller_account(api: &Api, caller: &Caller) -> ApiResult<Account> {
    let account = match &caller.user {
        Some(user) => Account::find(&api.store.snapshot(), user.name.as_str())?,
        None => None,
    };
    Ok(account.ok_or_else(|| {
        Error::conflict(format!("{} has no user account", caller.actor)).hint(
            "you were authenticated by the host; create a user with `novacron user create USER`",
        )
    })?)
}

/// Changes the password and revokes all other sessions.
pub async fn change_password(api: &Api, caller: &Caller, input: ChangePassword) -> ApiResult<()> {
    let account = caller_account(api, caller)?;
    check_has_password(&account.user)?;
    password::check("new_password", &input.new_password, account.user.name())?;
    confirm(api, ClientInfo::of(caller), &account, &input.password).await?;

    let new_hash = api.passwords.hash(&input.new_password).await?;
    let current_session = match &caller.credential {
        Credential::Token(token) if token.purpose == TokenPurpose::Session => Some(&*token.name),
        _ => None,
    };

    let audited = AuditedAction::on::<User>("change-password", account.user.name());
    commit::admitted(api, caller, audited, None, |request| {
        Ok((admit_password(request, &account, &new_hash, current_session)?, ()))
    })
    .await?;
    Ok(())
}

pub fn offer_second_factor(api: &Api, caller: &Caller) -> ApiResult<SecondFactorOffer> {
    Ok(totp::offer(caller_account(api, caller)?.user.name())?)
}

/// Enables or disables two-factor authentication.
pub async fn choose_second_factor(
    api: &Api,
    caller: &Caller,
    input: SecondFactorChoice,
) -> ApiResult<RecoveryCodes> {
    let account = caller_account(api, caller)?;
    let (second_factor, codes) = match (&input.secret, &input.code) {
        (Some(secret), Some(code)) => {
            let (factor, codes) = totp::set_up(&keys::current(api)?, secret, code, entropy::now())?;
            (Some(factor), codes)
        }
        (Some(_), None) => {
            return Err(Error::invalid("code", "enter the code from your authenticator app").into());
        }
        (None, _) => (None, Vec::new()),
    };

    // A stolen session alone must not be enough to replace or remove the second factor.
    confirm(api, ClientInfo::of(caller), &account, &input.password).await?;
    let presented = input.second_factor.as_deref();
    let presented = totp::read(keys::ring(api)?, &account.credentials, presented, entropy::now());
    let wrong = Error::new(Code::Denied, "a code from the current second factor is also required")
        .at("second_factor");
    let Some(presented) = presented.map_err(|_| wrong.clone())? else {
        return Err(invalid_credentials(api, ClientInfo::of(caller), &account, wrong).await);
    };

    let audited = AuditedAction::on::<User>("second-factor", account.user.name());
    commit::admitted(api, caller, audited, None, |request| {
        Ok((set_second_factor(request, &account, &presented, second_factor.clone())?, ()))
    })
    .await?;
    Ok(RecoveryCodes { codes })
}
