//! Changes to a user's credentials: invitations, passwords and the second factor (MFA).

use std::net::IpAddr;

use novacron_model::identity::session::ResetPassword;
use novacron_model::identity::token::{TokenPurpose, TokenSpec};
use novacron_model::identity::user::UserKind;
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::{Code, Error, Object, Result, Seconds, Time, Token, User, key};
use novacron_store::{Key, Snapshot, Txn, object};

use super::credentials::{Credentials, PresentedFactor, SecondFactor};
use super::sign_in::{Account, clear_failures, code_already_used};
use crate::admission::{Admitted, Request};
use crate::identity::{session, token};

/// How long an invitation may be used.
pub const INVITATION_LIFETIME: Seconds = Seconds(3 * 24 * 60 * 60);

/// Status sections.
const PASSWORD: &str = "password";
const SECOND_FACTOR: &str = "second_factor";

/// Clears a user's password, revokes their sessions and tokens, and creates an invitation: the
/// holder of the code whose hash is `code_hash` can set a new password.
pub fn invite(
    request: &mut Request<'_>,
    name: &str,
    reset: &ResetPassword,
    code_hash: &str,
) -> Result<Admitted> {
    let account = Account::find(request.state, name)?;
    let Account { user, mut credentials } =
        account.ok_or_else(|| Error::not_found("user", name))?;
    // This refuses service accounts and the users of identity providers. A user who has not chosen
    // a password yet passes.
    check_has_password(&user)?;

    // The secrets are in `credentials`. The status sections only show when each was set. The second
    // factor stays unless the request resets it too.
    let mut txn = Txn::new();
    credentials.password = None;
    txn.deletes.push(section(name, PASSWORD));
    if reset.second_factor {
        credentials.second_factor = None;
        txn.deletes.push(section(name, SECOND_FACTOR));
    }
    credentials.put(&mut txn, request.state, &user)?;
    clear_failures(&mut txn, request.state, &user);

    // API tokens and earlier invitations end too: anyone who was signed in as this user could have
    // created tokens.
    session::end_all(&mut txn, request.state, &user, |_| true);

    let meta = DraftMeta {
        name: format!("invitation-{}", (request.fresh_uid)().simple()),
        ..DraftMeta::default()
    };
    let spec = TokenSpec {
        purpose: TokenPurpose::Invitation,
        user: Some(session::reference(&user)?),
        description: format!("made by {}", request.actor),
        expires: Some(request.now.plus(INVITATION_LIFETIME)),
        ..TokenSpec::default()
    };
    token::add(request, &mut txn, Draft { meta, spec }, code_hash)?;

    let text = format!("user \"{name}\" may choose a password");
    request.record_event(&mut txn, "user.invited", &user.reference(), text)?;
    Ok(Admitted::done(txn))
}

/// Removes the second factor of a directory's user, and ends their sessions and tokens.
pub fn reset_second_factor(request: &mut Request<'_>, name: &str) -> Result<Admitted> {
    let user = object::expect::<User>(request.state, None, name)?;

    let mut txn = Txn::new();
    let credentials = Credentials { second_factor: None, ..Credentials::of(request.state, &user)? };
    credentials.put(&mut txn, request.state, &user)?;
    txn.deletes.push(section(name, SECOND_FACTOR));
    clear_failures(&mut txn, request.state, &user);
    session::end_all(&mut txn, request.state, &user, |_| true);

    let text = format!("the second factor of user \"{name}\" was reset");
    request.record_event(&mut txn, "user.second_factor", &user.reference(), text)?;
    Ok(Admitted::done(txn))
}

/// Fails for service accounts and for the users of identity providers.
pub fn check_has_password(user: &Object<User>) -> Result<()> {
    let name = user.name();
    if user.spec.kind == UserKind::Service {
        return Err(Error::conflict(format!("service account \"{name}\" cannot sign in"))
            .hint(format!("give it a token (CLI: `novacron token create NAME --user {name}`)")));
    }

    let Some(identity) = &user.status.identity else { return Ok(()) };
    let message = format!("user \"{name}\" signs in through provider \"{}\"", identity.provider);
    Err(Error::conflict(message).hint("reset the password at that provider"))
}

