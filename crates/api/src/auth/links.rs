//! Links that let somebody in once: one that signs a browser in, and one with which a user chooses a password.

use novacron_control::{token, user};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::session::{ResetPassword, SignInLink};
use novacron_model::token::{TokenPurpose, TokenSpec};
use novacron_model::{Code, Error, Seconds, Token, User};
use novacron_store::object;

use super::{Caller, Credential};
use crate::access::concern;
use crate::audit::Deed;
use crate::edge;
use crate::problem::Answer;
use crate::resource::{Shown, Target, commit, to_json};
use crate::state::Api;

const SIGN_IN_LIFETIME: Seconds = Seconds(5 * 60);

/// Makes a link that signs a browser in, once, as the one who asks for it.
pub async fn sign_in(api: &Api, caller: &Caller) -> Answer<SignInLink> {
    concern::refuse_limited(caller)?;
    if let (Some(_), Credential::Token(token)) = (&caller.user, &caller.credential)
        && token.purpose == TokenPurpose::Api
    {
        // It would outlive the token.
        let error = Error::new(Code::Denied, "a token makes no sessions of its user");
        return Err(error.hint("sign in with name and password").into());
    }
    let expires = edge::now().plus(SIGN_IN_LIFETIME);
    let user = caller.user.as_ref().and_then(|user| user::active(&api.store.snapshot(), user));
    if let Some(identity) = user.and_then(|user| user.status.identity) {
        // From link to link somebody would stay in whom the provider knows no more.
        let url = super::providers::redirect_uri(api, identity.provider.as_str());
        return Ok(SignInLink { url, expires });
    }
    let code = edge::random_secret()?;
    let name = format!("signin-{}", edge::fresh_uid().simple());
    let meta = DraftMeta { name, ..DraftMeta::default() };
    let spec = TokenSpec {
        purpose: TokenPurpose::SignIn,
        user: caller.user.clone(),
        description: format!("made by {}", caller.actor),
        expires: Some(expires),
        ..TokenSpec::default()
    };
    let hash = edge::sha256_hex(&code);
    let deed = Deed::on::<Token>("create", &meta.name);
    commit::admitted(api, caller, deed, None, |request| {
        let draft = Draft { meta: meta.clone(), spec: spec.clone() };
        Ok((token::issue(request, draft, &hash)?, ()))
    })
    .await?;
    Ok(SignInLink { url: format!("{}/signin#code={code}", api.base_url), expires })
}

/// Takes a user's password away and makes a link with which another one is chosen.
pub async fn invite(
    api: &Api,
    caller: &Caller,
    target: Target<'_>,
    reset: &ResetPassword,
) -> Answer<Shown> {
    // Else a token or a session, stolen perhaps, would become the account itself, without its second factor.
    concern::refuse_limited(caller)?;
    if caller.user.as_ref().is_some_and(|user| user.name.as_str() == target.name) {
        let error = Error::new(Code::Denied, "your own password is reset by another administrator");
        return Err(error.hint("`novacron account password` changes it").into());
    }
    let code = edge::random_secret()?;
    let hash = edge::sha256_hex(&code);
    let deed = Deed::on::<User>("reset-password", target.name);
    commit::admitted(api, caller, deed, None, |request| {
        Ok((user::account::invite(request, target.name, reset, &hash)?, ()))
    })
    .await?;
    let meta = object::expect::<User>(&api.store.snapshot(), None, target.name)?.meta;
    let url = format!("{}/signin#invitation={code}&user={}", api.base_url, meta.name);
    let expires = edge::now().plus(user::account::INVITATION_LIFETIME);
    Ok(Shown { meta, json: to_json(&SignInLink { url, expires })? })
}
