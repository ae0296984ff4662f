//! Remote clusters: trust on first use, tokens, TLS.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::program::{CommandOutput, feed, program};
use crate::server::{Reply, Shared, ok, page, problem};

struct Remote {
    shared: Shared,
    url: String,
    fingerprint: String,
}

/// A server with a certificate authority of its own, which knows one token.
async fn remote() -> Remote {
    let mut params = CertificateParams::new(vec![]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let own = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    let certificate = own.signed_by(&key, &issuer).unwrap();
    let chain: Vec<CertificateDer<'static>> = vec![certificate.der().clone()];
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .unwrap();
    let fingerprint = novacron_cli::fingerprint(issuer.der());
    let pem = issuer.pem();
    let shared = Shared::new(move |seen| {
        let token = seen.headers.get("authorization").map(|value| value.to_str().unwrap());
        match (seen.path.as_str(), token) {
            ("/ca.pem", None) => Reply::Bytes(pem.clone().into_bytes()),
            ("/ca.pem", Some(_)) => panic!("the token was sent before the server was trusted"),
            (_, Some("Bearer s3cret")) if seen.path == "/v1/system" => ok(json!({"node": "n1"})),
            (_, Some("Bearer s3cret")) => page(&json!([{"meta": {"name": seen.path}}])),
            _ => problem(401, "unauthenticated", "sign in or send a valid token"),
        }
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let serving = shared.clone();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let serving = serving.clone();
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                if let Ok(stream) = acceptor.accept(stream).await {
                    serving.serve(stream).await;
                }
            });
        }
    });
    Remote { shared, url, fingerprint }
}

async fn run(home: &Path, line: &str) -> CommandOutput {
    let mut command = program(home);
    command.args(line.split_whitespace()).stdin(Stdio::null());
    command.output().await.unwrap().into()
}

async fn add(home: &Path, line: &str, token: &str) -> CommandOutput {
    let mut command = program(home);
    command.args(["context", "add"]).args(line.split_whitespace()).arg("--token-stdin");
    feed(command, token.as_bytes()).await
}

fn home() -> TempDir {
    tempfile::tempdir().unwrap()
}

#[tokio::test]
async fn a_context_is_added_by_its_fingerprint_and_used_with_its_token() {
    let home = home();
    let remote = remote().await;
    let plain = remote.fingerprint.replace(':', "").to_lowercase();
    let line = format!("prod {} --fingerprint {plain} --project team", remote.url);
    let result = add(home.path(), &line, "s3cret\n").await;
    assert_eq!((result.code, result.out.as_str()), (0, "context \"prod\" added\n"), "{result:?}");
    let file = home.path().join(".config/novacron/contexts.toml");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    let result = run(home.path(), "--context prod list -o json").await;
    assert!(result.out.contains("/v1/projects/team/vms"), "{result:?}");
    assert_eq!(run(home.path(), "context use prod").await.code, 0);
    let result = run(home.path(), "list -o json --project other").await;
    assert!(result.out.contains("/v1/projects/other/vms"), "{result:?}");

    let result = run(home.path(), "context list -o json").await;
    let shown: Value = serde_json::from_str(&result.out).unwrap();
    assert_eq!(shown[1]["name"], "prod");
    assert_eq!(shown[1]["current"], true);
    assert!(!result.out.contains("s3cret"));
    assert_eq!(run(home.path(), "context remove prod").await.code, 0);
    assert!(!std::fs::read_to_string(&file).unwrap().contains("s3cret"));
    assert_eq!(run(home.path(), "--context prod list").await.code, 2);
}

#[tokio::test]
async fn a_wrong_fingerprint_is_refused_before_the_token_is_sent() {
    let home = home();
    let remote = remote().await;
    let line = format!("prod {} --fingerprint AA:BB", remote.url);
    let result = add(home.path(), &line, "s3cret\n").await;
    assert_eq!(result.code, 5, "{result:?}");
    assert!(result.err.contains(&remote.fingerprint), "{}", result.err);
    assert_eq!(remote.shared.lines(), ["GET /ca.pem"]);
    assert!(!home.path().join(".config").exists());
}

