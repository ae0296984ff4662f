//! Password sign-in, session credentials, lockout and two-factor authentication.

use novacron_model::identity::user::SignInLock;
use novacron_model::{Seconds, Time};
use novacron_store::{Store, Txn, object};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{ApiResponse, NETWORKS, Server, Sse};

const SESSION: &str = "/v1/session";
const REFRESH: &str = "/v1/session/refresh";
const PASSWORD: &str = "correct horse battery staple";

async fn post(server: &Server, path: &str, body: &Value) -> ApiResponse {
    ApiResponse::of(server.anonymous(Method::POST, path).json(body).send().await.unwrap()).await
}

/// Sends a request with an access token.
async fn send_as(
    server: &Server,
    access: &str,
    method: Method,
    path: &str,
    body: &Value,
) -> ApiResponse {
    let request = server.anonymous(method, path).bearer_auth(access).json(body);
    ApiResponse::of(request.send().await.unwrap()).await
}

async fn sign_in(server: &Server, user: &str, password: &str) -> ApiResponse {
    post(server, SESSION, &json!({ "user": user, "password": password, "tokens": true })).await
}

/// The code of a link for choosing a password.
async fn invite(server: &Server, user: &str) -> String {
    let path = format!("/v1/users/{user}/reset-password");
    let link = server.post(&path, json!({})).await.expect(StatusCode::CREATED);
    let url = link["url"].as_str().unwrap();
    let (page, rest) = url.split_once("/signin#invitation=").unwrap();
    assert_eq!(page, server.url(""));
    rest.strip_suffix(&format!("&user={user}")).unwrap().to_owned()
}

/// Creates a user with [`PASSWORD`] and returns the session's tokens.
async fn create_user(server: &Server, name: &str) -> Value {
    let draft = json!({ "meta": { "name": name }, "spec": { "full_name": "Ana Lima" } });
    server.post("/v1/users", draft).await.expect(StatusCode::CREATED);
    let code = invite(server, name).await;
    let chosen = json!({ "code": code, "password": PASSWORD, "tokens": true });
    post(server, SESSION, &chosen).await.expect(StatusCode::CREATED)["tokens"].take()
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap()
}

