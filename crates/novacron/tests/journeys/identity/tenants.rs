//! Sets up a tenant with the commands of `docs/security/tenants.md`, and works as its user.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::daemon::{Daemon, novacron, run_on_host};

pub fn split_args(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command with `input` on its stdin and asserts that it succeeds.
pub fn run_with_stdin(command: &mut Command, input: &str) {
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    writeln!(child.stdin.as_ref().unwrap(), "{input}").unwrap();
    assert!(child.wait().unwrap().success());
}

/// Sends `request`, given as `METHOD PATH`, and returns the body regardless of the status.
pub fn call(daemon: &Daemon, token: &str, request: &str, body: &Value) -> String {
    let (method, path) = request.split_once(' ').unwrap();
    let (url, body) = (daemon.base_url() + path, body.to_string());
    let bearer = format!("Authorization: Bearer {token}");
    run_on_host(
        "curl",
        &[
            "-sS",
            "-X",
            method,
            "-H",
            &bearer,
            "-H",
            "Content-Type: application/json",
            "-d",
            &body,
            &url,
        ],
    )
}

/// Accepts the invitation that `user create` printed. Returns the invitation code and the session's
/// access and refresh tokens.
pub fn accept(daemon: &Daemon, printed: &str, password: &str) -> [String; 3] {
    let code = printed.split(['=', '&']).nth(1).unwrap();
    let chosen = json!({"code": code, "password": password, "tokens": true});
    let session: Value =
        serde_json::from_str(&call(daemon, "", "POST /v1/session", &chosen)).unwrap();
    let token = |which: &str| session["tokens"][which].as_str().unwrap().to_owned();
    [code.to_owned(), token("access"), token("refresh")]
}

#[test]
fn a_tenant_signs_in_and_has_its_own_quota_and_usage() {
    let (daemon, home) = (Daemon::start(), tempfile::tempdir().unwrap());
    let root = |line| daemon.run(&split_args(line));
    // The daemon shares this machine's network, where it must not leave a table.
    root("cluster set --restrict-egress false");
    root("organization create rival");
    root("project create rival:plans");
    root("--project rival:plans volume create data --size 1GiB");
    root("organization create acme");
    root("project create acme:shop");
    root("quota set --project acme:shop --hard vms=1");
    let password = "correct horse battery staple";
    accept(&daemon, &root("user create ana --organization acme"), password);
    root("role grant admin --user ana --organization acme");

    let command = |line: &str| {
        let mut command = novacron();
        command.env("XDG_CONFIG_HOME", home.path()).args(split_args(line));
        command
    };
    let ana = |line: &str, exit: i32| {
        let done = command(line).output().unwrap();
        let message = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        assert_eq!(done.status.code(), Some(exit), "{line}: {message}");
        message
    };
    run_with_stdin(
        &mut command(&format!("--project acme:shop login {} --user ana", daemon.base_url())),
        password,
    );
    ana("vm create web --cpus 1 --memory 64MiB", 0);
    ana("start web", 0);
    assert!(ana("vm create more --memory 64MiB", 4).contains("no more than 1 VM"));
    assert!(ana("quota show", 0).contains("vms"));
    daemon.until(&split_args("usage --all --since 1d"), "hours", |it| {
        it["total"]["vcpu_hours"].as_f64() > Some(0.0)
    });
    assert!(root("usage --all --since 1d").contains("rival:plans"));
    assert!(ana("usage --since 1d --csv -", 0).contains(",acme,acme:shop,0."));
    for line in ["project list", "organization list", "events", "audit list", "usage"] {
        assert!(!ana(line, 0).contains("rival"), "{line}");
    }
    ana("usage --all", 5);
    ana("--project rival:plans usage", 3);
}
