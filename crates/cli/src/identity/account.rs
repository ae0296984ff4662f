//! `novacron account …`: the signed-in user's password and two-factor authentication (2FA).

use clap::Subcommand;
use http::Method;
use novacron_model::identity::session::{
    ChangePassword, RecoveryCodes, SecondFactorChoice, SecondFactorOffer,
};
use serde_json::Value;

use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::{output, prompt};

#[derive(Debug, Clone, Subcommand)]
pub enum AccountCommand {
    /// Change your password and sign out your other sessions
    Password,
    /// Enable two-factor authentication (2FA) with a TOTP app and print recovery codes
    SecondFactor {
        /// Disable 2FA
        #[arg(long)]
        remove: bool,
    },
}

/// Runs an `account` command. Without a terminal, each prompt reads one line from stdin.
pub async fn run(session: &Session, command: AccountCommand) -> Result<()> {
    match command {
        AccountCommand::Password => change_password(session).await,
        AccountCommand::SecondFactor { remove: false } => add_second_factor(session).await,
        AccountCommand::SecondFactor { remove: true } => {
            let password = prompt::hidden("Password: ", "password")?;
            let code = prompt::hidden("2FA code or recovery code: ", "code")?;
            let choice = SecondFactorChoice {
                password,
                second_factor: Some(code),
                secret: None,
                code: None,
            };
            let response = set_second_factor(session, &choice).await?;
            session.report("two-factor authentication is disabled", &response)
        }
    }
}

async fn change_password(session: &Session) -> Result<()> {
    let current = prompt::hidden("Current password: ", "current password")?;
    let new = prompt::hidden("New password: ", "new password")?;
    if prompt::is_terminal() && prompt::hidden("Repeat password: ", "new password")? != new {
        return Err(Failure::usage("the passwords do not match; nothing was changed"));
    }

    let body = ChangePassword { password: current, new_password: new };
    session.client.call(ApiRequest::post("/v1/session/password", &body)).await?;
    output::line("password changed; your other sessions are signed out")
}

async fn add_second_factor(session: &Session) -> Result<()> {
    let offer: SecondFactorOffer = decode(&session.client.get("/v1/session/second-factor").await?)?;
    let secret = offer.secret;
    output::note(render_qr_code(&offer.qr.iter().map(String::as_str).collect::<Vec<_>>()));
    output::note(format!(
        "scan this QR code with an authenticator app, or enter this secret: {secret}"
    ));

    let code = prompt::hidden("Code from the app: ", "code")?;
    let password = prompt::hidden("Password: ", "password")?;
    let choice = SecondFactorChoice {
        password,
        second_factor: None,
        secret: Some(secret),
        code: Some(code),
    };
    let response = set_second_factor(session, &choice).await?;

    if session.is_table() {
        output::note("save these recovery codes; each works once, and they are not shown again:");
    }
    session.print(&response, |recovery: &RecoveryCodes| recovery.codes.join("\n"))
}

async fn set_second_factor(session: &Session, choice: &SecondFactorChoice) -> Result<Value> {
    let call = ApiRequest::new(Method::PUT, "/v1/session/second-factor").json(choice);
    Ok(session.client.call(call).await?.value)
}

/// Renders a QR code with half-block characters, light on dark to suit most terminals, including
/// the quiet zone that scanners need.
fn render_qr_code(rows: &[&str]) -> String {
    const BORDER: usize = 2;
    let size = rows.len();
    let light = |x: usize, y: usize| {
        let inside = |at: usize| at.checked_sub(BORDER).filter(|at| *at < size);
        let dark = match (inside(x), inside(y)) {
            (Some(column), Some(row)) => rows[row].as_bytes().get(column) == Some(&b'#'),
            _ => false,
        };
        !dark && y < size + 2 * BORDER
    };

    let line = |y: usize| {
        let halves = (0..size + 2 * BORDER).map(|x| match (light(x, y), light(x, y + 1)) {
            (true, true) => '█',
            (true, false) => '▀',
            (false, true) => '▄',
            (false, false) => ' ',
        });
        halves.collect::<String>()
    };
    (0..size + 2 * BORDER).step_by(2).map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_qr_code_is_drawn_with_its_border() {
        expect![[r"
            ███████
            ██ ▄ ██
            ██▄▄███
            ▀▀▀▀▀▀▀"]]
        .assert_eq(&render_qr_code(&["###", "# #", "## "]));
    }
}
