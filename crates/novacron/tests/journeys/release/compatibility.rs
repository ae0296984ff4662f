//! Programs written against release a6c3975 keep working, and the data that it stored opens.
//!
//! The fixtures were written by that release; see `tests/data/record-release`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::release::interface;
use crate::support::daemon::{Daemon, novacron, run_on_host, state_of};

/// The start of the fixture's disks.
const DISK_CONTENT: &[u8] = b"written by the release";

pub fn fixture(name: &str) -> PathBuf {
    std::path::absolute(Path::new("tests/data/a6c3975").join(name)).unwrap()
}

#[test]
fn the_released_interface_still_works() {
    let binary = PathBuf::from(novacron().get_program());
    let current = interface::of(&binary);
    let released = fs::read_to_string(fixture("interface.txt")).unwrap();
    let works = |item: &&str| current.contains(*item) || interface::is_accepted(&binary, item);
    let missing: Vec<&str> = released.lines().filter(|item| !works(item)).collect();
    assert!(missing.is_empty(), "keep these working, with an alias if need be: {missing:#?}");
    for invented in ["cli vm teleport", "cli vm list --teleport", "cli vm list --to VALUE"] {
        assert!(!works(&invented), "{invented}");
    }
}

#[test]
fn every_released_setting_is_read() {
    let mut show = novacron();
    show.args(["-o", "json", "config", "show", "--config"]).arg(fixture("settings.toml"));
    let output = show.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let shown: Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut written: Value =
        toml::from_str(&fs::read_to_string(fixture("settings.toml")).unwrap()).unwrap();
    // It is shown without its password.
    assert!(shown["history"]["url"].is_string());
    written["history"].as_object_mut().unwrap().remove("url");
    assert_contains(&shown, &written, "settings");
}

#[test]
fn a_released_data_directory_opens_with_its_disks_secrets_and_history() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = released_daemon(dir.path());
    assert_objects_are_kept(&daemon);
    daemon.run(&["audit", "verify"]);
    assert!(daemon.run(&["audit", "list"]).contains("snapshot.create"));
    // The start decrypts the VM's password.
    daemon.run(&["start", "web"]);
    daemon.run(&["stop", "web", "--force", "--timeout", "1s"]);
    daemon.run(&["snapshot", "restore", "web", "before", "--yes"]);
    assert_root_disk_is_kept(&daemon, "web");
}

#[test]
fn a_stored_vm_with_oversized_yaml_fails_alone() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = released_daemon(dir.path());
    let output = daemon.cli(&["start", "aliases"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("spec.cloud_init.network_config has more than"), "{message}");
    daemon.run(&["start", "web"]);
    assert_eq!(state_of(&daemon.vm("web")), "running");
    daemon.run(&["set", "aliases", "--label", "broken=yes"]);
    daemon.run(&["delete", "aliases", "--yes", "--force"]);
}

#[test]
fn a_released_state_backup_is_restored() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &["--name", "recorded"]);
    daemon.run(&["state", "restore", fixture("state.backup").to_str().unwrap()]);
    daemon.up();
    assert_objects_are_kept(&daemon);
}

#[test]
fn a_released_vm_export_is_imported() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let export = dir.path().join("export.tar");
    let unpacked = Command::new("gzip").arg("-dc").arg(fixture("export.tar.gz")).output().unwrap();
    fs::write(&export, unpacked.stdout).unwrap();
    daemon.run(&["import", export.to_str().unwrap(), "copy"]);
    let spec = &daemon.vm("copy")["spec"];
    assert_eq!(spec["memory"], 32 << 20);
    assert_eq!(spec["disks"].as_array().unwrap().len(), 2);
    assert_root_disk_is_kept(&daemon, "copy");
}

fn released_daemon(dir: &Path) -> Daemon {
    let archive = fixture("data.tar.gz");
    run_on_host("tar", &["-xzf", archive.to_str().unwrap(), "-C", dir.to_str().unwrap()]);
    // The fixture's history must not expire as it gets older.
    let settings = dir.join("novacron.toml");
    fs::write(&settings, "name = \"recorded\"\n[history]\nkeep_days = 0\n").unwrap();
    let mut daemon = Daemon::stopped(&dir.join("data"), &["--config", settings.to_str().unwrap()]);
    daemon.up();
    daemon
}

/// Every object has its metadata and spec, and the API token is valid.
fn assert_objects_are_kept(daemon: &Daemon) {
    let objects: Value =
        serde_json::from_slice(&fs::read(fixture("objects.json")).unwrap()).unwrap();
    for (kind, recorded) in objects.as_object().unwrap() {
        assert_contains(&daemon.json(&[kind, "list"]), recorded, kind);
    }
    let token = fs::read_to_string(fixture("token")).unwrap();
    let header = format!("Authorization: Bearer {}", token.trim());
    let projects =
        run_on_host("curl", &["-sf", "-H", &header, &(daemon.base_url() + "/v1/projects")]);
    assert!(projects.contains("acme:shop"), "{projects}");
}

fn assert_root_disk_is_kept(daemon: &Daemon, vm: &str) {
    let vm = daemon.vm(vm);
    let volume = vm["spec"]["disks"][0]["volume"].as_str().unwrap();
    let output = daemon.cli(&["volume", "export", volume, "-", "--format", "raw"]);
    assert!(output.stdout.starts_with(DISK_CONTENT), "{}", String::from_utf8_lossy(&output.stderr));
}

/// `actual` equals `expected`, except that its objects may have more fields.
fn assert_contains(actual: &Value, expected: &Value, path: &str) {
    match expected {
        Value::Object(fields) => {
            for (name, field) in fields {
                assert_contains(&actual[name], field, &format!("{path}.{name}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(actual.as_array().map(Vec::len), Some(items.len()), "{path}: {actual}");
            for (index, item) in items.iter().enumerate() {
                assert_contains(&actual[index], item, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(actual, expected, "{path}"),
    }
}
