//! Programs written against a release keep working, and the data that it stored opens.
//!
//! The fixtures were written by those releases; see `tests/data/record-release`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use novacron_lab::Netns;
use serde_json::Value;

use crate::release::interface;
use crate::support::daemon::{Daemon, novacron, run_on_host, state_of};

pub const V0_1: Release = Release("a6c3975");
pub const V0_2: Release = Release("c8a99f56");
pub const V0_3: Release = Release("e0785e07");
pub const RELEASES: [Release; 3] = [V0_1, V0_2, V0_3];

/// The start of the fixtures' disks.
const DISK_CONTENT: &[u8] = b"written by the release";

/// A release, by its commit.
#[derive(Debug, Clone, Copy)]
pub struct Release(pub &'static str);

impl Release {
    pub fn fixture(self, name: &str) -> PathBuf {
        std::path::absolute(Path::new("tests/data").join(self.0).join(name)).unwrap()
    }

    fn json(self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(self.fixture(name)).unwrap()).unwrap()
    }

    /// Fails unless `current` has every line of a compressed fixture.
    pub fn assert_lines_are_kept(self, name: &str, current: &str) {
        let unpacked = Command::new("gzip").arg("-dc").arg(self.fixture(name)).output().unwrap();
        let released = String::from_utf8(unpacked.stdout).unwrap();
        assert!(!released.is_empty(), "{name} cannot be read");

        let current: BTreeSet<&str> = current.lines().collect();
        let missing: Vec<&str> = released.lines().filter(|line| !current.contains(line)).collect();
        assert!(missing.is_empty(), "keep these working, with an alias if need be: {missing:#?}");
    }

    fn unpack(self, archive: &str, dir: &Path) {
        let archive = self.fixture(archive);
        run_on_host("tar", &["-xzf", archive.to_str().unwrap(), "-C", dir.to_str().unwrap()]);
    }
}

/// A daemon under the name in the fixtures. Their managed network needs a namespace.
pub struct Node {
    pub daemon: Daemon,
    netns: Netns,
    dir: tempfile::TempDir,
}

impl Node {
    fn stopped() -> Self {
        let (dir, netns) = (tempfile::tempdir().unwrap(), Netns::create().unwrap());
        // The fixtures' history and metrics must not expire as they get older.
        let settings = dir.path().join("novacron.toml");
        let text = "name = \"recorded\"\nhistory.keep_days = 0\n\
                    metrics.raw_days = 3650\nmetrics.keep_days = 3650\n";
        fs::write(&settings, text).unwrap();
        let args = ["--config", settings.to_str().unwrap()];
        let daemon = Daemon::stopped(&dir.path().join("data"), &args).in_namespace(netns.name());
        Self { daemon, netns, dir }
    }

    pub fn with_data_of(release: Release) -> Self {
        let mut node = Self::stopped();
        release.unpack("data.tar.gz", node.dir.path());
        node.daemon.up();
        node
    }

    /// Every object has its metadata and spec, and the API token is valid.
    fn assert_objects_are_kept(&self, release: Release) {
        for (noun, recorded) in release.json("objects.json").as_object().unwrap() {
            let list: Vec<&str> = noun.split(' ').chain(["list"]).collect();
            let mut listed = self.daemon.json(&list);
            // Newer cluster versions add built-in rules.
            let is_recorded = |object: &Value| {
                recorded
                    .as_array()
                    .unwrap()
                    .iter()
                    .any(|old| old["meta"]["uid"] == object["meta"]["uid"])
            };
            if let Some(rules) = listed.as_array_mut().filter(|_| noun == "alert-rule") {
                rules.retain(|rule| is_recorded(rule) || rule["status"]["built_in"] != true);
            }
            assert_contains(&listed, recorded, &format!("{release:?} {noun}"));
        }
        let token = fs::read_to_string(release.fixture("token")).unwrap();
        let header = format!("Authorization: Bearer {}", token.trim());
        let request = format!("curl -sf -H '{header}' {}/v1/projects", self.daemon.base_url());
        let projects = self.netns.run(&request).unwrap();
        assert!(projects.contains("acme:shop"), "{projects}");
    }
}

#[test]
fn the_released_interfaces_still_work() {
    let binary = PathBuf::from(novacron().get_program());
    let current = interface::of(&binary);
    let works = |item: &&str| {
        current.contains(*item)
            || interface::as_optional_input(item).is_some_and(|item| current.contains(item))
            || interface::is_accepted(&binary, item)
    };
    for release in RELEASES {
        let released = fs::read_to_string(release.fixture("interface.txt")).unwrap();
        let missing: Vec<&str> = released.lines().filter(|item| !works(item)).collect();
        assert!(missing.is_empty(), "keep these working, with an alias if need be: {missing:#?}");
    }
    for invented in ["cli vm teleport", "cli vm list --teleport", "cli vm list --to VALUE"] {
        assert!(!works(&invented), "{invented}");
    }
}

