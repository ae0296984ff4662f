//! Support bundles.

use std::fs;

use base64::Engine;

use super::fixture::{Hosts, NODES};
use crate::network::fixture::words;
use crate::support::daemon::{eventually, run_on_host};

/// Every planted value has `PLANTED` in it.
const SETTINGS: &str = r#"
[log]
level = "debug,openraft=warn,h2=warn,rustls=warn"
[metrics]
remote_write_url = "http://user:PLANTED-1@127.0.0.1:1/PLANTED-2?key=PLANTED-3"
remote_headers = { authorization = "Bearer PLANTED-4" }
[tracing]
endpoint = "http://user:PLANTED-5@127.0.0.1:1"
headers = { x-key = "PLANTED-6" }
[history]
url = "postgres://novacron:PLANTED-7@127.0.0.1:1/history?password=x@PLANTED-8"
"#;

#[test]
fn a_bundle_covers_every_node_and_holds_no_planted_secret() {
    let mut hosts = Hosts::start(SETTINGS);
    let api = hosts.api("a");
    let dir = hosts.cluster.dir.path().to_owned();
    let objects = "
        {kind: vm, meta: {name: web, annotations: {note: PLANTED-9}, labels: {team: PLANTED-10}},
         spec: {memory: 32MiB, cloud_init: {password: PLANTED-11,
                user_data: \"#cloud-config\\nruncmd: [PLANTED-12]\"}}}\n---
        {kind: bmc, meta: {name: b},
         spec: {url: 'redfish://127.0.0.1:1', user: admin, password: PLANTED-13}}";
    fs::write(dir.join("objects.yaml"), objects).unwrap();
    api.run(&["apply", "-f", dir.join("objects.yaml").to_str().unwrap()]);
    api.run(&words("node set b --label rack=PLANTED-14"));
    let download = "image import http://user:PLANTED-15@127.0.0.1:1/a.raw?sig=PLANTED-16 --name a";
    assert!(!api.cli(&words(download)).status.success());
    let token = api.run(&words("token create script --role admin"));
    let join = api.run(&words("cluster token create"));
    let key_file = fs::read(api.data().join("data.key")).unwrap();
    let data_key = base64::engine::general_purpose::STANDARD.encode(&key_file[..30]);
    let log = hosts.lab().log("a");
    eventually("a failure in the log", || {
        fs::read_to_string(&log).unwrap().contains("127.0.0.1:1")
    });
    hosts.lab().kill("c").unwrap();

    let archive = dir.join("bundle.tar.gz");
    let archive = archive.to_str().unwrap();
    hosts.api("b").run(&["support-bundle", archive]);
    let read =
        |name: &str| run_on_host("tar", &["-xOf", archive, &format!("novacron-support/{name}")]);
    for node in &NODES[..2] {
        assert!(read(&format!("nodes/{node}/version.txt")).contains(env!("CARGO_PKG_VERSION")));
        assert!(read(&format!("nodes/{node}/settings.toml")).contains("update_timeout = 15"));
        assert!(read(&format!("nodes/{node}/doctor.txt")).contains("QEMU"));
        assert!(read(&format!("nodes/{node}/daemon.log")).contains("the agent has started"));
    }
    assert!(read("nodes/c/error.txt").contains("cannot be reached"));
    for name in ["cluster.json", "counts.json", "nodes.json", "pools.json", "uplinks.json"] {
        serde_json::from_str::<serde_json::Value>(&read(name)).unwrap();
    }
    let everything = run_on_host("tar", &["-xOf", archive]);
    let keys = [&token, &join, &data_key]
        .map(|text| text.split_whitespace().max_by_key(|word| word.len()));
    for secret in keys.map(Option::unwrap).into_iter().chain(["PLANTED", "PRIVATE KEY", "journal"])
    {
        let leak = everything.lines().find(|line| line.contains(secret));
        assert_eq!(leak, None);
    }
    let settings = hosts.file("a", "toml");
    let shown = api.run(&["config", "show", "--config", settings.to_str().unwrap()]);
    assert!(!shown.contains("PLANTED-5") && !shown.contains("PLANTED-6"), "{shown}");
}

#[test]
fn a_node_that_starts_without_a_quorum_gives_a_bundle() {
    let mut hosts = Hosts::start("");
    for node in NODES {
        hosts.lab().kill(node).unwrap();
    }
    hosts.lab().start("a").unwrap();

    let archive = hosts.file("a", "tar.gz");
    let archive = archive.to_str().unwrap();
    let api = hosts.api("a");
    eventually("the refusal", || {
        String::from_utf8_lossy(&api.cli(&["list"]).stderr).contains("quorum")
    });
    api.run(&["support-bundle", archive]);
    assert!(run_on_host("tar", &["-tf", archive]).contains("nodes/a/daemon.log"));
}
