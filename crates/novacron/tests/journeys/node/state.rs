//! State backup and restore, daily backups, store format upgrades, and moving the data directory.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::node::disk_full::SmallDisk;
use crate::support::daemon::{Daemon, eventually, list_dir, novacron, run_on_host, state_of};

/// A simulated node is enough where no guest is needed.
fn simulated(data: &Path) -> Daemon {
    Daemon::stopped(data, &["--sim", "1"])
}

fn names(daemon: &Daemon, noun: &str) -> Vec<String> {
    let list = daemon.json(&[noun, "list"]);
    let names = list.as_array().unwrap().iter().map(|it| it["meta"]["name"].as_str().unwrap());
    names.map(str::to_owned).collect()
}

fn restore(file: &Path, data: &Path, extra_args: &[&str]) -> Output {
    let mut command = novacron();
    command.args(["state", "restore"]).arg(file).arg("--data-dir").arg(data).args(extra_args);
    command.stdin(Stdio::null()).output().unwrap()
}

fn combined_output(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}

fn start_once(data: &Path) -> Output {
    let args = ["server", "--listen", "127.0.0.1:0", "--sim", "1", "--data-dir"];
    novacron().args(args).arg(data).output().unwrap()
}

/// Returns a daemon, a backup that has the project `before` but not `after`, and an API token from
/// the backup.
fn backed_up(dir: &Path) -> (Daemon, PathBuf, String) {
    let mut daemon = simulated(&dir.join("data"));
    daemon.up();
    daemon.run(&["project", "create", "before"]);
    let secret = daemon.json(&["token", "create", "ci"])["secret"].as_str().unwrap().to_owned();
    let file = dir.join("copy.backup");
    daemon.run(&["state", "backup", file.to_str().unwrap()]);
    daemon.run(&["project", "create", "after"]);
    (daemon, file, secret)
}

#[test]
fn a_backup_is_restored_on_another_machine() {
    let dir = tempfile::tempdir().unwrap();
    let (mut daemon, file, secret) = backed_up(dir.path());
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(list_dir(dir.path()), ["copy.backup", "data", "data.log"], "a partial file is left");
    daemon.stop();

    let other = dir.path().join("other");
    let done = restore(&file, &other, &[]);
    assert!(done.status.success(), "{}", combined_output(&done));
    assert!(
        combined_output(&done).contains("node \"n1\"")
            && combined_output(&done).contains("--name n1"),
        "{done:?}"
    );
    let key = |data: &Path| fs::read(data.join("data.key")).unwrap();
    assert_eq!(key(&other), key(daemon.data()));
    assert_eq!(fs::metadata(other.join("data.key")).unwrap().permissions().mode() & 0o777, 0o600);
    let mut other = simulated(&other);
    other.up();
    let projects = names(&other, "project");
    assert!(projects.contains(&"before".to_owned()), "{projects:?}");
    assert!(!projects.contains(&"after".to_owned()), "{projects:?}");
    let header = format!("Authorization: Bearer {secret}");
    run_on_host("curl", &["-sf", "-H", &header, &format!("{}/v1/projects", other.base_url())]);
    // The restored state accepts writes and survives a restart.
    other.run(&["project", "create", "later"]);
    other.kill();
    other.up();
    assert!(names(&other, "project").contains(&"later".to_owned()));
}

#[test]
fn a_state_is_replaced_only_with_the_flag_and_the_old_one_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let (mut daemon, file, _) = backed_up(dir.path());
    let data = daemon.data().to_owned();
    let refused = restore(&file, &data, &["--replace"]);
    assert!(
        !refused.status.success() && combined_output(&refused).contains("stop it first"),
        "{refused:?}"
    );
    daemon.stop();
    let before = list_dir(&data);
    let refused = restore(&file, &data, &[]);
    assert!(
        !refused.status.success() && combined_output(&refused).contains("--replace"),
        "{refused:?}"
    );

    let bytes = fs::read(&file).unwrap();
    let broken = dir.path().join("broken.backup");
    for bad in [&bytes[..bytes.len() / 2], &[&bytes[..200], b"!", &bytes[201..]].concat()] {
        fs::write(&broken, bad).unwrap();
        let refused = restore(&broken, &data, &["--replace"]);
        assert!(
            !refused.status.success() && combined_output(&refused).contains("damaged"),
            "{refused:?}"
        );
    }
    assert_eq!(list_dir(&data), before, "a refused restore changed files");

    let done = restore(&file, &data, &["--replace"]);
    assert!(done.status.success(), "{}", combined_output(&done));
    let kept = list_dir(&data).into_iter().find(|name| name.starts_with("replaced-")).unwrap();
    assert!(combined_output(&done).contains(&kept), "{done:?}");
    daemon.up();
    assert!(!names(&daemon, "project").contains(&"after".to_owned()));
    daemon.stop();
    // The replaced state is a usable data directory.
    let old = dir.path().join("old");
    fs::rename(data.join(kept), &old).unwrap();
    let mut old = simulated(&old);
    old.up();
    assert!(names(&old, "project").contains(&"after".to_owned()));
}

