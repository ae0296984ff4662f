//! A real directory server, and sign-ins against it.

use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::identity::tenants::{call, run_with_stdin};
use crate::support::daemon::{Daemon, checkout, eventually, free_port};

pub const BASE: &str = "dc=corp,dc=example";
const ADMIN_PASSWORD: &str = "Admin-secret1";

/// Runs `setup/directory-server`, which describes the entries.
pub struct DirectoryServer {
    dir: TempDir,
    kind: &'static str,
    args: Vec<String>,
    process: Option<Child>,
    admin: &'static str,
    /// The URL for StartTLS.
    pub ldap: String,
    pub ldaps: String,
}

impl DirectoryServer {
    pub fn slapd() -> Self {
        let ports = [free_port(), free_port()];
        let addresses = ports.map(|port| format!("127.0.0.1:{port}"));
        let args = ports.map(|port| port.to_string()).to_vec();
        Self::start("slapd", args, "cn=admin,dc=corp,dc=example", &addresses)
    }

    /// Samba's ports are fixed, so each server gets a loopback address of its own.
    pub fn samba() -> Self {
        let [high, low] = free_port().to_be_bytes();
        let address = format!("127.47.{high}.{low}");
        let addresses = [389, 636].map(|port| format!("{address}:{port}"));
        Self::start("samba", vec![address], "Administrator@corp.example", &addresses)
    }

    fn start(
        kind: &'static str,
        args: Vec<String>,
        admin: &'static str,
        [ldap, ldaps]: &[String; 2],
    ) -> Self {
        let mut server = Self {
            dir: tempfile::tempdir().unwrap(),
            kind,
            args,
            process: None,
            admin,
            ldap: format!("ldap://{ldap}"),
            ldaps: format!("ldaps://{ldaps}"),
        };
        server.up();
        server
    }

    pub fn up(&mut self) {
        let mut command = Command::new(checkout().join("setup/directory-server"));
        command.arg(self.kind).arg(self.dir.path()).args(&self.args);
        self.process = Some(command.stdin(Stdio::null()).spawn().unwrap());
        let address = self.ldaps.trim_start_matches("ldaps://");
        eventually("the directory listens", || TcpStream::connect(address).is_ok());
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Applies LDIF; an entry without a `changetype` is added.
    pub fn change(&self, ldif: &str) {
        let mut command = Command::new("ldapmodify");
        command.args(["-a", "-x", "-H", &self.ldaps, "-D", self.admin, "-w", ADMIN_PASSWORD]);
        command.env("LDAPTLS_CACERT", self.path("ca.pem"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(ldif.as_bytes()).unwrap();
        assert!(child.wait().unwrap().success(), "{ldif}");
    }

    /// `operation` is `add`, `delete` or `replace`.
    pub fn modify(&self, dn: &str, operation: &str, attribute: &str, value: &str) {
        let change = format!("{operation}: {attribute}\n{attribute}: {value}");
        self.change(&format!("dn: {dn}\nchangetype: modify\n{change}\n"));
    }

    /// Creates a provider whose users are checked every second.
    pub fn connect(&self, daemon: &Daemon, name: &str, urls: &str, flags: &[&str]) {
        let (user, password) = match self.kind {
            "slapd" => ("cn=reader,dc=corp,dc=example", "reader-secret"),
            _ => ("reader@corp.example", "Reader-secret1"),
        };
        let mut command = daemon.command();
        command.args(["provider", "create", name, "--kind", "ldap", "--url", urls, "--base", BASE]);
        command.args(["--bind-user", user, "--password-stdin", "--sync-interval", "1s"]);
        run_with_stdin(command.arg("--ca").arg(self.path("ca.pem")).args(flags), password);
    }
}

impl Drop for DirectoryServer {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Makes the group's users members of the default project.
pub fn map_group(daemon: &Daemon, provider: &str, group: &str) {
    let scope = ["--project", "default"];
    daemon.run(
        &[&["role", "grant", "member", "--provider", provider, "--group", group], &scope[..]]
            .concat(),
    );
}

pub fn request(daemon: &Daemon, token: &str, line: &str, body: &Value) -> Value {
    serde_json::from_str(&call(daemon, token, line, body)).unwrap()
}

/// The session or the problem.
pub fn sign_in(daemon: &Daemon, user: &str, password: &str) -> Value {
    let body = json!({"user": user, "password": password, "tokens": true});
    request(daemon, "", "POST /v1/session", &body)
}

pub fn access_token(session: &Value) -> &str {
    session["tokens"]["access"].as_str().unwrap_or_else(|| panic!("{session}"))
}

pub fn lists_vms(daemon: &Daemon, token: &str) -> bool {
    request(daemon, token, "GET /v1/projects/default/vms", &json!({}))["items"].is_array()
}

pub fn wait_until_blocked(daemon: &Daemon, user: &str, reason: Option<&str>) {
    daemon.until(&["user", "show", user], "the directory's state", |user| {
        user["status"]["identity"]["blocked_reason"].as_str() == reason
    });
}
