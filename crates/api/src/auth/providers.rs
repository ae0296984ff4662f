//! Signing in by an identity provider: OAuth 2's authorization code with PKCE for browsers (RFC 6749, 7636), its
//! device code for others (RFC 8628).
//!
//! ```text
//!  begin ─▶ attempt, kept by the client ─────────────┐
//!     └───▶ the user agrees at the provider ─▶ code ─┴▶ finish ─▶ the provider's tokens ─▶ oidc, github ─▶ session
//! ```
//!
//! Nothing is stored in between, so any node finishes what another has begun. Nothing of a provider is remembered
//! either: when it changes its keys, the next sign-in has them. Its tokens are used once, here, and reach no client.

mod attempt;
mod github;
mod http;
mod id_token;
mod oauth;
mod oidc;

use novacron_control::provider::sign_in::{self, Profile};
use novacron_model::provider::{
    BeginSignIn, ProviderAnswer, ProviderKind, SignInAttempt, SignInProviders,
};
use novacron_model::{Code, Error, Object, Provider, Result, Seconds, User};
use novacron_store::object;

use super::Visitor;
use crate::audit::{self, Deed};
use crate::problem::Answer;
use crate::resource::commit;
use crate::state::Api;
use crate::{edge, keys, rates};
use attempt::{Attempt, Browser, Flow};
use oauth::Client;

/// How long a user may take at the provider.
const LIFETIME: Seconds = Seconds(15 * 60);

/// Those of organizations would tell strangers of tenants.
pub fn offered(api: &Api) -> SignInProviders {
    let all = object::list::<Provider>(&api.store.snapshot(), None).into_iter();
    let open = all.filter(|provider| provider.spec.organization.is_none());
    SignInProviders { providers: open.map(|provider| provider.meta.name).collect() }
}

/// The page of the console that a provider sends browsers back to. Each has its own, so that none can pass for
/// another (RFC 9700, section 4.4.2.2).
pub fn redirect_uri(api: &Api, provider: &str) -> String {
    format!("{}/signin/{provider}", api.base_url)
}

pub async fn begin(api: &Api, visitor: Visitor, asked: &BeginSignIn) -> Answer<SignInAttempt> {
    rates::of_sign_in(api, visitor)?;
    let provider =
        object::expect::<Provider>(&api.store.snapshot(), None, asked.provider.as_str())?;
    let client = client(api, &provider, asked.device).await?;
    let (flow, url, user_code, interval) = if asked.device {
        let device = client.authorize_device().await?;
        let url = device.verification_uri_complete.unwrap_or(device.verification_uri);
        (Flow::Device(device.device_code), url, Some(device.user_code), Some(device.interval))
    } else {
        let browser = Browser::new(redirect_uri(api, provider.name()))?;
        let url = client.authorization_url(&browser)?;
        (Flow::Browser(browser), url, None, None)
    };
    let expires = edge::now().plus(LIFETIME);
    let attempt =
        Attempt { provider: provider.meta.uid, expires, flow }.seal(&keys::current(api)?)?;
    Ok(SignInAttempt { url, attempt, expires, user_code, interval })
}

/// Opens a session for whom the provider names; gives its name.
pub(super) async fn finish(api: &Api, visitor: Visitor, answer: &ProviderAnswer) -> Answer<String> {
    rates::of_sign_in(api, visitor)?;
    let provider = object::expect::<Provider>(&api.store.snapshot(), None, answer.name.as_str())?;
    let entered = match identify(api, &provider, answer).await {
        Ok(profile) => enter(api, visitor, &provider, &profile).await,
        Err(error) => Err(error.into()),
    };
    entered.inspect_err(|refusal| {
        if matches!(refusal.error.code, Code::Unauthenticated | Code::Denied) {
            audit::denied(&visitor.nobody(), "user.sign-in");
        }
    })
}

async fn identify(
    api: &Api,
    provider: &Object<Provider>,
    answer: &ProviderAnswer,
) -> Result<Profile> {
    let flow =
        Attempt::open(&keys::current(api)?, &answer.attempt, provider.meta.uid, edge::now())?;
    let client = client(api, provider, matches!(flow, Flow::Device(_))).await?;
    let (tokens, nonce) = match &flow {
        Flow::Browser(browser) => (client.redeem(browser, answer).await?, Some(&*browser.nonce)),
        Flow::Device(code) => (client.poll(code).await?, None),
    };
    match provider.spec.kind {
        ProviderKind::Oidc => oidc::profile(&client, &provider.spec, &tokens, nonce).await,
        ProviderKind::Github => github::profile(&provider.spec.issuer, &tokens).await,
    }
}

async fn enter(
    api: &Api,
    visitor: Visitor,
    provider: &Object<Provider>,
    profile: &Profile,
) -> Answer<String> {
    if !sign_in::is_welcome(provider, profile) {
        commit::admitted(api, &visitor.nobody(), Deed::on::<User>("refuse", ""), None, |request| {
            Ok((sign_in::turn_away(request, provider, profile)?, ()))
        })
        .await?;
        let error = Error::new(Code::Denied, "none of your groups has a role here");
        return Err(error.hint("an administrator finds them in the event `user.refused`").into());
    }
    let name = sign_in::name(&api.store.snapshot(), provider, profile);
    let (caller, deed) = (visitor.named(&name), Deed::on::<User>("sign-in", &name));
    let opened = commit::admitted(api, &caller, deed, None, |request| {
        Ok(sign_in::let_in(request, provider, profile, visitor.address)?)
    });
    Ok(opened.await?.0)
}

async fn client(api: &Api, provider: &Object<Provider>, device: bool) -> Result<Client> {
    let spec = &provider.spec;
    let (server, usual) = match spec.kind {
        ProviderKind::Oidc => (oidc::discover(&spec.issuer).await?, oidc::SCOPES),
        ProviderKind::Github => (github::server(&spec.issuer), github::SCOPES),
    };
    let own = spec.device_client.as_ref().filter(|_| device).unwrap_or(&spec.client);
    let secret = own.secret.as_ref().map(|secret| keys::ring(api)?.open(secret)).transpose()?;
    let scope = spec.scopes.iter().fold(usual.to_owned(), |all, scope| all + " " + scope);
    Ok(Client { server, id: own.id.clone(), secret, scope })
}

/// Somebody is not let in; unlike with passwords, the reason helps nobody to guess.
fn refused(why: impl Into<String>) -> Error {
    Error::new(Code::Unauthenticated, why).hint("sign in again")
}
