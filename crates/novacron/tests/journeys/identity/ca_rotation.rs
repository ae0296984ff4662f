//! The cluster CA is replaced while the cluster works, and a removed voter is then locked out.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::Request;
use novacron_model::{Keyring, Secret};
use novacron_pki::{ANY_MEMBER, Authority, Identity, MemberKey, Purpose, member_name};
use novacron_raft::Peer;
use novacron_raft::transport::{PeerConnections, full};
use serde_json::json;
use tokio::runtime::Runtime;

use crate::cluster::membership::{server, three_voters, token};
use crate::identity::tenants::{accept, call, split_args};
use crate::support::daemon::{Daemon, free_port, novacron, pid_of, run_on_host};

const ROTATE: [&str; 2] = ["cluster", "rotate-ca"];

fn join(dir: &Path, through: &Daemon, name: &str, flags: &[&str]) -> Daemon {
    let mut node = server(dir, name, &["--join", &token(through, flags)]);
    node.up();
    node
}

fn peer(daemon: &Daemon, name: &str) -> Peer {
    let members = daemon.json(&["cluster", "status"]);
    let members = members["members"].as_array().unwrap();
    let member = members.iter().find(|member| member["name"] == name).unwrap();
    let address = member["address"].as_str().unwrap().to_owned();
    Peer { number: member["number"].as_u64().unwrap(), address }
}

/// A client with the CA key from a node's disk, which issues itself another member's certificate.
struct Impostor {
    identity: Identity,
    runtime: Runtime,
}

impl Impostor {
    fn new(data: &Path, number: u64) -> Self {
        let ca = Authority::load(&data.join("tls")).unwrap().unwrap();
        let key = MemberKey::load_or_create(&data.join("forged.key")).unwrap();
        let names = vec![member_name(number), ANY_MEMBER.to_owned()];
        let signed = ca.issue(&key.public(), names, Purpose::Member);
        let identity = Identity::new(ca.certificate().clone(), &key, signed.unwrap()).unwrap();
        Self { identity, runtime: Runtime::new().unwrap() }
    }

    fn client(&self) -> PeerConnections {
        PeerConnections::new(self.identity.client().unwrap())
    }