#[test]
fn every_released_setting_is_read() {
    for settings in RELEASES.map(|release| release.fixture("settings.toml")) {
        let mut show = novacron();
        let output = show
            .args(["-o", "json", "config", "show", "--config"])
            .arg(&settings)
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let shown: Value = serde_json::from_slice(&output.stdout).unwrap();
        let mut written: Value = toml::from_str(&fs::read_to_string(settings).unwrap()).unwrap();
        // It is shown without its password.
        assert!(shown["history"]["url"].is_string());
        written["history"].as_object_mut().unwrap().remove("url");
        // It is shown in bytes.
        if let Some(size) = written.pointer_mut("/metrics/max_disk") {
            assert_eq!(size.take(), "2GiB");
            *size = (2_u64 << 30).into();
        }
        // Single ports are shown as text, like ranges.
        let ports = written.pointer_mut("/network/tenant_ports").and_then(Value::as_array_mut);
        for port in ports.into_iter().flatten().filter(|port| port.is_number()) {
            *port = port.to_string().into();
        }
        assert_contains(&shown, &written, "settings");
    }
}

#[test]
fn a_released_data_directory_opens_with_its_disks_secrets_and_history() {
    for release in RELEASES {
        let node = Node::with_data_of(release);
        node.assert_objects_are_kept(release);
        let daemon = &node.daemon;
        daemon.run(&["audit", "verify"]);
        assert!(daemon.run(&["audit", "list", "--limit", "200"]).contains("snapshot.create"));
        // The start decrypts the VM's password.
        daemon.run(&["start", "web"]);
        daemon.run(&["stop", "web", "--force", "--timeout", "1s"]);
        daemon.run(&["snapshot", "restore", "web", "before", "--yes"]);
        assert_root_disk_is_kept(daemon, "web");
    }
}

#[test]
fn a_released_metrics_store_returns_its_samples() {
    for release in [V0_2, V0_3] {
        let recorded = release.json("metrics.json");
        let command = recorded["command"].as_array().unwrap();
        let command: Vec<&str> = command.iter().map(|word| word.as_str().unwrap()).collect();
        assert!(recorded["result"]["series"][0]["points"][5].is_object());

        let result = Node::with_data_of(release).daemon.json(&command);
        assert_contains(&result, &recorded["result"], "metrics");
    }
}

#[test]
fn a_released_backup_repository_is_restored_with_its_key() {
    for release in [V0_2, V0_3] {
        let daemon = Daemon::start();
        let dir = tempfile::tempdir().unwrap();
        release.unpack("repository.tar.gz", dir.path());
        let vault = dir.path().join("vault");
        daemon.run(&["repository", "create", "vault", "--path", vault.to_str().unwrap()]);
        daemon.run(&["backup", "key", "import", release.fixture("backup.key").to_str().unwrap()]);
        daemon.run(&["backup", "scan"]);
        daemon.run(&["backup", "verify"]);

        daemon.run(&["group", "create", "web", "--policy", "anti-affinity"]);
        daemon.run(&["backup", "restore", "monday", "--as", "copy"]);
        assert_root_disk_is_kept(&daemon, "copy");

        daemon.run(&["delete", "copy", "--yes", "--force", "--unprotect"]);
        daemon.run(&["repository", "upgrade", "vault", "--yes"]);
        daemon.run(&["backup", "prune", "--grace", "0s"]);
        daemon.run(&["backup", "restore", "monday", "--as", "upgraded"]);
        assert_root_disk_is_kept(&daemon, "upgraded");
    }
}

#[test]
fn a_released_encrypted_volume_and_saved_memory_open() {
    let node = Node::with_data_of(V0_3);
    let daemon = &node.daemon;
    daemon.run(&["start", "encrypted"]);
    daemon.run(&["stop", "encrypted", "--force", "--timeout", "1s"]);
    daemon.run(&["volume", "clone", "encrypted-root", "plain", "--encrypted=false"]);
    assert_volume_is_kept(daemon, "plain");

    daemon.run(&["snapshot", "restore", "suspended", "live", "--yes"]);
    assert_eq!(state_of(&daemon.vm("suspended")), "running");
    let log = daemon.run(&["logs", "suspended", "--source", "agent"]);
    assert!(log.contains("restore snapshot suspended.live with memory"), "{log}");
}

#[test]
fn a_stored_vm_with_oversized_yaml_fails_alone() {
    let node = Node::with_data_of(V0_1);
    let daemon = &node.daemon;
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
    for release in RELEASES {
        let mut node = Node::stopped();
        node.daemon.run(&["state", "restore", release.fixture("state.backup").to_str().unwrap()]);
        node.daemon.up();
        node.assert_objects_are_kept(release);
    }
}

#[test]
fn a_released_vm_export_is_imported() {
    for release in RELEASES {
        let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
        let export = dir.path().join("export.tar");
        let unpacked =
            Command::new("gzip").arg("-dc").arg(release.fixture("export.tar.gz")).output().unwrap();
        fs::write(&export, unpacked.stdout).unwrap();
        daemon.run(&["import", export.to_str().unwrap(), "copy"]);
        let spec = &daemon.vm("copy")["spec"];
        assert_eq!(spec["memory"], 32 << 20);
        assert_eq!(spec["disks"].as_array().unwrap().len(), 2);
        assert_root_disk_is_kept(&daemon, "copy");
    }
}

fn assert_root_disk_is_kept(daemon: &Daemon, vm: &str) {
    let vm = daemon.vm(vm);
    assert_volume_is_kept(daemon, vm["spec"]["disks"][0]["volume"].as_str().unwrap());
}

fn assert_volume_is_kept(daemon: &Daemon, volume: &str) {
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
        // jq writes 200.0 as 200.
        Value::Number(number) if actual.is_f64() => {
            assert_eq!(actual.as_f64(), number.as_f64(), "{path}");
        }
        _ => assert_eq!(actual, expected, "{path}"),
    }
}
