//! Sign-in, sign-out and account self-service.

use serde_json::{Map, Value};

use super::operation::{Operation, schema_ref};

pub(super) fn add(paths: &mut Map<String, Value>) {
    const SESSION: &str = "/v1/session";
    system("get_session", "Shows the caller's session.")
        .json_response(200, "The session.", "Session")
        .problems(&[406])
        .at(paths, "get", SESSION);
    granted(system("sign_in", "Opens a session."), 201)
        .describe(
            "Send `user` and `password`, plus `second_factor` if the account has one; or the \
             `code` of a sign-in link; or the `code` of an invitation and a new `password`; or \
             `provider` (a device gets 409 until the user approves). Browsers get cookies. With \
             `tokens`, the response contains access and refresh tokens instead.",
        )
        .json_body(true, "SignIn")
        .problems(&[404, 409, 422])
        .at(paths, "post", SESSION);
    system("sign_out", "Ends the session.")
        .response(204, "Signed out.", &[])
        .at(paths, "delete", SESSION);
    granted(system("renew_session", "Refreshes the session's access token for 15 minutes."), 200)
        .describe(
            "Browsers send their cookie and no body. A refresh token is single-use; reusing it \
             after more than 30 seconds revokes the session.",
        )
        .json_body(false, "RefreshSession")
        .at(paths, "post", "/v1/session/refresh");
    providers(paths);
    account(paths);
}

fn providers(paths: &mut Map<String, Value>) {
    system("list_sign_in_providers", "Lists the public identity providers.")
        .open()
        .json_response(200, "Providers of organizations are omitted.", "SignInProviders")
        .at(paths, "get", "/v1/session/providers");
    system("begin_sign_in", "Starts a sign-in at an identity provider.")
        .open()
        .json_body(true, "BeginSignIn")
        .json_response(200, "The URL for the user to open; nothing is stored.", "SignInAttempt")
        .problems(&[404, 409, 422])
        .at(paths, "post", "/v1/session/attempts");
}

fn account(paths: &mut Map<String, Value>) {
    system("change_password", "Changes the caller's password and ends their other sessions.")
        .json_body(true, "ChangePassword")
        .response(204, "The password was changed.", &[])
        .problems(&[409, 422])
        .at(paths, "post", "/v1/session/password");
    let path = "/v1/session/second-factor";
    system("offer_second_factor", "Generates a TOTP secret for an authenticator app.")
        .json_response(200, "The secret; nothing has changed yet.", "SecondFactorOffer")
        .problems(&[406, 409])
        .at(paths, "get", path);
    system("choose_second_factor", "Enables or disables two-factor authentication.")
        .json_body(true, "SecondFactorChoice")
        .json_response(200, "The new recovery codes.", "RecoveryCodes")
        .problems(&[409, 422])
        .at(paths, "put", path);
    system("create_sign_in_link", "Creates a one-time browser sign-in link, valid for 5 minutes.")
        .json_response(201, "The link.", "SignInLink")
        .at(paths, "post", "/v1/sign-in-links");
}

fn system(id: &str, summary: &str) -> Operation {
    Operation::new("sessions", id, summary)
}

/// Marks an unauthenticated operation that returns a session.
fn granted(operation: Operation, status: u16) -> Operation {
    let content = [("application/json", schema_ref("Session"))];
    let cookies = [("Set-Cookie", "The session cookies, unless tokens were requested.")];
    operation.response_with(status, "Signed in.", &content, &cookies).open().problems(&[401])
}
