//! Signing in and out, and one's own account.

use serde_json::{Map, Value};

use super::operation::{Operation, schema_ref};

pub(super) fn add(paths: &mut Map<String, Value>) {
    const SESSION: &str = "/v1/session";
    system("get_session", "Says who is asking.")
        .json_answer(200, "The session.", "Session")
        .problems(&[406])
        .at(paths, "get", SESSION);
    granted(system("sign_in", "Opens a session."), 201)
        .describe(
            "With `user` and `password`, and `second_factor` where the account has one; or with the \
             `code` of a sign-in link; or with that of an invitation and the `password` that is chosen; \
             or with `provider`, which for a device is answered with 409 until the user has agreed. \
             Browsers get cookies. With `tokens` the answer holds what is to be shown instead.",
        )
        .json_body(true, "SignIn")
        .problems(&[404, 409, 422])
        .at(paths, "post", SESSION);
    system("sign_out", "Ends the session.")
        .answer(204, "Signed out.", &[])
        .at(paths, "delete", SESSION);
    granted(system("renew_session", "Gives what shows the session for another 15 minutes."), 200)
        .describe(
            "Browsers send their cookie and no body. Each token is good once; one that is shown again \
             later than half a minute after ends the session.",
        )
        .json_body(false, "RefreshSession")
        .at(paths, "post", "/v1/session/refresh");
    providers(paths);
    account(paths);
}

fn providers(paths: &mut Map<String, Value>) {
    system("list_sign_in_providers", "Names the identity providers that are for everybody.")
        .open()
        .json_answer(200, "Those of organizations are left out.", "SignInProviders")
        .at(paths, "get", "/v1/session/providers");
    system("begin_sign_in", "Begins a sign-in at an identity provider.")
        .open()
        .json_body(true, "BeginSignIn")
        .json_answer(200, "Where the user goes; nothing is stored.", "SignInAttempt")
        .problems(&[404, 409, 422])
        .at(paths, "post", "/v1/session/attempts");
}

fn account(paths: &mut Map<String, Value>) {
    system("change_password", "Sets another password for who asks; other sessions end.")
        .json_body(true, "ChangePassword")
        .answer(204, "It holds from now on.", &[])
        .problems(&[409, 422])
        .at(paths, "post", "/v1/session/password");
    let path = "/v1/session/second-factor";
    system("offer_second_factor", "Offers a secret for a program that shows codes.")
        .json_answer(200, "The secret; nothing has changed yet.", "SecondFactorOffer")
        .problems(&[406, 409])
        .at(paths, "get", path);
    system("choose_second_factor", "Signs in with a second factor from now on, or without one.")
        .json_body(true, "SecondFactorChoice")
        .json_answer(200, "Codes for the day on which it is lost.", "RecoveryCodes")
        .problems(&[409, 422])
        .at(paths, "put", path);
    system("create_sign_in_link", "Makes a link that signs a browser in, once, within 5 minutes.")
        .json_answer(201, "The link.", "SignInLink")
        .at(paths, "post", "/v1/sign-in-links");
}

fn system(id: &str, summary: &str) -> Operation {
    Operation::new("sessions", id, summary)
}

/// What strangers may ask for to become known.
fn granted(operation: Operation, status: u16) -> Operation {
    let content = [("application/json", schema_ref("Session"))];
    let cookies = [("Set-Cookie", "What shows the session, where no tokens are asked for.")];
    operation.answer_with(status, "Signed in.", &content, &cookies).open().problems(&[401])
}
