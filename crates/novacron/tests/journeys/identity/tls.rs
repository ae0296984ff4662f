//! On non-loopback addresses the API uses TLS, with a CA that clients pin.

use std::path::Path;
use std::process::{Command, Output};

use crate::cluster::membership::{server, token};
use crate::support::daemon::{Daemon, eventually, novacron, run_on_host};

#[test]
fn a_remote_context_trusts_by_fingerprint() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &[]).listen("0.0.0.0:0");
    daemon.up();
    let port = logged_after(&daemon, "url=https://").rsplit_once(':').unwrap().1.to_owned();
    let fingerprint = logged_after(&daemon, "CA fingerprint (SHA-256): ");
    let (url, home) = (format!("https://127.0.0.1:{port}"), dir.path().join("home"));
    std::fs::create_dir(&home).unwrap();
    let token = daemon.json(&["token", "create", "laptop"])["secret"].as_str().unwrap().to_owned();
    let client = |args: &[&str]| -> Output {
        let mut command = novacron();
        command.env("HOME", &home).env_remove("XDG_CONFIG_HOME").env("NOVACRON_TOKEN", &token);
        command.args(args).output().unwrap()
    };

    let wrong = fingerprint.replace(|c: char| c.is_ascii_digit(), "F");
    let refused = client(&["context", "add", "lab", &url, "--fingerprint", &wrong]);
    assert_eq!(refused.status.code(), Some(5), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("fingerprint mismatch"));
    assert_eq!(
        client(&["--context", "lab", "list"]).status.code(),
        Some(2),
        "the context was saved"
    );

    let added = client(&["context", "add", "lab", &url, "--fingerprint", &fingerprint]);
    assert!(added.status.success(), "{added:?}");
    let listed = client(&["--context", "lab", "-o", "json", "project", "list"]);
    assert!(listed.status.success(), "{listed:?}");
    assert!(String::from_utf8_lossy(&listed.stdout).contains("\"default\""));

    let ca_file = dir.path().join("ca.pem");
    std::fs::write(&ca_file, run_on_host("curl", &["-sk", &format!("{url}/ca.pem")])).unwrap();
    let pinned = ["-sf", "--cacert", ca_file.to_str().unwrap(), &format!("{url}/healthz")];
    run_on_host("curl", &pinned);
    let unpinned = Command::new("curl").args(["-s", &format!("{url}/healthz")]).output().unwrap();
    assert!(!unpinned.status.success(), "the system must not trust this CA");
    let plain = format!("http://127.0.0.1:{port}/healthz");
    let plain = Command::new("curl").args(["-sf", &plain]).output().unwrap();
    assert!(!plain.status.success() && plain.stdout.is_empty(), "plain HTTP is not served");

    daemon.run(&["token", "revoke", "laptop"]);
    assert_eq!(client(&["--context", "lab", "list"]).status.code(), Some(5));

    // The CA survives restarts, so the pin stays valid.
    daemon.stop();
    let mut daemon = daemon.listen(&format!("0.0.0.0:{port}"));
    daemon.up();
    assert_eq!(client(&["--context", "lab", "list"]).status.code(), Some(5), "still the same CA");
}

#[test]
fn a_user_supplied_certificate_is_served_and_replaced_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let own = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    std::fs::write(path("cert.pem"), own.cert.pem()).unwrap();
    std::fs::write(path("key.pem"), own.signing_key.serialize_pem()).unwrap();
    let settings = |cert: &str| format!("[tls]\ncert = {cert:?}\nkey = {:?}\n", path("key.pem"));
    std::fs::write(path("good.toml"), settings(&path("cert.pem"))).unwrap();
    std::fs::write(path("bad.toml"), settings(&path("absent.pem"))).unwrap();

    let args = ["--config", &path("good.toml")];
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &args).listen("0.0.0.0:0");
    daemon.up();
    let port = logged_after(&daemon, "url=https://").rsplit_once(':').unwrap().1.to_owned();
    let url = format!("https://localhost:{port}/healthz");
    assert_eq!(run_on_host("curl", &["-sf", "--cacert", &path("cert.pem"), &url]), "ok\n");

    let renewed = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    std::fs::write(path("cert.pem"), renewed.cert.pem()).unwrap();
    std::fs::write(path("key.pem"), renewed.signing_key.serialize_pem()).unwrap();
    eventually("the renewed certificate is served", || {
        let curl = Command::new("curl").args(["-sf", "--cacert", &path("cert.pem"), &url]).output();
        curl.unwrap().status.success()
    });

    let server = ["server", "--listen", "0.0.0.0:0", "--config", &path("bad.toml")];
    let refused = novacron().args(server).args(["--data-dir", &path("other")]).output().unwrap();
    assert!(!refused.status.success());
    let message = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(message.contains("absent.pem"), "{message}");
}

#[test]
fn a_worker_serves_remote_clients_with_its_own_ca() {
    let dir = tempfile::tempdir().unwrap();
    let mut voter = server(dir.path(), "a", &[]);
    voter.up();
    let join_token = token(&voter, &["--role", "worker"]);
    let mut worker = server(dir.path(), "w", &["--join", &join_token]).listen("0.0.0.0:0");
    worker.up();
    let port = logged_after(&worker, "url=https://").rsplit_once(':').unwrap().1.to_owned();
    let url = format!("https://127.0.0.1:{port}");
    let bearer = format!("authorization: Bearer {}", voter.run(&["token", "create", "ana"]).trim());
    let get = |ca_file: &Path, path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "-H", &bearer, &format!("{url}{path}"), "--cacert"]).arg(ca_file);
        curl.output().unwrap()
    };
    let own = dir.path().join("ca.pem");
    std::fs::write(&own, run_on_host("curl", &["-sk", &format!("{url}/ca.pem")])).unwrap();
    for (path, text) in [("/v1/projects", "\"default\""), ("/", "<html")] {
        let response = get(&own, path);
        assert!(String::from_utf8_lossy(&response.stdout).contains(text), "{response:?}");
    }
    let untrusted = Some(60);
    assert_eq!(get(&voter.data().join("tls/ca.pem"), "/").status.code(), untrusted);
}

/// Waits for `mark` in the daemon's log and returns the word that follows it.
pub fn logged_after(daemon: &Daemon, mark: &str) -> String {
    eventually(mark, || daemon.log().contains(mark));
    let log = daemon.log();
    let (_, rest) = log.split_once(mark).unwrap();
    rest.split_whitespace().next().unwrap().to_owned()
}