#[test]
fn a_restore_is_atomic_when_killed_at_any_moment() {
    let rounds = if std::env::var_os("NOVACRON_NIGHTLY").is_some() { 60 } else { 8 };
    let dir = tempfile::tempdir().unwrap();
    let (mut daemon, file, _) = backed_up(dir.path());
    daemon.stop();
    let started = Instant::now();
    assert!(restore(&file, &dir.path().join("timed"), &[]).status.success());
    let duration = started.elapsed();
    let (mut restored, mut stayed) = (0, 0);
    for round in 0..rounds {
        let data = dir.path().join(format!("data{round}"));
        run_on_host("cp", &["-a", daemon.data().to_str().unwrap(), data.to_str().unwrap()]);
        let mut command = novacron();
        command.args(["state", "restore", "--replace"]).arg(&file).arg("--data-dir").arg(&data);
        let mut child = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        // A fixed delay on purpose: the kill may come at any moment.
        let moment = Instant::now() + duration * round / (rounds - 1);
        while Instant::now() < moment {
            std::thread::sleep(Duration::from_micros(200));
        }
        let _already_exited = child.kill();
        child.wait().unwrap();
        let mut survivor = simulated(&data);
        survivor.up();
        let projects = names(&survivor, "project");
        assert!(projects.contains(&"before".to_owned()), "round {round}: {projects:?}");
        let old = projects.contains(&"after".to_owned());
        let has_replaced_dir = list_dir(&data).iter().any(|name| name.starts_with("replaced-"));
        assert_eq!(old, !has_replaced_dir, "round {round}: {projects:?} {:?}", list_dir(&data));
        assert!(!list_dir(&data).iter().any(|name| name.starts_with("restore")), "round {round}");
        if old { stayed += 1 } else { restored += 1 }
    }
    assert!(stayed > 0 && stayed + restored == rounds, "{stayed} {restored}");
}

#[test]
fn the_error_for_a_damaged_store_names_the_backup_to_restore() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = simulated(&dir.path().join("data"));
    daemon.up();
    let backups = daemon.data().join("backups");
    eventually("a backup", || list_dir(&backups).iter().any(|name| name.ends_with(".backup")));
    daemon.run(&["project", "create", "p3"]);
    daemon.stop();
    let copies = list_dir(&backups);
    assert_eq!(copies.len(), 1, "one a day: {copies:?}");
    let copy = backups.join(&copies[0]);
    assert_eq!(fs::metadata(&copy).unwrap().permissions().mode() & 0o777, 0o600);
    // The error must not recommend a newer backup that is itself damaged.
    let broken = backups.join("state-29991231T000000Z.backup");
    fs::write(&broken, b"NovaCron state backup\nbut no more").unwrap();

    let log = daemon.data().join("store/log-000001");
    let mut bytes = fs::read(&log).unwrap();
    let offset = bytes.windows(3).position(|window| window == b"\"p3").unwrap();
    bytes[offset + 1] ^= 1;
    fs::write(&log, &bytes).unwrap();
    let refused = start_once(daemon.data());
    assert!(!refused.status.success());
    let message = combined_output(&refused);
    let command = message.split('`').find(|part| part.starts_with("novacron state restore"));
    let command = command.unwrap_or_else(|| panic!("no command in {message}"));
    assert!(command.contains(copy.to_str().unwrap()), "{message}");
    let args = command.split_whitespace().skip(1);
    let done = novacron().args(args).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    daemon.up();
    assert_eq!(names(&daemon, "project"), ["default"]);
}

