//! The upgrade of a repository, and what earlier releases make of both formats.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::fixture::{assert_same, back_up, rescan_reason, volume_content};
use super::recovery::create_vm;
use crate::identity::tenants::split_args;
use crate::release::compatibility::{Release, V0_3, V0_4};
use crate::release::previous::binary_of;
use crate::support::daemon::{Daemon, list_dir, run_on_host};

/// Creates a repository of format 1, and a VM whose map has two nodes. Returns the disk's content.
fn set_up(daemon: &Daemon, dir: &Path) -> Vec<u8> {
    let create =
        format!("repository create vault --format-version 1 --path {}/vault", dir.display());
    daemon.run(&split_args(&create));

    let content = create_vm(daemon, dir, &[]);
    daemon.run(&split_args("volume resize web-root 130MiB"));
    content
}

fn assert_restores(daemon: &Daemon, backup: &str, content: &[u8]) {
    daemon.run(&["backup", "restore", backup, "--disk", "root", "--as", backup]);
    assert_same(&volume_content(daemon, backup)[..content.len()], content, backup);
}

/// Starts a release with the key of `daemon`, and adds the repository in `dir` to it.
fn start_standby(release: Release, daemon: &Daemon, dir: &Path, repository: &str) -> Daemon {
    let path = |name: &str| dir.join(name).display().to_string();
    fs::write(path("key"), daemon.run(&split_args("backup key export"))).unwrap();

    let program = Command::new(binary_of(release));
    let mut standby = Daemon::stopped(&dir.join("standby"), &[]).with_command(program);
    standby.up();
    standby.run(&["repository", "create", repository, "--path", &path(repository)]);
    standby.run(&["backup", "key", "import", &path("key"), "--repository", repository]);
    standby
}

#[test]
fn a_failed_upgrade_names_its_cause_and_leaves_the_repository_writable() {
    let daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    set_up(&daemon, dir.path());
    let config = format!("{}/vault/config", dir.path().display());

    // A mount point cannot be replaced.
    run_on_host("mount", &["--bind", &config, &config]);
    let upgrade = daemon.cli(&split_args("repository upgrade vault --yes"));
    run_on_host("umount", &[&config]);

    let error = String::from_utf8_lossy(&upgrade.stderr);
    assert!(error.contains("was not upgraded: its format cannot be changed"), "{error}");
    back_up(&daemon, "afterwards");
}

#[test]
fn backups_stay_incremental_through_an_upgrade() {
    let daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let content = set_up(&daemon, dir.path());
    back_up(&daemon, "before");

    assert!(daemon.fails_with(2, &split_args("repository upgrade vault")).contains("standby"));
    daemon.run(&split_args("backup attach before --to web"));
    assert!(
        daemon.fails_with(4, &split_args("repository upgrade vault --yes")).contains("reads from")
    );
    daemon.run(&split_args("backup detach web-backup"));

    let upgraded = daemon.json(&split_args("repository upgrade vault --yes"));
    assert_eq!(upgraded["status"]["check"]["format_version"], 2);
    assert!(daemon.run(&split_args("repository upgrade vault")).contains("already"));

    for name in ["unindexed", "indexed"] {
        let data = back_up(&daemon, name);
        assert_eq!(rescan_reason(&data), "");
        assert!(data["stored"].as_u64().unwrap() < 4096, "{data}");
        daemon.run(&split_args("backup prune --grace 0s"));
    }

    let cache = daemon.data().join("backup-cache");
    assert_eq!(list_dir(&cache).len(), 1);
    fs::remove_dir_all(cache).unwrap();
    for name in ["before", "unindexed", "indexed"] {
        assert_restores(&daemon, name, &content);
    }

    let namespaces = dir.path().join("vault/namespaces");
    fs::remove_dir_all(namespaces.join(&list_dir(&namespaces)[0]).join("packs")).unwrap();
    assert!(rescan_reason(&back_up(&daemon, "after-loss")).contains("damaged"));
    daemon.run(&split_args("backup verify"));
}

#[test]
fn release_0_3_restores_a_copy_in_format_1_and_is_shut_out_by_an_upgrade() {
    let daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let content = set_up(&daemon, dir.path());
    daemon.run(&["repository", "create", "new", "--path", &path("new")]);
    daemon.run(&split_args("backup create web --name monday --repository new"));
    daemon.run(&split_args("backup sync --from new --to vault"));

    let standby = start_standby(V0_3, &daemon, dir.path(), "vault");
    assert_restores(&standby, "monday", &content);

    daemon.run(&split_args("repository upgrade vault --yes"));
    let refused = standby.cli(&split_args("backup prune"));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("format version 2"), "{refused:?}");
}

#[test]
fn release_0_4_restores_and_prunes_a_backup_whose_map_nodes_have_two_copies() {
    let daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let content = set_up(&daemon, dir.path());
    daemon.run(&split_args("repository upgrade vault --yes"));
    back_up(&daemon, "monday");

    let standby = start_standby(V0_4, &daemon, dir.path(), "vault");
    standby.run(&split_args("backup verify"));
    standby.run(&split_args("backup prune --grace 0s"));
    assert_restores(&standby, "monday", &content);

    // That prune need not have kept the second copies.
    daemon.run(&split_args("backup prune --grace 0s"));
    daemon.run(&split_args("backup verify"));
    assert_restores(&daemon, "monday", &content);
}