/// Finds the invitation and account for the code with this hash.
pub fn invited(state: &Snapshot, now: Time, code_hash: &str) -> Result<(Object<Token>, Account)> {
    if let Some(invitation) = token::find(state, now, code_hash)
        && invitation.spec.purpose == TokenPurpose::Invitation
        && let Some(user) = &invitation.spec.user
        && let Some(account) = Account::find(state, user.name.as_str())?
    {
        return Ok((invitation, account));
    }

    Err(Error::new(Code::Unauthenticated, "the invitation is used up, expired or wrong")
        .hint("an administrator can create a new one with `novacron user reset-password USER`"))
}

/// Sets the password that an invited user has chosen, and opens a session.
pub fn accept(
    request: &mut Request<'_>,
    code_hash: &str,
    account: &Account,
    (password, presented): (&str, &PresentedFactor),
    address: Option<IpAddr>,
) -> Result<(Admitted, String)> {
    let mut txn = Txn::new();
    let (invitation, _) = invited(request.state, request.now, code_hash)?;
    let Account { user, mut credentials } = account.reload(request, &mut txn)?;
    if !credentials.consume(presented) {
        return Err(code_already_used());
    }

    object::remove(&mut txn, request.state, None, &invitation);
    set_password(request, &mut txn, &user, credentials, password)?;
    let session = session::open(request, &mut txn, Some(&user), "", address)?;
    Ok((Admitted::done(txn), session))
}

/// Sets a user's new password; all sessions but `kept` end.
pub fn change_password(
    request: &mut Request<'_>,
    account: &Account,
    password: &str,
    kept: Option<&str>,
) -> Result<Admitted> {
    let mut txn = Txn::new();
    let Account { user, credentials } = account.reload(request, &mut txn)?;
    check_has_password(&user)?;

    session::end_all(&mut txn, request.state, &user, |token| {
        token.spec.purpose != TokenPurpose::Api && Some(token.name()) != kept
    });
    set_password(request, &mut txn, &user, credentials, password)?;
    Ok(Admitted::done(txn))
}

fn set_password(
    request: &Request<'_>,
    txn: &mut Txn,
    user: &Object<User>,
    credentials: Credentials,
    password: &str,
) -> Result<()> {
    let credentials = Credentials { password: Some(password.to_owned()), ..credentials };
    credentials.put(txn, request.state, user)?;
    let user_key = key::object::<User>(None, user.name());
    object::put_section(txn, request.state, &user_key, PASSWORD, &request.now, Vec::new())?;

    let text = format!("user \"{}\" has chosen a password", user.name());
    request.record_event(txn, "user.password_chosen", &user.reference(), text)
}

/// Sets the user's second factor, or removes it if `second_factor` is `None`. The user must present
/// the current one, if any.
pub fn set_second_factor(
    request: &mut Request<'_>,
    account: &Account,
    presented: &PresentedFactor,
    second_factor: Option<SecondFactor>,
) -> Result<Admitted> {
    let mut txn = Txn::new();
    // The caller has verified `presented` against `account`. `reload` fails if the account has
    // changed or been locked since, so what is left to check is that the code is not replayed.
    let Account { user, mut credentials } = account.reload(request, &mut txn)?;
    if !credentials.consume(presented) {
        return Err(code_already_used());
    }

    // The API never returns the credentials, so the status shows whether there is a second factor.
    let name = user.name();
    let text = if second_factor.is_some() {
        let user_key = key::object::<User>(None, name);
        let now = request.now;
        object::put_section(&mut txn, request.state, &user_key, SECOND_FACTOR, &now, Vec::new())?;
        format!("user \"{name}\" signs in with a second factor")
    } else {
        txn.deletes.push(section(name, SECOND_FACTOR));
        format!("user \"{name}\" signs in without a second factor")
    };

    credentials.second_factor = second_factor;
    credentials.put(&mut txn, request.state, &user)?;
    request.record_event(&mut txn, "user.second_factor", &user.reference(), text)?;
    Ok(Admitted::done(txn))
}

/// Clears the failed sign-in count, so that the user can sign in immediately.
pub fn unlock(request: &mut Request<'_>, user: &Object<User>) -> Result<Admitted> {
    let mut txn = Txn::new();
    if user.status.lock.is_none() {
        return Ok(Admitted::done(txn));
    }

    clear_failures(&mut txn, request.state, user);
    let text = format!("user \"{}\" was unlocked", user.name());
    request.record_event(&mut txn, "user.unlocked", &user.reference(), text)?;
    Ok(Admitted::done(txn))
}

fn section(user: &str, section: &str) -> Key {
    Key::from(key::section(&key::object::<User>(None, user), section))
}
