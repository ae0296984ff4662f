//! Secrets never leak, and they remain readable after a key rotation.

use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::cluster::membership::{server, three_voters, token};
use crate::identity::tenants::{accept, call, run_with_stdin, split_args};
use crate::support::daemon::Daemon;

/// Part of every secret that the test chooses.
const MARK: &str = "xq7marked";
/// Not a secret. Finding it proves that a location was searched.
const CANARY: &str = "canary";

/// Submits secrets of every kind, and returns those that the server generated, an API token first.
fn create_secrets(daemon: &Daemon) -> Vec<String> {
    let run = |line: &str| daemon.run(&split_args(line)).trim().to_owned();
    run(&format!("vm create {CANARY} --memory 64MiB --password guest-{MARK}"));
    run(&format!("start {CANARY}"));
    run(&format!("stop {CANARY} --force --timeout 1s"));
    let provider = "provider create sso --issuer http://127.0.0.1:1 --client-id c --client-secret";
    run_with_stdin(daemon.command().args(split_args(provider)), MARK);
    let mut generated = vec![run("token create ci"), token(daemon, &[])];
    let password = format!("horse battery {MARK}");
    let [code, access, refresh] = accept(daemon, &run("user create ana"), &password);
    let offer = call(daemon, &access, "GET /v1/session/second-factor", &json!({}));
    let seed =
        serde_json::from_str::<Value>(&offer).unwrap()["secret"].as_str().unwrap().to_owned();
    let totp =
        totp_rs::Builder::new().with_secret(totp_rs::Secret::try_from_base32(&seed).unwrap());
    let shown = totp.build().unwrap().generate(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs());
    let choice = json!({"password": password, "secret": seed, "code": shown.to_string()});
    let codes = call(daemon, &access, "PUT /v1/session/second-factor", &choice);
    generated.push(
        serde_json::from_str::<Value>(&codes).unwrap()["codes"][0].as_str().unwrap().to_owned(),
    );
    // Secrets entered in the wrong field or header.
    call(daemon, "", "POST /v1/session", &json!({"user": MARK, "password": MARK}));
    call(daemon, MARK, "GET /v1/projects", &json!({}));
    assert_eq!(daemon.json(&split_args("cluster key rotate --yes"))["secrets"], 3);
    let keys = fs::read(daemon.data().join("data.key")).unwrap();
    generated.extend(keys.chunks(32).map(|key| STANDARD.encode(key)));
    generated.extend([code, access, refresh, seed]);
    generated
}

/// The responses to every GET route and to a GraphQL query. Omits the backup, which contains the
/// store and its key.
fn api_responses(daemon: &Daemon, token: &str) -> String {
    let document: Value = serde_json::from_str(&novacron_api::openapi()).unwrap();
    let paths = document["paths"].as_object().unwrap().keys();
    let paths = paths.filter(|path| !["/v1/watch", "/v1/system/backup"].contains(&path.as_str()));
    let paths = paths.map(|path| path.replace("{project}", "default").replace("{name}", CANARY));
    let graphql = json!({"query": "{ vms { items { spec { cloudInit { password } } } } \
        providers { items { spec { client { secret } } } } }"});
    let graphql = call(daemon, token, "POST /graphql", &graphql);
    assert_eq!(graphql.matches(r#"{"set":true}"#).count(), 2, "{graphql}");
    paths
        .map(|path| call(daemon, token, &format!("GET {path}"), &json!({})))
        .chain([graphql])
        .collect()
}

fn files(folder: &Path) -> String {
    let files = fs::read_dir(folder).unwrap().map(|entry| fs::read(entry.unwrap().path()).unwrap());
    files.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).collect()
}

#[test]
fn no_secret_appears_in_the_store_log_history_or_api_responses() {
    let dir = tempfile::tempdir().unwrap();
    let settings = dir.path().join("settings.toml");
    let url = format!("postgres://novacron:{MARK}@127.0.0.1:1/novacron");
    fs::write(&settings, format!("log.level = 'debug,openraft=warn'\nhistory.url = '{url}'"))
        .unwrap();
    let settings = settings.to_str().unwrap();
    let mut daemon = server(dir.path(), CANARY, &["--config", settings]);
    daemon.up();
    let generated = create_secrets(&daemon);
    let api_responses = api_responses(&daemon, &generated[0])
        + &daemon.run(&["config", "show", "--config", settings]);
    assert!(!api_responses.contains("$argon2") && !api_responses.contains(r#""sealed":"#));
    daemon.stop();
    let [store, history] = ["store", "history"].map(|folder| files(&daemon.data().join(folder)));
    for (location, text) in [
        ("store", store),
        ("history", history),
        ("log", daemon.log()),
        ("responses", api_responses),
    ] {
        assert!(text.contains(CANARY), "{location} was not read");
        for secret in generated.iter().map(String::as_str).chain([MARK]) {
            assert!(!text.contains(secret), "{secret} is in {location}");
        }
    }
}

#[test]
fn the_data_key_changes_on_all_nodes_or_on_none() {
    let (dir, [mut a, mut b, mut c]) = three_voters();
    a.run(&split_args("vm create web --memory 64MiB --password hunter2"));
    let [_, session, _] =
        accept(&a, &a.run(&split_args("user create ana")), "correct horse battery staple");
    let (show, rotate) = (split_args("cluster key show"), split_args("cluster key rotate --yes"));
    let old = a.json(&show);
    c.kill();
    assert!(a.fails_with(4, &rotate).contains(r#"node "c" did not accept"#));
    assert_eq!(a.json(&show), old);
    c.up();
    b.wait_for_leader();
    b.run(&rotate);
    let new = b.json(&show);
    assert_ne!(new["id"], old["id"]);
    assert_eq!((&new["secrets"], &new["stale"]), (&json!(1), &json!(0)));
    assert!(call(&b, &session, "GET /v1/session", &json!({})).contains("unauthenticated"));

    // Every node has the newest key on disk and needs no older one.
    for node in [&mut a, &mut b, &mut c] {
        node.kill();
        let file = node.data().join("data.key");
        fs::write(&file, fs::read(&file).unwrap().last_chunk::<32>().unwrap()).unwrap();
        node.up();
        assert_eq!(node.json(&show), new);
    }
    a.wait_for_leader();
    a.run(&["start", "web"]);
    a.run(&rotate);
    let mut d = server(dir.path(), "d", &["--join", &token(&a, &[])]);
    d.up();
    assert_eq!(d.json(&show), a.json(&show));

    let (backup, mut restored) =
        (dir.path().join("backup"), server(&dir.path().join("anew"), "d", &[]));
    d.run(&["state", "backup", backup.to_str().unwrap()]);
    restored.run(&["state", "restore", backup.to_str().unwrap()]);
    restored.up();
    assert_eq!(restored.json(&show), a.json(&show));
}