/// In seconds.
fn now() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    i64::try_from(since.unwrap().as_secs()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invited_user_chooses_a_password_once() {
    let server = Server::start().await;
    let draft = json!({ "meta": { "name": "ana" }, "spec": {} });
    server.post("/v1/users", draft).await.expect(StatusCode::CREATED);
    // A user without a password cannot sign in.
    sign_in(&server, "ana", "").await.problem(401, "");
    let code = invite(&server, "ana").await;
    let choose = async |password: &str| {
        post(&server, SESSION, &json!({ "code": code, "password": password })).await
    };
    choose("short").await.problem(422, "password");
    choose("ana-password-1234").await.problem(422, "password");
    // An invitation code is not valid as a sign-in code.
    post(&server, SESSION, &json!({ "code": code })).await.problem(401, "");
    let chosen = choose(PASSWORD).await;
    assert_eq!(chosen.status, StatusCode::CREATED, "{}", chosen.body);
    assert_eq!(chosen.body["account"]["name"], "ana");
    assert_eq!(chosen.headers.get_all("set-cookie").iter().count(), 2);
    choose(PASSWORD).await.problem(401, "");

    server.grant("member", "ana", &json!({ "project": "default" })).await;
    let session = sign_in(&server, " Ana ", PASSWORD).await.expect(StatusCode::CREATED);
    let access = text(&session["tokens"], "access");
    let created = send_as(
        &server,
        access,
        Method::POST,
        NETWORKS,
        &json!({ "meta": { "name": "lan" }, "spec": {} }),
    )
    .await;
    assert_eq!(created.expect(StatusCode::CREATED)["meta"]["owner"], "ana");
    let user = server.get("/v1/users/ana").await.expect(StatusCode::OK);
    assert_eq!(user["status"]["sign_in"]["address"], "127.0.0.1");
    let all = format!("{user}{}", server.get("/v1/tokens").await.body);
    assert!(!all.contains("argon2") && !all.contains(&code), "{all}");

    // A new invitation revokes the password and all sessions.
    invite(&server, "ana").await;
    send_as(&server, access, Method::GET, SESSION, &json!({})).await.problem(401, "");
    sign_in(&server, "ana", PASSWORD).await.problem(401, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_sign_in_does_not_reveal_whether_the_user_exists() {
    let server = Server::start().await;
    create_user(&server, "ana").await;
    let ci = json!({ "meta": { "name": "ci" }, "spec": { "kind": "service" } });
    server.post("/v1/users", ci).await.expect(StatusCode::CREATED);
    let revision = || server.store.snapshot().revision();
    let mut replies = Vec::new();
    for (user, password) in
        [("ana", "wrong"), ("nobody", "wrong"), ("ci", ""), ("a/b#lock", PASSWORD)]
    {
        let before = revision();
        let reply = sign_in(&server, user, password).await;
        // Each attempt costs one commit; the unit tests of `passwords` cover the hash.
        assert_eq!(revision() - before, 1, "{user}");
        replies.push((reply.status, reply.body));
    }
    assert_eq!(replies[0].0, StatusCode::UNAUTHORIZED);
    assert!(replies.iter().all(|reply| *reply == replies[0]), "{replies:?}");
    let events = server.get("/v1/events?level=warning").await.body.to_string();
    assert!(events.contains("sign-in failed for ana from 127.0.0.1"), "{events}");
    assert!(!events.contains("for nobody") && !events.contains("a/b"), "{events}");
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_lock_out_known_and_unknown_users() {
    let server = Server::start().await;
    create_user(&server, "ana").await;
    for user in ["nobody", "ana"] {
        let mut guesses = Vec::new();
        for _ in 0..8 {
            guesses.push(sign_in(&server, user, "wrong").await.status.as_u16());
        }
        assert_eq!(guesses[..6], [401; 6], "{user}");
        assert!(guesses[6..].contains(&429), "{user} {guesses:?}");
    }
    // Long enough for a slow machine.
    let until = Time(now() * 1000).plus(Seconds(3600));
    let (mut txn, state) = (Txn::new(), server.store.snapshot());
    let lock = SignInLock { failures: 9, until };
    object::put_section(&mut txn, &state, "user/-/ana", "lock", &lock, vec![]).unwrap();
    server.store.commit(txn).await.unwrap();
    let locked = sign_in(&server, "ana", PASSWORD).await;
    locked.problem(429, "");
    assert!(locked.header("retry-after").parse::<u64>().unwrap() > 3000);
    server.post("/v1/users/ana/unlock", json!({})).await.expect(StatusCode::OK);
    sign_in(&server, "ana", PASSWORD).await.expect(StatusCode::CREATED);
    let user = server.get("/v1/users/ana").await.expect(StatusCode::OK);
    assert_eq!(user["status"].get("lock"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn session_is_refreshed_and_revoked_on_token_reuse() {
    let server = Server::start().await;
    let first = create_user(&server, "ana").await;
    server.grant("member", "ana", &json!({ "project": "default" })).await;
    let renew = async |refresh: &str| post(&server, REFRESH, &json!({ "refresh": refresh })).await;
    let second = renew(text(&first, "refresh")).await.expect(StatusCode::OK)["tokens"].take();
    // A retry after a lost response returns the same refresh token.
    let again = renew(text(&first, "refresh")).await.expect(StatusCode::OK)["tokens"].take();
    assert_eq!(again["refresh"], second["refresh"]);
    let third = renew(text(&second, "refresh")).await.expect(StatusCode::OK)["tokens"].take();

    let access = text(&third, "access").to_owned();
    let watch = server.anonymous(Method::GET, "/v1/watch").bearer_auth(&access);
    let mut watch = Sse::of(watch.send().await.unwrap());
    watch.until("synced").await;
    // Access and refresh tokens are not interchangeable.
    send_as(&server, text(&third, "refresh"), Method::GET, NETWORKS, &json!({}))
        .await
        .problem(401, "");
    renew(&access).await.problem(401, "");
    // Reusing an old refresh token revokes the session.
    renew(text(&first, "refresh")).await.problem(401, "");
    while watch.next().await.is_some() {}
    send_as(&server, &access, Method::GET, NETWORKS, &json!({})).await.problem(401, "");
    renew(text(&third, "refresh")).await.problem(401, "");
    let events = server.get("/v1/events?level=warning").await.body.to_string();
    assert!(events.contains("a session of ana was ended"), "{events}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_renews_by_its_cookie() {
    let server = Server::start().await;
    let link = server.post("/v1/sign-in-links", json!({})).await.expect(StatusCode::CREATED);
    let code = text(&link, "url").split_once("#code=").unwrap().1;
    let opened = post(&server, SESSION, &json!({ "code": code })).await;
    let lines: Vec<&str> =
        opened.headers.get_all("set-cookie").iter().map(|line| line.to_str().unwrap()).collect();
    assert!(lines[1].contains("Path=/v1/session;") && lines[1].contains("HttpOnly"), "{lines:?}");
    let cookie = lines[1].split(';').next().unwrap();
    let renew = server.anonymous(Method::POST, REFRESH).header("cookie", cookie);
    let renewed = ApiResponse::of(renew.send().await.unwrap()).await;
    assert_eq!(renewed.status, StatusCode::OK, "{}", renewed.body);
    assert_eq!(renewed.body.get("tokens"), None);
    let access = renewed.header("set-cookie").split(';').next().unwrap().to_owned();
    let session = server.anonymous(Method::GET, SESSION).header("cookie", access);
    assert_eq!(ApiResponse::of(session.send().await.unwrap()).await.body["user"], "browser");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_password_ends_other_sessions() {
    let server = Server::start().await;
    let first = create_user(&server, "ana").await;
    let second = sign_in(&server, "ana", PASSWORD).await.expect(StatusCode::CREATED);
    let (mine, other) = (text(&first, "access"), text(&second["tokens"], "access"));
    let path = "/v1/session/password";
    let change = async |password: &str, new: &str| {
        let body = json!({ "password": password, "new_password": new });
        send_as(&server, mine, Method::POST, path, &body).await
    };
    change(PASSWORD, "too short").await.problem(422, "new_password");
    change("wrong", "quite another long one").await.problem(403, "password");
    assert_eq!(change(PASSWORD, "quite another long one").await.status, StatusCode::NO_CONTENT);
    assert_eq!(
        send_as(&server, mine, Method::GET, SESSION, &json!({})).await.status,
        StatusCode::OK
    );
    send_as(&server, other, Method::GET, SESSION, &json!({})).await.problem(401, "");
    sign_in(&server, "ana", PASSWORD).await.problem(401, "");
    // A caller without a user account has no password to change.
    let body = json!({ "password": PASSWORD, "new_password": "quite another long one" });
    server.post(path, body).await.problem(409, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn second_factor_is_required_and_codes_are_single_use() {
    let server = Server::start().await;
    let tokens = create_user(&server, "ana").await;
    let access = text(&tokens, "access");
    let path = "/v1/session/second-factor";
    let offer =
        send_as(&server, access, Method::GET, path, &json!({})).await.expect(StatusCode::OK);
    let secret = totp_rs::Secret::try_from_base32(text(&offer, "secret")).unwrap();
    let totp = totp_rs::Builder::new().with_secret(secret).build().unwrap();
    let now = || u64::try_from(now()).unwrap();
    let choose = async |code: String| {
        let body = json!({ "password": PASSWORD, "secret": offer["secret"], "code": code });
        send_as(&server, access, Method::PUT, path, &body).await
    };
    choose("1".to_owned()).await.problem(422, "code");
    let codes = choose(totp.generate(now()).to_string()).await.expect(StatusCode::OK);

    sign_in(&server, "ana", PASSWORD).await.problem(401, "second_factor");
    let with = async |code: &str| {
        let body = json!({ "user": "ana", "password": PASSWORD, "second_factor": code });
        post(&server, SESSION, &body).await
    };
    with("000000x").await.problem(401, "");
    // The next code is accepted to allow for clock skew, but only once.
    let next = totp.generate(now() + 30).to_string();
    assert_eq!(with(&next).await.status, StatusCode::CREATED);
    with(&next).await.problem(401, "second_factor");
    let recovery = codes["codes"][0].as_str().unwrap();
    let session = with(recovery).await.expect(StatusCode::CREATED);
    assert_eq!(session["account"]["recovery_codes"], 9);
    with(recovery).await.problem(401, "");

    // A password reset keeps the second factor unless it asks to remove it.
    let code = invite(&server, "ana").await;
    let chosen = json!({ "code": code, "password": PASSWORD });
    post(&server, SESSION, &chosen).await.problem(401, "second_factor");
    let reset = json!({ "second_factor": true });
    let reset =
        server.post("/v1/users/ana/reset-password", reset).await.expect(StatusCode::CREATED);
    let code = text(&reset, "url").split(['=', '&']).nth(1).unwrap().to_owned();
    let chosen = json!({ "code": code, "password": PASSWORD });
    assert_eq!(post(&server, SESSION, &chosen).await.status, StatusCode::CREATED);
}

#[tokio::test(flavor = "multi_thread")]
async fn address_that_tries_many_users_is_locked_out() {
    let server = Server::start().await;
    let mut tried = 0;
    while sign_in(&server, &format!("user-{tried}"), PASSWORD).await.status.as_u16() != 429 {
        tried += 1;
        assert!(tried < 40, "the address was never locked out");
    }
    assert!(tried > 20, "{tried}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stolen_token_does_not_reset_its_own_user() {
    let server = Server::start().await;
    let token = server.user("ana", &[("admin", json!({}))]).await;
    let path = "/v1/users/ana/reset-password";
    send_as(&server, &token, Method::POST, path, &json!({ "second_factor": true }))
        .await
        .problem(403, "");
}
