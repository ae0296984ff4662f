//! `novacron login`, `logout` and `whoami`: login sessions, each stored in a context.

use std::time::Duration;

use clap::Args;
use novacron_model::identity::provider::{BeginSignIn, PENDING, SLOW_DOWN, SignInAttempt};
use novacron_model::identity::session::{Session as LoginSession, SignIn};

use crate::client::address::Address;
use crate::client::contexts::{Context, Contexts};
use crate::client::login::tokens;
use crate::client::target::LOCAL;
use crate::client::{ApiRequest, ApiResponse, Client, now};
use crate::context::trust;
use crate::decode::decode;
use crate::failure::{DENIED, Failure, Result};
use crate::globals::Globals;
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::table::{self, Column, text};
use crate::{output, prompt};

const DETAIL_COLUMNS: &[Column<LoginSession>] = &[
    Column::new("User", |session| text(&session.user)),
    Column::new("Full name", |session| {
        text(&session.account.as_ref().map(|account| &account.full_name))
    }),
    Column::new("Kind", |session| text(&session.account.as_ref().map(|account| &account.kind))),
    Column::new("Provider", |session| {
        text(&session.account.as_ref().map(|account| &account.provider))
    }),
    Column::new("Expires", |session| text(&session.expires)),
    Column::new("2FA since", |session| {
        text(&session.account.as_ref().map(|account| &account.second_factor))
    }),
    Column::new("Recovery codes left", |session| {
        text(&session.account.as_ref().map(|account| &account.recovery_codes))
    }),
];

#[derive(Debug, Clone, Args)]
pub struct LoginArgs {
    #[arg(help = "https://HOST[:7600], or http:// on loopback [default: the current context]")]
    url: Option<String>,
    /// User name, or USER@REALM in a directory; prompted for if omitted
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Two-factor authentication (2FA) code; prompted for if required
    #[arg(long, value_name = "CODE")]
    code: Option<String>,
    /// Sign in through this SSO provider, using a browser on any machine
    #[arg(long, value_name = "PROVIDER", conflicts_with_all = ["user", "code"])]
    provider: Option<String>,
    /// Expected SHA-256 fingerprint of the certificate authority; skips the prompt
    #[arg(long, value_name = "HEX")]
    fingerprint: Option<String>,
}

/// Signs in and stores the session in the context named by `--context`, or else by the host name.
/// Without a terminal, the password is read from stdin.
pub async fn login(globals: &Globals, args: LoginArgs) -> Result<()> {
    let (name, mut context) = target(globals, &args, &Contexts::load()?).await?;
    let client = Client::new(context.endpoint()?, None);
    let response = match &args.provider {
        Some(provider) => device_login(&client, provider).await?,
        None => password_login(&client, args).await?,
    };

    let user = decode::<LoginSession>(&response.value)?.user;
    context.session = Some(tokens(response.value)?);
    context.token = None;

    // Reload the file: another command may have changed it during the prompts.
    let mut contexts = Contexts::load()?;
    contexts.contexts.insert(name.clone(), context);
    contexts.current = Some(name.clone());
    contexts.save()?;

    output::line(format!("signed in as {user}; context \"{name}\" is in use"))
}

async fn password_login(client: &Client, args: LoginArgs) -> Result<ApiResponse> {
    let user = match args.user {
        Some(user) => user,
        None => prompt::line("Name: ")?,
    };
    let password = prompt::hidden("Password: ", "password")?;

    let mut credentials = SignIn {
        user: Some(user),
        password: Some(password),
        second_factor: args.code,
        tokens: true,
        ..SignIn::default()
    };
    match client.call(ApiRequest::post("/v1/session", &credentials)).await {
        Err(failure) if failure.field.as_deref() == Some(field!(SignIn, second_factor).name()) => {
            credentials.second_factor = Some(prompt::hidden("2FA code: ", "code")?);
            client.call(ApiRequest::post("/v1/session", &credentials)).await
        }
        response => response,
    }
}