#[tokio::test]
async fn without_a_terminal_the_fingerprint_must_be_given() {
    let home = home();
    let remote = remote().await;
    let result = add(home.path(), &format!("prod {}", remote.url), "s3cret\n").await;
    assert_eq!(result.code, 2, "{result:?}");
    assert!(result.err.contains(&remote.fingerprint) && result.err.contains("--fingerprint"));
}

#[tokio::test]
async fn a_wrong_token_is_refused_and_a_missing_one_remarked_on() {
    let home = home();
    let remote = remote().await;
    let line = format!("prod {} --fingerprint {}", remote.url, remote.fingerprint);
    assert_eq!(add(home.path(), &line, "guess\n").await.code, 5);
    let result = run(home.path(), &format!("context add {line}")).await;
    assert!(result.code == 0 && result.out.contains("without a token"), "{result:?}");
    assert_eq!(run(home.path(), "--context prod list").await.code, 5);
}

#[tokio::test]
async fn another_authority_is_not_trusted() {
    let home = home();
    let first = remote().await;
    let second = remote().await;
    let line = format!("prod {} --fingerprint {}", first.url, first.fingerprint);
    assert_eq!(add(home.path(), &line, "s3cret\n").await.code, 0);
    let file = home.path().join(".config/novacron/contexts.toml");
    let text = std::fs::read_to_string(&file).unwrap().replace(&first.url, &second.url);
    std::fs::write(&file, text).unwrap();
    let result = run(home.path(), "--context prod list").await;
    assert_eq!(result.code, 6, "{result:?}");
    assert!(result.err.contains("cannot be trusted"), "{}", result.err);
    assert!(second.shared.lines().is_empty());
}

#[tokio::test]
async fn a_token_never_leaves_in_the_clear() {
    let home = home();
    let result = add(home.path(), "prod http://192.0.2.1:7600", "s3cret\n").await;
    assert_eq!(result.code, 2, "{result:?}");
    assert!(result.err.contains("in the clear"), "{}", result.err);
}

/// Accepts ana's password and issues a session whose first access token has expired.
async fn cluster() -> (Shared, String) {
    let tokens = |number: u64, expires: &str| {
        let tokens = json!({
            "access": format!("a{number}"), "refresh": format!("r{number}"), "expires": expires,
        });
        ok(json!({"user": "ana", "tokens": tokens}))
    };
    let shared = Shared::new(move |seen| {
        let bearer = seen.headers.get("authorization").map(|value| value.to_str().unwrap());
        match (seen.line().as_str(), bearer) {
            ("POST /v1/session", None) if seen.json()["password"] == "s3cret" => {
                tokens(1, "1970-01-01T00:00:00Z")
            }
            ("POST /v1/session/refresh", None) if seen.json()["refresh"] == "r1" => {
                tokens(2, "2999-01-01T00:00:00Z")
            }
            ("GET /v1/session" | "DELETE /v1/session", Some("Bearer a2")) => {
                ok(json!({"user": "ana"}))
            }
            _ => problem(401, "unauthenticated", "sign in or send a valid token"),
        }
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let serving = shared.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serving.clone().serve(stream));
        }
    });
    (shared, url)
}

#[tokio::test]
async fn a_session_is_kept_renewed_and_ended() {
    let home = home();
    let (shared, url) = cluster().await;
    let login = async |password: &str| {
        let mut command = program(home.path());
        command.args(["login", &url, "--user", "ana"]);
        feed(command, password.as_bytes()).await
    };
    assert_eq!(login("guess\n").await.code, 5);
    let result = login("s3cret\n").await;
    assert_eq!(result.out, "signed in as ana; context \"127.0.0.1\" is in use\n", "{result:?}");
    for _ in 0..2 {
        let result = run(home.path(), "whoami").await;
        assert!(result.code == 0 && result.out.contains("ana"), "{result:?}");
    }
    let renewals = |lines: &[String]| lines.iter().filter(|line| line.ends_with("refresh")).count();
    assert_eq!(renewals(&shared.lines()), 1);
    assert_eq!(run(home.path(), "logout").await.code, 0);
    assert!(shared.lines().contains(&"DELETE /v1/session".to_owned()));
    let file = home.path().join(".config/novacron/contexts.toml");
    assert!(!std::fs::read_to_string(&file).unwrap().contains("r2"));
    assert_eq!(run(home.path(), "logout").await.code, 1);
}