#[test]
fn daily_backups_follow_the_settings() {
    let dir = tempfile::tempdir().unwrap();
    let (settings, elsewhere) = (dir.path().join("novacron.toml"), dir.path().join("elsewhere"));
    fs::write(&settings, format!("name = \"rack7\"\n[backup]\ndir = {elsewhere:?}\n")).unwrap();
    let node_dir = elsewhere.join("rack7");
    let args = ["--sim", "1", "--config", settings.to_str().unwrap()];
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &args);
    daemon.up();
    eventually("a backup", || list_dir(&node_dir).iter().any(|name| name.ends_with(".backup")));
    assert!(!daemon.data().join("backups").exists());
    daemon.stop();

    fs::write(&settings, "[backup]\nkeep = 0\n").unwrap();
    let none = dir.path().join("none");
    let mut daemon = Daemon::stopped(&none, &args);
    daemon.up();
    daemon.run(&["project", "create", "p"]);
    daemon.stop();
    assert!(!none.join("backups").exists());
}

#[test]
fn a_failed_daily_backup_is_reported_once() {
    let dir = tempfile::tempdir().unwrap();
    let (settings, occupied) = (dir.path().join("novacron.toml"), dir.path().join("occupied"));
    fs::write(&occupied, "no directory").unwrap();
    fs::write(&settings, format!("[backup]\ndir = {occupied:?}\n")).unwrap();
    let args = ["--sim", "1", "--config", settings.to_str().unwrap()];
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &args);
    daemon.up();
    let backup_failures = || {
        let events = daemon.json(&["events", "--all", "--object", "node/n1"]);
        let kind = |event: &&Value| event["kind"] == "node.state_not_copied";
        let texts = events.as_array().unwrap().iter().filter(kind).map(|event| &event["text"]);
        texts.map(Value::to_string).collect::<Vec<_>>()
    };
    eventually("the failure event", || !backup_failures().is_empty());
    let texts = backup_failures();
    assert_eq!(texts.len(), 1);
    assert!(texts[0].contains("the daily state backup failed: "), "{texts:?}");
    assert!(texts[0].contains("occupied"), "it names the folder: {texts:?}");
}

#[test]
fn a_full_disk_leaves_no_partial_backup() {
    let dir = tempfile::tempdir().unwrap();
    let (mut daemon, file, _) = backed_up(dir.path());
    let disk = SmallDisk::mount(&dir.path().join("small"), 4);
    disk.fill(0);
    let target = disk.0.join("copy.backup");
    let message = daemon.fails_with(1, &["state", "backup", target.to_str().unwrap()]);
    assert!(message.contains("copy.backup"), "{message}");
    assert_eq!(list_dir(&disk.0), ["filler"]);

    let refused = restore(&file, &disk.0, &[]);
    assert!(!refused.status.success(), "{refused:?}");
    let mut left = list_dir(&disk.0);
    left.retain(|name| name != "lock" && name != "created-by");
    assert_eq!(left, ["filler"]);
    daemon.stop();
}

/// Unpacks a recorded store of format 1 into `data`.
fn store_of_format_1(data: &Path) {
    fs::create_dir_all(data).unwrap();
    let archive = Path::new("tests/data/store-format-1.tar.gz");
    run_on_host("tar", &["-xzf", archive.to_str().unwrap(), "-C", data.to_str().unwrap()]);
}

#[test]
fn a_store_of_the_previous_format_is_backed_up_and_converted() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    store_of_format_1(&data);
    let old = fs::read(data.join("store/meta")).unwrap();
    assert!(String::from_utf8_lossy(&old).contains("\"format\":1"));
    let mut daemon = simulated(&data);
    daemon.up();
    assert!(names(&daemon, "project").contains(&"old-times".to_owned()));
    assert_eq!(names(&daemon, "volume"), ["data"]);
    daemon.run(&["project", "create", "new-times"]);
    daemon.stop();
    let new = fs::read_to_string(data.join("store/meta")).unwrap();
    assert!(new.contains("\"format\":2") && new.contains("\"version\""), "{new}");
    let copy = data.join("backups/store-format-1");
    assert_eq!(fs::read(copy.join("store/meta")).unwrap(), old);
    assert_eq!(fs::read(copy.join("data.key")).unwrap(), fs::read(data.join("data.key")).unwrap());
    assert_eq!(list_dir(&copy.join("store")), ["log-000001", "meta"]);
    daemon.up();
    assert!(names(&daemon, "project").contains(&"new-times".to_owned()));
}

