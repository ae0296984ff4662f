//! Pins, previews, identities and repairs: what keeps commands from losing data by surprise.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;
use tempfile::TempDir;

use super::fixture::{assert_same, volume_content};
use super::recovery::{create_vm, packs};
use crate::identity::tenants::split_args;
use crate::support::daemon::{Daemon, list_dir};

/// The repositories `vault` and `offsite`, and the VM `web` with its backup `one` in `vault`.
struct Site {
    daemon: Daemon,
    dir: TempDir,
    content: Vec<u8>,
}

impl Site {
    fn start() -> Self {
        let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
        let content = create_vm(&daemon, dir.path(), &["--label", "tier=web"]);
        let site = Self { daemon, dir, content };
        for name in ["vault", "offsite"] {
            site.run(&format!("repository create {name} --path {}", site.path(name).display()));
        }
        site.run("backup create web --name one --repository vault");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns both outputs of a command that must succeed.
    fn run(&self, line: &str) -> String {
        let output = self.daemon.cli(&split_args(line));
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{line}: {text}");
        text
    }

    fn assert_refused(&self, line: &str, reason: &str) {
        let output = self.daemon.cli(&split_args(line));
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(reason), "{line}: {text}");
    }

    fn json(&self, line: &str) -> Value {
        self.daemon.json(&split_args(line))
    }

    fn backup_count(&self) -> usize {
        self.json("backup list").as_array().unwrap().len()
    }

    fn manifest(&self, backup: &str) -> PathBuf {
        let namespaces = self.path("vault/namespaces");
        let id = &self.json(&format!("backup show {backup}"))["status"]["data"]["id"];
        namespaces.join(&list_dir(&namespaces)[0]).join("backups").join(id.as_str().unwrap())
    }

    fn damage_packs(&self, repository: &str) {
        for pack in packs(&self.path(repository)) {
            let mut bytes = fs::read(&pack).unwrap();
            bytes[100] ^= 1;
            fs::write(pack, bytes).unwrap();
        }
    }
}

#[test]
fn a_pin_is_stored_in_the_repository() {
    let site = Site::start();
    site.run("backup pin one");
    site.assert_refused("backup delete one --yes", "is pinned");
    site.run("backup delete one --force --yes");
    site.run("backup scan --repository vault");
    site.assert_refused("backup delete one --yes", "is pinned");
    site.run("backup unpin one");
    site.run("backup delete one --yes");
}

#[test]
fn a_policy_deletes_what_its_preview_names_and_nothing_of_its_namesake() {
    let site = Site::start();
    let create = "backup policy create nightly --repository vault --replicate-to offsite \
                  --boot-test false --scrub false";
    site.run(create);
    site.run("backup policy run nightly");
    site.run("backup policy delete nightly --yes");
    site.run(create);
    site.run("backup policy run nightly");
    site.run("backup policy run nightly");
    site.run("backup policy set nightly --keep-last 1");
    let preview = site.json("backup policy prune nightly --dry-run");
    let decisions = preview["backups"].as_array().unwrap();
    let expired = decisions.iter().filter(|row| row["kept_by"].as_array().unwrap().is_empty());
    assert_eq!((decisions.len(), expired.count(), site.backup_count()), (4, 2, 7), "{preview:#}");
    site.run("backup policy prune nightly --yes");
    assert_eq!(site.backup_count(), 5);
}

#[test]
fn a_vanished_backup_is_missing_and_stops_the_prune_until_it_is_repaired() {
    let site = Site::start();
    site.run("backup create web --name two --repository vault");
    site.run("backup sync --from vault --to offsite");
    fs::remove_file(site.manifest("one")).unwrap();
    site.assert_refused(
        "backup prune --repository vault --grace 0",
        "does not list backup \"one\"",
    );
    let _reported = site.daemon.cli(&split_args("backup scan --repository vault"));
    assert_eq!(site.json("backup show one")["status"]["state"], "missing");
    site.run("backup repair one --from offsite");
    assert_eq!(site.json("backup show one")["status"]["state"], "ready");
    site.run("backup prune --repository vault --grace 0");
}

