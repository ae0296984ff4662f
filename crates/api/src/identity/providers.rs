//! Single sign-on through an identity provider: the OAuth 2 authorization code flow with PKCE for
//! browsers (RFC 6749, 7636), and the device flow for other clients (RFC 8628).
//!
//! ```text
//!  start ─▶ attempt, kept by the client ─────────────┐
//!     └───▶ the user agrees at the provider ─▶ code ─┴▶ finish ─▶ the provider's tokens ─▶ oidc, github ─▶ session
//! ```
//!
//! Nothing is stored between the steps, so any node can finish a sign-in that another started.
//! Provider metadata is not cached, so the next sign-in picks up rotated keys. The provider's
//! tokens are used once, here, and never reach a client.

mod attempt;
pub(crate) mod endpoints;
mod github;
mod http;
mod id_token;
mod oauth;
mod oidc;
pub mod test;

use novacron_control::identity::provider::sign_in::{self, Profile};
use novacron_model::identity::provider::{
    BeginSignIn, ProviderKind, ProviderResponse, SignInAttempt, SignInProviders,
};
use novacron_model::{Code, Error, Object, Provider, Result, Seconds, User};
use novacron_store::object;

use crate::audit::{self, AuditedAction};
use crate::auth::ClientInfo;
use crate::cluster::keys;
use crate::problem::ApiResult;
use crate::resource::commit;
use crate::state::Api;
use crate::{entropy, rate_limit};
use attempt::{Attempt, Browser, Flow};
use oauth::Client;

/// How long a user may take at the provider.
const LIFETIME: Seconds = Seconds(15 * 60);

/// Lists the public providers. Those of organizations are omitted because they would reveal
/// tenants, and directories because their users sign in with a password.
pub fn list_public(api: &Api) -> SignInProviders {
    let all = object::list::<Provider>(&api.store.snapshot(), None).into_iter();
    let public =
        all.filter(|provider| provider.spec.organization.is_none() && provider.spec.ldap.is_none());
    SignInProviders { providers: public.map(|provider| provider.meta.name).collect() }
}

/// The console page that a provider redirects to. It is unique per provider to prevent mix-up
/// attacks (RFC 9700, section 4.4.2.2).
pub fn redirect_uri(api: &Api, provider: &str) -> String {
    format!("{}/signin/{provider}", api.base_url)
}

/// Starts a browser or device sign-in, and returns the URL that the user must open.
pub async fn start(
    api: &Api,
    client_info: ClientInfo,
    input: &BeginSignIn,
) -> ApiResult<SignInAttempt> {
    rate_limit::of_sign_in(api, client_info)?;
    let provider =
        object::expect::<Provider>(&api.store.snapshot(), None, input.provider.as_str())?;
    let client = client(api, &provider, input.device).await?;

    let uses_pkce = input.device
        && matches!(provider.spec.kind, ProviderKind::Oidc)
        && client.uses_device_pkce();
    let device_verifier = if uses_pkce { Some(entropy::random_secret()?) } else { None };

    let (flow, url, user_code, interval) = if input.device {
        let device = client.authorize_device(device_verifier.as_deref()).await?;
        let url = device.verification_uri_complete.unwrap_or(device.verification_uri);
        (Flow::Device(device.device_code), url, Some(device.user_code), Some(device.interval))
    } else {
        let browser = Browser::new(redirect_uri(api, provider.name()))?;
        let url = client.authorization_url(&browser)?;
        (Flow::Browser(browser), url, None, None)
    };

    let expires = entropy::now().plus(LIFETIME);
    let attempt = Attempt { provider: provider.meta.uid, expires, flow, device_verifier }
        .seal(&keys::current(api)?)?;
    Ok(SignInAttempt { url, attempt, expires, user_code, interval })
}

