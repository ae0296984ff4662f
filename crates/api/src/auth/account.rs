//! What users do about their own account: the password, the second factor.

use novacron_control::user::account::{change_password as admit_password, set_second_factor};
use novacron_control::user::sign_in::Account;
use novacron_model::session::{
    ChangePassword, RecoveryCodes, SecondFactorChoice, SecondFactorOffer,
};
use novacron_model::token::TokenPurpose;
use novacron_model::{Code, Error, User, password};

use super::sign_in::{confirm, mistaken};
use super::{Caller, Credential, Visitor, factor};
use crate::audit::Deed;
use crate::problem::Answer;
use crate::resource::commit;
use crate::state::Api;
use crate::{edge, keys};

/// The account of who is asking. Whom the machine has let in has none.
fn own(api: &Api, caller: &Caller) -> Answer<Account> {
    let account = match &caller.user {
        Some(user) => Account::find(&api.store.snapshot(), user.name.as_str())?,
        None => None,
    };
    Ok(account.ok_or_else(|| {
        Error::conflict(format!("{} signs in without a password", caller.actor))
            .hint("the machine itself has let you in; users are made with `novacron user create`")
    })?)
}

/// Sets another password; all other sessions end.
pub async fn change_password(api: &Api, caller: &Caller, asked: ChangePassword) -> Answer<()> {
    let account = own(api, caller)?;
    password::check("new_password", &asked.new_password, account.user.name())?;
    confirm(api, Visitor::of(caller), &account, &asked.password).await?;
    let new = api.passwords.hash(&asked.new_password).await?;
    let session = match &caller.credential {
        Credential::Token(token) if token.purpose == TokenPurpose::Session => Some(&*token.name),
        _ => None,
    };
    let deed = Deed::on::<User>("change-password", account.user.name());
    commit::admitted(api, caller, deed, None, |request| {
        Ok((admit_password(request, &account, &new, session)?, ()))
    })
    .await?;
    Ok(())
}

pub fn offer_second_factor(api: &Api, caller: &Caller) -> Answer<SecondFactorOffer> {
    Ok(factor::offer(own(api, caller)?.user.name())?)
}

/// Sets up a second factor, or does without one.
pub async fn choose_second_factor(
    api: &Api,
    caller: &Caller,
    asked: SecondFactorChoice,
) -> Answer<RecoveryCodes> {
    let account = own(api, caller)?;
    let (second_factor, codes) = match (&asked.secret, &asked.code) {
        (Some(secret), Some(code)) => {
            let (factor, codes) = factor::set_up(&keys::current(api)?, secret, code, edge::now())?;
            (Some(factor), codes)
        }
        (Some(_), None) => return Err(Error::invalid("code", "type the code that is shown").into()),
        (None, _) => (None, Vec::new()),
    };
    confirm(api, Visitor::of(caller), &account, &asked.password).await?;
    let shown = asked.second_factor.as_deref();
    let shown = factor::read(keys::ring(api)?, &account.credentials, shown, edge::now());
    let wrong = Error::new(Code::Denied, "the present second factor is to be shown, too")
        .at("second_factor");
    let Some(shown) = shown.map_err(|_| wrong.clone())? else {
        return Err(mistaken(api, Visitor::of(caller), &account, wrong).await);
    };
    let deed = Deed::on::<User>("second-factor", account.user.name());
    commit::admitted(api, caller, deed, None, |request| {
        Ok((set_second_factor(request, &account, &shown, second_factor.clone())?, ()))
    })
    .await?;
    Ok(RecoveryCodes { codes })
}
