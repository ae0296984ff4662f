//! Programs written against a release keep working, and the data that it stored opens.
//!
//! The fixtures were written by those releases; see `tests/data/record-release`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use novacron_lab::Netns;
use serde_json::Value;

use crate::backup::fixture::{MIB, assert_same, volume_content};
use crate::migration::live::parse_ticks;
use crate::release::interface;
use crate::support::daemon::{Daemon, eventually, novacron, run_on_host, state_of};

pub const V0_1: Release = Release("a6c3975");
pub const V0_2: Release = Release("c8a99f56");
pub const V0_3: Release = Release("e0785e07");
pub const V0_4: Release = Release("93c30884");
pub const RELEASES: [Release; 4] = [V0_1, V0_2, V0_3, V0_4];

/// The start of the fixtures' disks.
const DISK_CONTENT: &[u8] = b"written by the release";
const KIB: usize = 1 << 10;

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
    fn assert_objects_are_kept(&self, release: Release, objects: &Value) {
        for (noun, recorded) in objects.as_object().unwrap() {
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
        node.assert_objects_are_kept(release, &release.json("objects.json"));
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
    for release in [V0_2, V0_3, V0_4] {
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
    for (release, format) in [(V0_2, 1), (V0_3, 1), (V0_4, 2)] {
        let dir = tempfile::tempdir().unwrap();
        let daemon = start_with_repository_of(release, dir.path());
        let repository = daemon.json(&["repository", "show", "vault"]);
        assert_eq!(repository["status"]["check"]["format_version"], format);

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

/// A new cluster that has found and verified the release's backups in `dir`.
fn start_with_repository_of(release: Release, dir: &Path) -> Daemon {
    let daemon = Daemon::start();
    release.unpack("repository.tar.gz", dir);

    let vault = dir.join("vault");
    daemon.run(&["repository", "create", "vault", "--path", vault.to_str().unwrap()]);
    daemon.run(&["backup", "key", "import", release.fixture("backup.key").to_str().unwrap()]);
    daemon.run(&["backup", "scan"]);
    daemon.run(&["backup", "verify"]);
    daemon
}

#[test]
fn a_released_encrypted_volume_and_saved_memory_open() {
    for release in [V0_3, V0_4] {
        let node = Node::with_data_of(release);
        let daemon = &node.daemon;
        daemon.run(&["start", "encrypted"]);
        daemon.run(&["stop", "encrypted", "--force", "--timeout", "1s"]);
        daemon.run(&["volume", "clone", "encrypted-root", "plain", "--encrypted=false"]);
        assert_same(&volume_content(daemon, "plain"), &root_disk(), "the decrypted volume");

        daemon.run(&["snapshot", "restore", "suspended", "live", "--yes"]);
        assert_eq!(state_of(&daemon.vm("suspended")), "running");
        let log = daemon.run(&["logs", "suspended", "--source", "agent"]);
        assert!(log.contains("restore snapshot suspended.live with memory"), "{log}");
    }
}

#[test]
fn a_released_volume_with_subclusters_keeps_its_data_and_its_snapshot() {
    let node = Node::with_data_of(V0_4);
    let daemon = &node.daemon;
    let file = file_of(daemon, &daemon.json(&["volume", "show", "subclusters"]));
    let info = run_on_host("qemu-img", &["info", "-U", "-f", "qcow2", file.to_str().unwrap()]);
    assert!(info.contains("extended l2: true"), "{info}");

    daemon.run(&["start", "subclusters"]);
    daemon.run(&["stop", "subclusters", "--force", "--timeout", "1s"]);
    assert_same(&volume_content(daemon, "subclusters"), &subclusters_now(), "the volume");

    // Without subclusters, a copy needs smaller clusters.
    daemon.run(&["volume", "clone", "subclusters", "copy"]);
    assert_eq!(daemon.json(&["volume", "show", "copy"])["spec"]["cluster_size"], 64 << 10);
    assert_same(&volume_content(daemon, "copy"), &subclusters_now(), "the copy");

    daemon.run(&["snapshot", "restore", "subclusters", "before", "--yes"]);
    assert_same(&volume_content(daemon, "subclusters"), &subclusters_before(), "the snapshot");
}

#[test]
fn a_released_volume_with_subclusters_is_a_problem_until_its_data_is_confirmed() {
    let node = Node::with_data_of(V0_4);
    let daemon = &node.daemon;
    daemon.run(&["volume", "create", "plain", "--size", "1TiB"]);
    daemon.run(&["cluster", "activate"]);
    for (volume, expected) in [("subclusters", true), ("plain", false)] {
        daemon.until(&["volume", "show", volume], "the check of its header", |volume| {
            volume["status"]["data"]["had_subclusters"] == expected
        });
    }

    let doubts = || daemon.run(&["status"]).matches("needs a check").count();
    assert_eq!(doubts(), 1);
    daemon.run(&["volume", "set", "subclusters", "--label", "novacron/data-checked=true"]);
    assert_eq!(doubts(), 0);
}

#[test]
fn a_released_backup_of_a_volume_with_subclusters_is_restored() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = start_with_repository_of(V0_4, dir.path());
    daemon.run(&["backup", "restore", "subclusters", "--as", "copy"]);
    assert_same(&root_disk_content(&daemon, "copy"), &subclusters_now(), "the backup");
}

/// What `record-release` wrote to the volume `subclusters` before it took the snapshot.
fn subclusters_before() -> Vec<u8> {
    let mut content = vec![0; 8 * MIB];
    content[..256 * KIB].fill(0xa1);
    content[4100 * KIB..][..4 * KIB].fill(0xa2);
    content
}

fn subclusters_now() -> Vec<u8> {
    let mut content = subclusters_before();
    content[60 * KIB..][..8 * KIB].fill(0xb1);
    content[128 * KIB..][..64 * KIB].fill(0);
    content[7 * MIB..][..4 * KIB].fill(0xb2);
    content
}

#[test]
fn a_released_suspended_guest_continues() {
    let node = Node::with_data_of(V0_4);
    let daemon = &node.daemon;
    assert_eq!(daemon.vm("ticker")["status"]["suspended"], true);

    daemon.run(&["start", "ticker"]);
    let ticks = || parse_ticks(&daemon.run(&["logs", "ticker"]));
    eventually("some ticks", || ticks().len() > 3);

    // It was suspended after tick 100. A guest that has booted counts from 0.
    let ticks = ticks();
    assert!(ticks[0] > 100 && ticks.windows(2).all(|pair| pair[1] == pair[0] + 1), "{ticks:?}");
}

#[test]
fn a_released_standby_fails_over_with_the_change_in_its_journal() {
    let mut node = Node::stopped();
    V0_4.unpack("data.tar.gz", node.dir.path());

    // Only the journal has the change so far, and the source is gone.
    let objects = V0_4.json("objects.json");
    let file = file_of(&node.daemon, find_object(&objects["volume"], "replicated-root").unwrap());
    let read_zeros = ["-r", "-f", "qcow2", "-c", "read -P 0 1M 64k", file.to_str().unwrap()];
    run_on_host("qemu-io", &read_zeros);

    node.daemon.up();
    node.daemon.run(&["dr", "failover", "replicated", "--yes"]);
    let mut expected = root_disk();
    expected[MIB..][..64 * KIB].fill(0xc1);
    assert_same(&root_disk_content(&node.daemon, "replicated"), &expected, "after the failover");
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

        // A restore discards the memory of a suspended VM, whose disks may be newer than the state.
        let mut objects = release.json("objects.json");
        if let Some(vm) = find_object(&objects["vm"], "ticker") {
            let uid = vm["meta"]["uid"].clone();
            let is_kept =
                |volume: &Value| volume["meta"]["annotations"]["novacron/memory-of"] != uid;
            objects["volume"].as_array_mut().unwrap().retain(is_kept);
            node.daemon.until(&["volume", "list"], "no saved memory", |volumes| {
                volumes.as_array().unwrap().iter().all(is_kept)
            });
        }
        node.assert_objects_are_kept(release, &objects);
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

/// The content of the fixtures' root disks: a boot sector that starts with a text.
fn root_disk() -> Vec<u8> {
    let mut content = vec![0; 2 * MIB];
    content[..DISK_CONTENT.len()].copy_from_slice(DISK_CONTENT);
    content[510..512].copy_from_slice(&[0x55, 0xaa]);
    content
}

fn root_disk_content(daemon: &Daemon, vm: &str) -> Vec<u8> {
    volume_content(daemon, daemon.vm(vm)["spec"]["disks"][0]["volume"].as_str().unwrap())
}

fn assert_root_disk_is_kept(daemon: &Daemon, vm: &str) {
    assert_same(&root_disk_content(daemon, vm), &root_disk(), vm);
}

fn find_object<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    list.as_array()?.iter().find(|object| object["meta"]["name"] == name)
}

/// The file of a qcow2 volume in the default pool.
fn file_of(daemon: &Daemon, volume: &Value) -> PathBuf {
    let uid = volume["meta"]["uid"].as_str().unwrap();
    daemon.data().join(format!("pools/default/volumes/{uid}.qcow2"))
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
