//! The archive tier: volumes leave their pool, and return when they are used.

use std::fs;
use std::path::Path;

use crate::backup::fixture::{ShadowDisk, assert_same, create_repository, volume_content};
use crate::support::daemon::{Daemon, eventually, list_dir};

const SHOW: [&str; 3] = ["volume", "show", "data"];

fn pool_files(daemon: &Daemon) -> Vec<String> {
    list_dir(&daemon.data().join("pools/default/volumes"))
}

/// A kill during a write may leave a temporary file beside them, until a later prune.
fn count_archives(vault: &Path) -> usize {
    let namespaces = vault.join("namespaces");
    let files = list_dir(&namespaces.join(&list_dir(&namespaces)[0]).join("backups"));
    files.iter().filter(|name| !name.contains('.')).count()
}

fn wait_until(daemon: &Daemon, step: &str) {
    daemon.until(&SHOW, step, |volume| volume["status"]["archive_progress"]["step"] == step);
}

#[test]
fn a_stopped_vm_is_archived_by_a_policy_and_recalled_by_its_start() {
    let (mut daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    daemon.run(&["backup", "key", "create", "default"]);
    daemon.run(&["pool", "set", "default", "--tier", "warm"]);
    let mut disk = ShadowDisk::launch(&daemon, "qcow2", &[]);
    disk.write(&daemon, 100, 3000, Some("archived"));
    let checksum = daemon.sh("web", "md5sum /dev/vda");
    assert!(daemon.fails_with(4, &["volume", "archive", "data"]).contains("is running"));
    daemon.run(&["stop", "web"]);
    let policy = "tiering policy create old --apply --step 2s --min-stay 0s --archive-to vault \
                  --archive-after 1s";
    daemon.run(&policy.split_whitespace().collect::<Vec<_>>());
    wait_until(&daemon, "released");
    assert_eq!(pool_files(&daemon), [""; 0]);
    daemon.run(&["tiering", "policy", "delete", "old", "--yes"]);
    daemon.run(&["backup", "prune", "--grace", "0s"]);
    daemon.kill();
    daemon.up();

    daemon.run(&["start", "web"]);
    assert_eq!(daemon.sh("web", "md5sum /dev/vda"), checksum);
    disk.write(&daemon, 2000, 2000, Some("recalled"));
    wait_until(&daemon, "discarded");
    daemon.run(&["stop", "web"]);
    assert_same(&volume_content(&daemon, "data"), &disk.0, "recalled");
    daemon.run(&["repository", "delete", "vault", "--yes"]);
}

#[test]
fn a_detached_volume_survives_kills_and_a_lost_repository() {
    let (mut daemon, directory) = (Daemon::start(), tempfile::tempdir().unwrap());
    let [vault, away, file] = ["vault", "away", "disk.raw"].map(|name| directory.path().join(name));
    create_repository(&daemon, &vault);
    let content: Vec<u8> = (0..2_u32 << 20).flat_map(u32::to_le_bytes).collect();
    fs::write(&file, &content).unwrap();
    daemon.run(&["image", "import", file.to_str().unwrap(), "--name", "base"]);
    for format in ["qcow2", "raw"] {
        daemon.run(&["volume", "create", "data", "--image", "base", "--format", format]);
        fs::rename(&vault, &away).unwrap();
        daemon.fails_with(1, &["volume", "archive", "data"]);
        fs::rename(&away, &vault).unwrap();
        daemon.until(&SHOW, "unchanged", |volume| volume["status"]["archive"].is_null());

        daemon.run(&["volume", "archive", "data", "--no-wait"]);
        daemon.kill();
        daemon.up();
        wait_until(&daemon, "released");
        assert_eq!(pool_files(&daemon), [""; 0]);
        daemon.fails_with(4, &["volume", "export", "data", "-"]);
        let same_size = daemon.json(&SHOW)["spec"]["size"].to_string();
        let resize = ["volume", "resize", "data", &same_size, "--timeout", "10s"];
        assert!(daemon.fails_with(4, &resize).contains("is archived"));

        fs::rename(&vault, &away).unwrap();
        daemon.fails_with(1, &["volume", "recall", "data"]);
        daemon.kill();
        fs::rename(&away, &vault).unwrap();
        daemon.up();
        wait_until(&daemon, "discarded");
        assert_same(&volume_content(&daemon, "data"), &content, format);

        daemon.until(&SHOW, "recalled", |volume| volume["status"]["archive"].is_null());
        assert!(daemon.json(&SHOW)["status"]["data"]["used"].as_u64() > Some(1 << 20));
        daemon.run(&["volume", "archive", "data"]);
        assert_eq!(count_archives(&vault), 1);
        daemon.run(&["volume", "delete", "data", "--yes"]);
    }
    eventually("no archive is left", || count_archives(&vault) == 0);
}