/// Runs the OAuth device flow: polls until the user approves at the provider or the attempt expires
/// (RFC 8628, section 3.5).
async fn device_login(client: &Client, name: &str) -> Result<ApiResponse> {
    let body =
        Partial::<BeginSignIn>::new().with(field!(provider), name).with(field!(device), true);
    let call = ApiRequest::post("/v1/session/attempts", &body);
    let attempt: SignInAttempt = decode(&client.call(call).await?.value)?;

    let url = crate::client::text::one_line(&attempt.url);
    let code = crate::client::text::one_line(&text(&attempt.user_code));
    output::note(format!("open {url}\nand confirm the code {code}"));

    let mut credentials = Partial::<SignIn>::new();
    credentials.set(field!(provider?.name), name);
    credentials.set(field!(provider?.attempt), attempt.attempt);
    credentials.set(field!(tokens), true);

    let mut pause =
        Duration::from_secs(attempt.interval.map_or(0, |seconds| seconds.0).clamp(1, 60));
    loop {
        tokio::time::sleep(pause).await;
        match client.call(ApiRequest::post("/v1/session", &credentials)).await {
            Err(failure) if failure.field.as_deref() == Some(PENDING) => {}
            Err(failure) if failure.field.as_deref() == Some(SLOW_DOWN) => {
                pause += Duration::from_secs(5);
            }
            response => return response,
        }
    }
}

/// The name and settings of the existing or new context to sign in to.
async fn target(
    globals: &Globals,
    args: &LoginArgs,
    known: &Contexts,
) -> Result<(String, Context)> {
    let Some(url) = &args.url else {
        let name = globals.context.clone().or_else(|| known.current.clone());
        let found = name.and_then(|name| Some((name.clone(), known.contexts.get(&name)?.clone())));
        return found.ok_or_else(|| {
            Failure::usage("the local daemon needs no sign-in")
                .hint("specify a cluster: `novacron login https://HOST:7600`")
        });
    };

    let address: Address = url.parse()?;
    let name = globals.context.clone().unwrap_or_else(|| address.host.clone());
    if name == LOCAL {
        return Err(Failure::usage(format!("\"{LOCAL}\" is the daemon on this machine")));
    }

    // A known context keeps its pinned CA, unless the user gives a fingerprint to check.
    if let Some(existing) = known.contexts.get(&name)
        && existing.url == *url
        && args.fingerprint.is_none()
    {
        return Ok((name, existing.clone()));
    }

    let ca = trust::authority(&address, args.fingerprint.as_deref()).await?;
    let project = globals.project.clone();
    Ok((name, Context { url: url.clone(), project, ca, ..Context::default() }))
}

/// Revokes the session on the server and removes it from the context.
pub async fn logout(globals: &Globals) -> Result<()> {
    let contexts = Contexts::load()?;
    let name = globals.context.clone().or_else(|| contexts.current.clone());
    let is_signed_in = |name: &String| {
        contexts.contexts.get(name).is_some_and(|context| context.session.is_some())
    };
    let Some(name) = name.filter(is_signed_in) else {
        return Err(Failure::failed("you are not signed in anywhere")
            .hint("a context with a token needs no sign-out; see `novacron context list`"));
    };

    let session = Session::open(&Globals { context: Some(name.clone()), ..globals.clone() })?;
    let ended = session.client.call(ApiRequest::delete("/v1/session")).await;
    // A denied request means that the session has already expired.
    if let Err(failure) = ended
        && failure.exit != DENIED
    {
        return Err(failure);
    }

    // Reload the file: another command may have changed it during the request.
    let mut contexts = Contexts::load()?;
    if let Some(context) = contexts.contexts.get_mut(&name) {
        context.session = None;
    }
    contexts.save()?;
    output::line(format!("signed out; context \"{name}\" was kept"))
}

pub async fn whoami(session: &Session) -> Result<()> {
    let current = session.client.get("/v1/session").await?;
    session.print(&current, |current| table::detail_view(DETAIL_COLUMNS, current, now()))
}