#[test]
fn damage_is_skipped_on_request_or_repaired_from_a_replica() {
    let site = Site::start();
    site.run("backup sync --from vault --to offsite");
    site.damage_packs("vault");
    site.assert_refused("backup verify one", "damaged");
    let report = site.run("backup restore one --as partial --skip-damaged");
    let lost = &site.json("volume show partial-root")["status"]["lost"]["ranges"][0];
    let number = |field: &str| usize::try_from(lost[field].as_u64().unwrap()).unwrap();
    assert!(report.contains(&format!("bytes {} to", number("offset"))), "{report}");
    let mut expected = site.content.clone();
    expected[number("offset")..][..number("length")].fill(0);
    assert_same(&volume_content(&site.daemon, "partial-root"), &expected, "without the damage");

    site.run("backup repair --repository vault --from offsite");
    site.run("backup restore one --as whole");
    assert_same(&volume_content(&site.daemon, "whole-root"), &site.content, "after the repair");
}

#[test]
fn an_archive_is_recovered_from_its_replica_and_the_key_alone() {
    let site = Site::start();
    site.run("volume archive web-root --repository vault");
    site.run("backup sync --from vault --to offsite");
    fs::write(site.path("key"), site.run("backup key export").lines().next().unwrap()).unwrap();
    site.damage_packs("vault");
    site.assert_refused("backup verify --repository vault", "web-root");
    let reason = &site.json("volume show web-root")["status"]["reason"];
    assert!(reason.as_str().unwrap().contains("damaged"), "{reason}");

    let site = Site { daemon: Daemon::start(), ..site };
    site.run(&format!("repository create offsite --path {}", site.path("offsite").display()));
    site.run(&format!("backup key import {} --repository offsite", site.path("key").display()));
    site.run("backup restore web-root-archive");
    assert_same(&volume_content(&site.daemon, "web-root"), &site.content, "on a new cluster");
}

#[test]
fn a_repository_moves_only_to_its_own_storage() {
    let site = Site::start();
    let moved = site.path("moved");
    let set = format!("repository set vault --path {}", moved.display());
    fs::create_dir(&moved).unwrap();
    site.assert_refused(&set, "cannot be opened");
    assert_eq!(list_dir(&moved), [""; 0]);
    fs::rename(site.path("vault"), &moved).unwrap();
    let show = ["repository", "show", "vault"];
    let ready = site.daemon.until(&show, "a check", |found| found["status"]["state"] == "ready");
    site.run("backup verify one");

    fs::remove_file(moved.join("id")).unwrap();
    let id = ready["status"]["check"]["id"].as_str().unwrap();
    site.assert_refused("backup verify one", "another repository");
    site.run(&format!("repository set vault --id {id}"));
    site.run("backup verify one");
    site.daemon.until(&show, "the end of the acceptance", |found| found["spec"]["id"].is_null());
}

#[test]
fn a_copy_takes_the_identity_only_of_an_original_that_is_gone() {
    let site = Site::start();
    site.run("backup policy create nightly --repository vault --label tier=web --paused");
    assert!(site.run("clone web copy").contains("backup policy \"nightly\""));
    site.run("backup restore one --as plain --no-labels");
    assert!(site.json("show plain")["meta"]["labels"]["tier"].is_null());
    site.assert_refused("backup restore one --as twin --keep-identity", "still has the identity");
    let original = site.json("show web");
    site.run("delete web --yes");
    site.run("backup restore one --keep-identity");
    let restored = site.json("show web");
    assert_eq!(restored["spec"]["smbios_uuid"], original["meta"]["uid"]);
    assert!(restored["spec"]["nics"][0]["mac"].is_string(), "{restored:#}");
    site.assert_refused("backup restore one --as twin --keep-identity", "still has the identity");
}

#[test]
fn excluded_disks_protection_and_unexported_keys_are_respected() {
    let site = Site::start();
    site.run("volume create scratch --size 1MiB");
    site.run("volume attach scratch web");
    site.run("backup create web --name two --repository vault --exclude-disk scratch");
    site.run("backup restore two --as copy");
    assert_eq!(site.json("show copy")["spec"]["disks"].as_array().unwrap().len(), 1);
    site.run("set web --protected true");
    site.assert_refused("volume detach web-root web", "protected");
    site.run("backup delete one two --force --yes");
    site.assert_refused("backup key delete default --yes", "never exported");
}
