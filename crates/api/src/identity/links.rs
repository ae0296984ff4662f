//! One-time links: for signing a browser in, and for setting a password.

use novacron_control::identity::provider::directory_of;
use novacron_control::identity::{token, user};
use novacron_model::identity::session::{ResetPassword, SignInLink};
use novacron_model::identity::token::{TokenPurpose, TokenSpec};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::{Code, Error, Seconds, Token, User};
use novacron_store::object;

use crate::audit::AuditedAction;
use crate::auth::{Caller, Credential};
use crate::authz::visibility;
use crate::entropy;
use crate::problem::ApiResult;
use crate::resource::{RenderedObject, Target, commit, to_json};
use crate::state::Api;

const SIGN_IN_LIFETIME: Seconds = Seconds(5 * 60);

/// Creates a one-time link that signs a browser in as the caller.
pub async fn sign_in(api: &Api, caller: &Caller) -> ApiResult<SignInLink> {
    visibility::reject_restricted_token(caller)?;
    if caller.user.is_some()
        && let Credential::Token(token) = &caller.credential
        && token.purpose == TokenPurpose::Api
    {
        // The session would outlive the token.
        let error = Error::new(Code::Denied, "an API token cannot create a session for its user");
        return Err(error.hint("sign in with name and password").into());
    }

    let expires = entropy::now().plus(SIGN_IN_LIFETIME);
    let user = caller.user.as_ref().and_then(|user| user::active(&api.store.snapshot(), user));

    // Directory and SSO users must go through their provider: a chain of links would keep a removed
    // user signed in.
    if let Some(user) = &user
        && directory_of(&api.store.snapshot(), user)?.is_some()
    {
        return Ok(SignInLink { url: format!("{}/signin", api.base_url), expires });
    }
    if let Some(identity) = user.and_then(|user| user.status.identity) {
        let url = super::providers::redirect_uri(api, identity.provider.as_str());
        return Ok(SignInLink { url, expires });
    }

    let code = entropy::random_secret()?;
    let name = format!("signin-{}", entropy::fresh_uid().simple());
    let meta = DraftMeta { name, ..DraftMeta::default() };
    let spec = TokenSpec {
        purpose: TokenPurpose::SignIn,
        user: caller.user.clone(),
        description: format!("made by {}", caller.actor),
        expires: Some(expires),
        ..TokenSpec::default()
    };

    let hash = entropy::sha256_hex(&code);
    let audited = AuditedAction::on::<Token>("create", &meta.name);
    commit::admitted(api, caller, audited, None, |request| {
        let draft = Draft { meta: meta.clone(), spec: spec.clone() };
        Ok((token::issue(request, draft, &hash)?, ()))
    })
    .await?;

    Ok(SignInLink { url: format!("{}/signin#code={code}", api.base_url), expires })
}

/// Removes a user's password and creates a link for setting a new one. For a directory's user, only
/// the second factor can be removed, and the link is that of the sign-in page.
pub async fn invite(
    api: &Api,
    caller: &Caller,
    target: Target<'_>,
    reset: &ResetPassword,
) -> ApiResult<RenderedObject> {
    // Otherwise a stolen token or session could take over the account and bypass its second factor.
    visibility::reject_restricted_token(caller)?;
    if caller.user.as_ref().is_some_and(|user| user.name.as_str() == target.name) {
        let error = Error::new(Code::Denied, "only another administrator can reset your password");
        return Err(error.hint("change it with `novacron account password`").into());
    }

    let code = entropy::random_secret()?;
    let hash = entropy::sha256_hex(&code);
    let audited = AuditedAction::on::<User>("reset-password", target.name);
    let committed = commit::admitted(api, caller, audited, None, |request| {
        let found = object::expect::<User>(request.state, None, target.name)?;
        if reset.second_factor && directory_of(request.state, &found)?.is_some() {
            return Ok((user::account::reset_second_factor(request, target.name)?, String::new()));
        }
        let fragment = format!("#invitation={code}&user={}", found.name());
        Ok((user::account::invite(request, target.name, reset, &hash)?, fragment))
    });
    let (fragment, _) = committed.await?;

    let url = format!("{}/signin{fragment}", api.base_url);
    let meta = object::expect::<User>(&api.store.snapshot(), None, target.name)?.meta;
    let expires = entropy::now().plus(user::account::INVITATION_LIFETIME);
    Ok(RenderedObject { meta, json: to_json(&SignInLink { url, expires })? })
}