/// Opens a session for the user that the provider identifies, and returns its name.
pub(super) async fn finish(
    api: &Api,
    client_info: ClientInfo,
    response: &ProviderResponse,
) -> ApiResult<String> {
    rate_limit::of_sign_in(api, client_info)?;
    let provider = object::expect::<Provider>(&api.store.snapshot(), None, response.name.as_str())?;

    let result = match identify(api, &provider, response).await {
        Ok(profile) => open_session(api, client_info, &provider, &profile).await,
        Err(error) => Err(error.into()),
    };
    result.inspect_err(|api_error| {
        if matches!(api_error.error.code, Code::Unauthenticated | Code::Denied) {
            audit::denied(&client_info.anonymous(), "user.sign-in");
        }
    })
}

/// Exchanges the provider's response for tokens, and reads the user's profile with them.
async fn identify(
    api: &Api,
    provider: &Object<Provider>,
    response: &ProviderResponse,
) -> Result<Profile> {
    let Attempt { flow, device_verifier, .. } =
        Attempt::open(&keys::current(api)?, &response.attempt, provider.meta.uid, entropy::now())?;
    let client = client(api, provider, matches!(flow, Flow::Device(_))).await?;

    let (tokens, nonce) = match &flow {
        Flow::Browser(browser) => (client.redeem(browser, response).await?, Some(&*browser.nonce)),
        Flow::Device(code) => (client.poll(code, device_verifier.as_deref()).await?, None),
    };

    match provider.spec.kind {
        ProviderKind::Oidc => oidc::profile(&client, &provider.spec, &tokens, nonce).await,
        ProviderKind::Github => github::profile(&provider.spec.issuer, &tokens).await,
        ProviderKind::Ldap => Err(has_no_redirect(provider)),
    }
}

fn has_no_redirect(provider: &Object<Provider>) -> Error {
    let name = provider.name();
    Error::conflict(format!(
        "provider \"{name}\" is a directory, whose users sign in with a password"
    ))
    .hint(format!("sign in as USER@{name}"))
}

/// Records and rejects the sign-in of a user whose groups have no role.
pub(super) async fn require_role(
    api: &Api,
    client_info: ClientInfo,
    provider: &Object<Provider>,
    profile: &Profile,
) -> ApiResult<()> {
    if sign_in::is_allowed(provider, profile) {
        return Ok(());
    }

    let audited = AuditedAction::on::<User>("refuse", "");
    commit::admitted(api, &client_info.anonymous(), audited, None, |request| {
        Ok((sign_in::deny_sign_in(request, provider, profile)?, ()))
    })
    .await?;

    let error = Error::new(Code::Denied, "none of your groups is mapped to a role");
    Err(error.hint("an administrator can see your groups in the `user.refused` event").into())
}

async fn open_session(
    api: &Api,
    client_info: ClientInfo,
    provider: &Object<Provider>,
    profile: &Profile,
) -> ApiResult<String> {
    require_role(api, client_info, provider, profile).await?;

    let name = sign_in::name(&api.store.snapshot(), provider, profile);
    let caller = client_info.named(&name);
    let audited = AuditedAction::on::<User>("sign-in", &name);
    let opened = commit::admitted(api, &caller, audited, None, |request| {
        Ok(sign_in::complete_sign_in(request, provider, profile, client_info.address)?)
    });
    Ok(opened.await?.0)
}

async fn client(api: &Api, provider: &Object<Provider>, device: bool) -> Result<Client> {
    let spec = &provider.spec;
    let (server, default_scopes) = match spec.kind {
        ProviderKind::Oidc => (oidc::discover(&spec.issuer).await?, oidc::SCOPES),
        ProviderKind::Github => (github::server(&spec.issuer), github::SCOPES),
        ProviderKind::Ldap => return Err(has_no_redirect(provider)),
    };

    let registration = match &spec.device_client {
        Some(device_client) if device => device_client,
        _ => &spec.client,
    };
    let secret =
        registration.secret.as_ref().map(|secret| keys::ring(api)?.open(secret)).transpose()?;

    let scope = spec.scopes.iter().fold(default_scopes.to_owned(), |all, scope| all + " " + scope);
    Ok(Client { server, id: registration.id.clone(), secret, scope })
}

/// A rejected sign-in. Unlike with passwords, stating the reason does not help an attacker.
fn refused(why: impl Into<String>) -> Error {
    Error::new(Code::Unauthenticated, why).hint("sign in again")
}