#[test]
fn a_store_is_not_converted_without_space_for_its_backup() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&dir.path().join("data"), 12);
    store_of_format_1(&disk.0);
    let old = fs::read(disk.0.join("store/meta")).unwrap();
    disk.fill(0);
    let refused = start_once(&disk.0);
    assert!(!refused.status.success());
    assert!(
        combined_output(&refused).contains("cannot back up the store"),
        "{}",
        combined_output(&refused)
    );
    assert_eq!(fs::read(disk.0.join("store/meta")).unwrap(), old);
    assert!(list_dir(&disk.0.join("backups")).is_empty());
}

#[test]
fn a_store_of_a_newer_version_is_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = simulated(&dir.path().join("data"));
    daemon.up();
    daemon.stop();
    let path = daemon.data().join("store/meta");
    let text = fs::read_to_string(&path).unwrap();
    let json = text.split_once(' ').unwrap().1;
    let json = json.replace("\"format\":2", "\"format\":3");
    let json = json.replace(env!("CARGO_PKG_VERSION"), "9.9.9");
    let newer = format!("{:08x} {json}", crc32fast::hash(json.as_bytes()));
    fs::write(&path, &newer).unwrap();
    let refused = start_once(daemon.data());
    assert!(!refused.status.success());
    let message = combined_output(&refused);
    for part in ["format 3", "NovaCron 9.9.9", "up to 2", env!("CARGO_PKG_VERSION")] {
        assert!(message.contains(part), "no {part:?} in {message}");
    }
    assert_eq!(fs::read_to_string(&path).unwrap(), newer);
}

#[test]
fn a_data_directory_moves_to_another_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &[]);
    daemon.up();
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB", "--disk", "16MiB"]);
    daemon.sh("web", "echo moved | dd of=/dev/vda conv=fsync,notrunc 2>/dev/null");
    daemon.run(&["stop", "web", "--force", "--yes"]);
    daemon.stop();

    let disk = SmallDisk::mount(&dir.path().join("new-disk"), 512);
    let (from, to) = (daemon.data().join("."), disk.0.join("novacron"));
    fs::create_dir(&to).unwrap();
    run_on_host("cp", &["-a", "--sparse=always", from.to_str().unwrap(), to.to_str().unwrap()]);
    fs::remove_dir_all(daemon.data()).unwrap();
    let mut moved = Daemon::stopped(&to, &[]);
    moved.up();
    moved.run(&["start", "web"]);
    moved.vm_until("web", "running", |vm| state_of(vm) == "running");
    assert_eq!(moved.sh("web", "head -c 5 /dev/vda"), "moved");
    moved.run(&["launch", "micro", "second", "--memory", "256MiB"]);
}

#[test]
fn a_state_restored_with_copied_pools_has_its_vms() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &[]);
    daemon.up();
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB", "--disk", "16MiB"]);
    daemon.sh("web", "echo moved | dd of=/dev/vda conv=fsync,notrunc 2>/dev/null");
    daemon.run(&["snapshot", "create", "web", "before"]);
    daemon.run(&["stop", "web", "--force", "--yes"]);
    let file = dir.path().join("copy.backup");
    daemon.run(&["state", "backup", file.to_str().unwrap()]);
    daemon.stop();

    let disk = SmallDisk::mount(&dir.path().join("new-disk"), 512);
    let new = disk.0.join("novacron");
    let done = restore(&file, &new, &[]);
    assert!(done.status.success(), "{}", combined_output(&done));
    let pools = daemon.data().join("pools");
    run_on_host("cp", &["-a", "--sparse=always", pools.to_str().unwrap(), new.to_str().unwrap()]);
    fs::remove_dir_all(daemon.data()).unwrap();
    let mut moved = Daemon::stopped(&new, &[]);
    moved.up();
    moved.run(&["start", "web"]);
    moved.vm_until("web", "running", |vm| state_of(vm) == "running");
    assert_eq!(moved.sh("web", "head -c 5 /dev/vda"), "moved");
    moved.sh("web", "echo later | dd of=/dev/vda conv=fsync,notrunc 2>/dev/null");
    moved.run(&["snapshot", "restore", "web", "before", "--yes", "--stop"]);
    moved.vm_until("web", "running again", |vm| state_of(vm) == "running");
    assert_eq!(moved.sh("web", "head -c 5 /dev/vda"), "moved");
    moved.run(&["launch", "micro", "second", "--memory", "256MiB"]);
    moved.run(&["delete", "web", "second", "--yes", "--force"]);
}