    /// Whether the member answers a request that only replicas may make.
    fn is_served(&self, client: &PeerConnections, to: &Peer) -> bool {
        let uri = format!("https://{}/member/ca", member_name(to.number));
        let request = Request::post(uri).body(full(r#""report""#)).unwrap();
        let response = self.runtime.block_on(client.request(to, request));
        response.is_ok_and(|response| response.status().is_success())
    }
}

/// The encrypted secrets in a node's store.
pub fn sealed_secrets(data: &Path) -> Vec<Secret> {
    let files = fs::read_dir(data.join("store")).unwrap();
    let bytes: Vec<u8> = files.flat_map(|file| fs::read(file.unwrap().path()).unwrap()).collect();
    let text = String::from_utf8_lossy(&bytes);
    let values = text.split(r#""sealed":""#).skip(1).filter_map(|rest| rest.split('"').next());
    values.map(|sealed| Secret::Sealed { sealed: sealed.to_owned() }).collect()
}

/// Writes through each node until `work` returns, and asserts that no request fails.
fn under_load(nodes: &[&Daemon], api_token: &str, work: impl FnOnce()) {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for (index, node) in nodes.iter().enumerate() {
            let is_done = &is_done;
            scope.spawn(move || {
                for number in (0..2000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    let draft = json!({"meta": {"name": format!("p{index}-{number}")}, "spec": {}});
                    let response = call(node, api_token, "POST /v1/projects", &draft);
                    assert!(response.contains(r#""uid""#), "{response}");
                }
            });
        }
        work();
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn after_a_rotation_a_removed_voter_can_neither_authenticate_nor_read_new_secrets() {
    let (dir, [mut a, mut b, mut c]) = three_voters();
    let mut worker = join(dir.path(), &a, "w", &["--role", "worker"]);
    a.run(&split_args("vm create web --memory 64MiB --node w --password old-secret"));
    a.run(&["start", "web"]);
    let guest = pid_of(&a.vm("web"));
    let invitation = a.run(&split_args("user create ana"));
    let [_, session, _] = accept(&a, &invitation, "correct horse battery staple");
    let api_token = a.run(&split_args("token create ci"));
    let unused_join_token = token(&a, &[]);
    a.run(&split_args("cluster remove c --yes"));
    c.wait_for_exit();

    let impostor = Impostor::new(c.data(), peer(&a, "b").number);
    let targets = [peer(&a, "a"), peer(&a, "w")];
    let open = impostor.client();
    assert!(targets.iter().all(|target| impostor.is_served(&open, target)));
    let old = a.json(&["cluster", "ca"]);
    under_load(&[&a, &b, &worker], api_token.trim(), || {
        b.run(&ROTATE);
    });
    let new = a.json(&["cluster", "ca"]);
    assert!(new["fingerprint"] != old["fingerprint"] && new["rotating"] == false, "{new}");

    // The impostor accepts the new CA, so that only the members refuse.
    let authorities = [c.data(), a.data()].map(|data| Authority::load(&data.join("tls")));
    let authorities = authorities.map(|ca| ca.unwrap().unwrap().certificate().clone());
    impostor.identity.trust().set_authorities(&authorities).unwrap();
    for target in &targets {
        // The open connection, a resumed TLS session, and a full handshake.
        assert!(!impostor.is_served(&open, target) && !impostor.is_served(&open, target));
        assert!(!impostor.is_served(&impostor.client(), target));
    }
    assert!(call(&a, &session, "GET /v1/session", &json!({})).contains("unauthenticated"));
    assert_eq!(a.json(&split_args("cluster token list")), json!([]));
    let mut late = server(dir.path(), "late", &["--join", &unused_join_token]);
    late.spawn();
    assert!(late.wait_for_exit().contains("does not match the join token"));

    a.run(&split_args("vm create db --memory 64MiB --password new-secret"));
    let readable = |data: &Path| -> Vec<String> {
        let keys = Keyring::from_bytes(&fs::read(data.join("data.key")).unwrap()).unwrap();
        sealed_secrets(a.data()).iter().filter_map(|secret| keys.open(secret).ok()).collect()
    };
    assert!(readable(a.data()).contains(&"new-secret".to_owned()));
    assert!(!readable(c.data()).contains(&"new-secret".to_owned()));

    for node in [&mut a, &mut b, &mut worker] {
        node.kill();
        node.up();
    }
    assert!(targets.iter().all(|target| !impostor.is_served(&impostor.client(), target)));
    assert_eq!(pid_of(&a.vm("web")), guest);
    a.wait_for_leader();
    a.run(&split_args("stop web --force --timeout 1s"));
    assert!(!worker.data().join("tls/ca.key").exists());
    a.run(&split_args("cluster promote w"));
    a.until(&["cluster", "status"], "three voters", |status| status["voters"] == 3);
    assert_eq!(join(dir.path(), &b, "d", &[]).json(&["cluster", "ca"]), new);
}

#[test]
fn a_rotation_needs_every_member_and_an_interrupted_one_is_finished_by_the_next() {
    let (dir, [mut a, mut b, mut c]) = three_voters();
    let old = a.json(&["cluster", "ca"]);
    c.kill();
    assert!(a.fails_with(4, &ROTATE).contains(r#"node "c" did not accept"#));
    assert_eq!(a.json(&["cluster", "ca"]), old);
    c.up();

    // The third voter cannot store the new CA, after the others have switched to it.
    let key_file = c.data().join("tls/ca.key");
    let aside = dir.path().join("ca.key");
    fs::rename(&key_file, &aside).unwrap();
    fs::create_dir(&key_file).unwrap();
    assert!(a.fails_with(4, &ROTATE).contains("may still trust the old CA"));
    fs::remove_dir(&key_file).unwrap();
    fs::rename(&aside, &key_file).unwrap();
    for node in [&mut a, &mut b, &mut c] {
        node.kill();
        node.up();
    }
    c.wait_for_leader();
    c.run(&split_args("project create team"));
    let [switched, behind] = [&a, &c].map(|node| node.json(&["cluster", "ca"]));
    assert!(switched["fingerprint"] != old["fingerprint"] && switched["rotating"] == true);
    assert_eq!(behind["fingerprint"], old["fingerprint"]);
    assert!(a.fails_with(4, &split_args("cluster token create --loopback")).contains("rotated"));

    // Of two concurrent rotations, at most one is overtaken.
    let rotations = [&b, &c].map(|node| node.command().args(ROTATE).spawn().unwrap());
    let succeeded = rotations.map(|mut rotation| rotation.wait().unwrap().success());
    assert!(succeeded.contains(&true));
    let fingerprint = a.json(&["cluster", "ca"])["fingerprint"].clone();
    for node in [&mut b, &mut c] {
        node.kill();
        node.up();
        let status = node.json(&["cluster", "ca"]);
        assert!(status["fingerprint"] == fingerprint && status["rotating"] == false, "{status}");
    }

    let backup = dir.path().join("backup");
    a.run(&["state", "backup", backup.to_str().unwrap()]);
    let mut restored = server(&dir.path().join("restored"), "a", &[]);
    restored.run(&["state", "restore", backup.to_str().unwrap()]);
    restored.up();
    assert_eq!(restored.json(&["cluster", "ca"])["fingerprint"], fingerprint);
    restored.graphql("mutation { rotateClusterCa { fingerprint } }");
}

#[test]
fn the_ca_is_rotated_after_the_founder_has_been_replaced() {
    let (dir, [mut a, b, _c]) = three_voters();
    b.run(&split_args("cluster remove a --yes"));
    a.wait_for_exit();
    let replacement = join(&dir.path().join("reinstalled"), &b, "a", &[]);
    b.until(&["cluster", "status"], "three voters", |status| status["voters"] == 3);
    let old = b.json(&["cluster", "ca"]);
    replacement.run(&ROTATE);
    assert_ne!(b.json(&["cluster", "ca"])["fingerprint"], old["fingerprint"]);
    join(dir.path(), &replacement, "w", &["--role", "worker"]);
}

#[test]
fn clients_that_trust_an_earlier_ca_or_the_new_one_reach_the_api() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let url = format!("https://127.0.0.1:{port}");
    let mut daemon =
        Daemon::stopped(&dir.path().join("data"), &[]).listen(&format!("0.0.0.0:{port}"));
    daemon.up();
    let api_token = daemon.run(&split_args("token create laptop"));
    let client = |args: &[&str]| {
        let mut command = novacron();
        command.env("XDG_CONFIG_HOME", dir.path()).env("NOVACRON_TOKEN", api_token.trim());
        let output = command.args(args).output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
    };
    for name in ["first", "second", "third"] {
        if name != "first" {
            client(&[&["--context", "first"], &ROTATE[..]].concat());
        }
        let status = daemon.json(&["cluster", "ca"]);
        client(&[
            "context",
            "add",
            name,
            &url,
            "--fingerprint",
            status["fingerprint"].as_str().unwrap(),
        ]);
        fs::write(dir.path().join(name), run_on_host("curl", &["-sk", &format!("{url}/ca.pem")]))
            .unwrap();
    }
    for name in ["first", "second", "third"] {
        client(&["--context", name, "project", "list"]);
        let mut curl = Command::new("curl");
        curl.args(["-sSf", &format!("{url}/healthz"), "--cacert"]).arg(dir.path().join(name));
        assert!(curl.status().unwrap().success(), "{name}");
        // Go verifies chains by rules of its own. The request has no token, but passes TLS.
        let mut promtool = Command::new("promtool");
        promtool.args(["query", "instant", &url, "1"]);
        let output = promtool.env("SSL_CERT_FILE", dir.path().join(name)).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("error: 401"), "{output:?}");
    }
}
