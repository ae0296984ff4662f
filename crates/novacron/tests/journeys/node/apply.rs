//! `apply` and the completion of object names, against a daemon with simulated hosts.

use std::fs;

use novacron_model::KindId;

use crate::support::daemon::Daemon;

/// Dependent objects come first, so the order of the file cannot be the reason for success.
const OBJECTS: &str = "
kind: vm
meta: {name: web, project: team, labels: {tier: web}}
spec:
  run: stopped
  memory: 1GiB
  groups: [spread]
  disks: [{name: root, size: 64MiB}]
  nics: [{ports: [{host: 18080, guest: 80}]}]
---
- {kind: group, meta: {name: spread, project: team}, spec: {policy: anti_affinity}}
- {kind: grant, spec: {role: viewer, user: {name: ana}, project: team}}
- {kind: user, meta: {name: ana}}
- {kind: project, meta: {name: team}}
";

fn simulated(dir: &tempfile::TempDir) -> Daemon {
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &["--sim", "1"]);
    daemon.up();
    daemon
}

#[test]
fn apply_creates_previews_changes_and_reads_its_own_output() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = simulated(&dir);
    let file = dir.path().join("objects.yaml");
    let apply = |text: &str, flags: &[&str]| {
        fs::write(&file, text).unwrap();
        daemon.run(&[&["apply", "-f", file.to_str().unwrap()][..], flags].concat())
    };
    assert_eq!(apply(OBJECTS, &["--dry-run"]).matches(" created (dry run").count(), 5);
    daemon.fails_with(3, &["project", "show", "team"]);
    assert_eq!(apply(OBJECTS, &[]).matches(" created\n").count(), 5);
    assert_eq!(apply(OBJECTS, &[]).matches(" unchanged\n").count(), 5);

    let web = || daemon.json(&["show", "web", "--project", "team"]);
    let larger = OBJECTS.replace("1GiB", "2GiB");
    let preview = apply(&larger, &["--dry-run"]);
    assert!(preview.contains("\n+  memory: 2147483648\n"), "{preview}");
    assert_eq!(web()["spec"]["memory"], 1 << 30);
    apply(&larger, &[]);
    assert_eq!(web()["spec"]["memory"], 2_u64 << 30);

    for kind in [KindId::Vm, KindId::Volume, KindId::Node, KindId::Pool, KindId::Grant] {
        let listed = daemon.run(&[kind.name(), "ls", "--project", "team", "-o", "yaml"]);
        let result = apply(&listed, &[]);
        assert!(result.lines().all(|line| line.ends_with(" unchanged")), "{result}");
    }
    let shown = daemon.run(&["show", "web", "--project", "team", "-o", "yaml"]);
    apply(&shown.replace("tier: web", "zone: east"), &[]);
    assert_eq!(web()["meta"]["labels"], serde_json::json!({"zone": "east"}));
}

#[test]
fn completion_offers_the_names_of_objects() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = simulated(&dir);
    daemon.run(&["create", "web", "--disk", "64MiB"]);
    for (line, expected) in
        [("start w", "web"), ("volume rm w", "web-root"), ("--project d", "default")]
    {
        let mut command = crate::support::daemon::novacron();
        command.env("NOVACRON_COMPLETE", "fish").args(["--", "novacron", "--data-dir"]);
        let output = command.arg(daemon.data()).args(line.split(' ')).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), expected, "{line}");
    }
}
