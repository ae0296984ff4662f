//! Immutable backups survive someone who has the bucket's credentials.

use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use novacron_model::Time;
use serde_json::{Value, json};

use super::fixture::{assert_same, back_up, volume_content};
use super::recovery::create_vm;
use super::s3::S3Server;
use crate::identity::tenants::split_args;
use crate::support::daemon::{Daemon, run_on_host};
use crate::support::web_server::Authority;

const BUCKET: &str = "locked";

fn start_server(directory: &Path) -> S3Server {
    let server = S3Server::start(directory, None);
    server.request("PUT", BUCKET, &["-f", "-H", "x-amz-bucket-object-lock-enabled: true"]);
    server
}

fn connect(server: &S3Server, daemon: &Daemon, name: &str, period: &str) {
    let output = server.connect_as(daemon, name, BUCKET, &["--immutable", period]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// The key and the version ID of everything in the bucket whose key contains `part`.
fn versions(server: &S3Server, part: &str) -> Vec<[String; 2]> {
    let listing = server.request("GET", &format!("{BUCKET}?versions="), &["-f"]);
    let entries = listing.split("<Key>").skip(1).map(|entry| {
        let version = entry.split("<VersionId>").nth(1).unwrap();
        [entry, version].map(|text| text.split('<').next().unwrap().to_owned())
    });
    entries.filter(|[key, _]| key.contains(part)).collect()
}

/// Destroys every version that the server lets go, then overwrites every object and deletes every
/// second one.
fn destroy_everything(server: &S3Server) {
    let all = versions(server, "");
    for [key, version] in &all {
        let bypass = ["-H", "x-amz-bypass-governance-retention: true"];
        server.request("DELETE", &format!("{BUCKET}/{key}?versionId={version}"), &bypass);
    }
    for (number, [key, _]) in all.iter().enumerate() {
        server.request("PUT", &format!("{BUCKET}/{key}"), &["-f", "--data-binary", "ransom note"]);
        if number % 2 == 0 {
            server.request("DELETE", &format!("{BUCKET}/{key}"), &["-f"]);
        }
    }
}

/// Also waits for the packs, whose locks are rounded up by a tenth of the period.
fn wait_until_unlocked(data: &Value) {
    let until: Time = data["locked_until"].as_str().unwrap().parse().unwrap();
    let until = Duration::from_millis(until.0.unsigned_abs()) + Duration::from_secs(2);
    std::thread::sleep(until.saturating_sub(UNIX_EPOCH.elapsed().unwrap()));
}

/// A new cluster with the repository and the old cluster's key, and the errors of its scan.
fn new_cluster(server: &S3Server, old: &Daemon, directory: &Path) -> (Daemon, Vec<String>) {
    let key = directory.join("key");
    fs::write(&key, old.run(&["backup", "key", "export"])).unwrap();
    let new = Daemon::start();
    connect(server, &new, "vault", "1h");
    let scan =
        new.cli(&["backup", "key", "import", key.to_str().unwrap(), "--repository", "vault"]);
    let messages = String::from_utf8_lossy(&scan.stderr);
    let errors = messages.lines().filter(|line| line.starts_with("error:"));
    (new, errors.map(str::to_owned).collect())
}

#[test]
#[ignore = "needs MinIO on PATH; `make nightly AREA=backup` installs it"]
fn a_backup_and_the_older_packs_that_it_shares_outlast_deletion_and_overwriting() {
    let daemon = Daemon::start();
    let outside = tempfile::tempdir().unwrap();
    let server = start_server(outside.path());
    connect(&server, &daemon, "vault", "10s");
    let content = create_vm(&daemon, outside.path(), &[]);
    let first = back_up(&daemon, "first");
    let packs = versions(&server, "/packs/");
    daemon.run(&split_args("repository set vault --immutable 1h"));
    back_up(&daemon, "second");
    assert_eq!(versions(&server, "/packs/"), packs, "the second backup has no data of its own");
    assert_eq!(versions(&server, "/sessions/"), Vec::<[String; 2]>::new());
    let refusal = daemon.fails_with(4, &split_args("backup delete second --yes"));
    assert!(refusal.contains("is immutable until"), "{refusal}");

    wait_until_unlocked(&first);
    destroy_everything(&server);
    daemon.run(&split_args("backup restore second --name copy"));
    assert_same(&volume_content(&daemon, "copy-root"), &content, "on the same cluster");
    back_up(&daemon, "third");

    let (new, errors) = new_cluster(&server, &daemon, outside.path());
    let unlocked = first["id"].as_str().unwrap();
    assert_eq!(errors, [format!(r#"error: repository "vault" has damaged backups: "{unlocked}""#)]);
    new.run(&split_args("backup restore second --name copy"));
    assert_same(&volume_content(&new, "copy-root"), &content, "on a new cluster");
    assert!(
        new.json(&split_args("backup show second"))["status"]["data"]["locked_until"].is_string()
    );
    new.run(&split_args("backup verify third"));
}

#[test]
#[ignore = "needs MinIO on PATH; `make nightly AREA=backup` installs it"]
fn space_is_freed_only_after_the_lock_has_ended() {
    let daemon = Daemon::start();
    let outside = tempfile::tempdir().unwrap();
    let server = start_server(outside.path());
    let refused = server.connect(&daemon, "backups", &["--immutable", "1d"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("the bucket has no Object Lock"));
    assert!(!server.request("GET", "backups", &["-f"]).contains("<Key>"));
    daemon.run(&split_args("repository delete vault --yes"));

    connect(&server, &daemon, "vault", "15s");
    create_vm(&daemon, outside.path(), &[]);
    daemon.run(&split_args(
        "backup policy create daily --vm web --repository vault --keep-last 1 --boot-test false",
    ));
    daemon.run(&split_args("backup policy run daily"));
    daemon.run(&split_args("backup policy run daily"));
    let backups = daemon.json(&split_args("backup list")).as_array().unwrap().clone();
    assert!(backups.len() >= 2, "the policy has expired an immutable backup");

    for backup in &backups {
        wait_until_unlocked(&backup["status"]["data"]);
        daemon.run(&["backup", "delete", backup["meta"]["name"].as_str().unwrap(), "--yes"]);
    }
    assert!(!versions(&server, "/packs/").is_empty());
    daemon.run(&split_args("backup prune --grace 0"));
    let left = versions(&server, "/namespaces/");
    let names: Vec<_> = left.iter().map(|[key, _]| key.rsplit('/').next().unwrap()).collect();
    assert_eq!(names, [".listed", "created", ".complete"]);
}

#[test]
#[ignore = "needs MinIO on PATH; `make nightly AREA=backup` installs it"]
fn a_copy_in_an_immutable_repository_is_locked_with_its_data() {
    let daemon = Daemon::start();
    let outside = tempfile::tempdir().unwrap();
    let server = start_server(outside.path());
    let local = outside.path().join("local");
    daemon.run(&["repository", "create", "local", "--path", local.to_str().unwrap()]);
    let content = create_vm(&daemon, outside.path(), &[]);
    assert!(back_up(&daemon, "first")["locked_until"].is_null());
    connect(&server, &daemon, "offsite", "1h");
    daemon.run(&split_args("backup sync --from local --to offsite"));
    destroy_everything(&server);
    let (new, errors) = new_cluster(&server, &daemon, outside.path());
    assert!(errors.is_empty(), "{errors:?}");
    new.run(&split_args("backup restore first --name copy"));
    assert_same(&volume_content(&new, "copy-root"), &content, "from the copy");
}

#[test]
#[ignore = "needs MinIO on PATH; `make nightly AREA=backup` installs it"]
fn foreign_objects_with_similar_names_or_unreadable_content_stop_no_restore() {
    let daemon = Daemon::start();
    let outside = tempfile::tempdir().unwrap();
    // SSE-C needs TLS.
    let server = S3Server::start(outside.path(), Some(&Authority::new("company")));
    server.create_locked_bucket(BUCKET);
    let flags = ["--immutable", "1h", "--ca", &server.ca_file];
    assert!(server.connect(&daemon, BUCKET, &flags).status.success());
    let content = create_vm(&daemon, outside.path(), &[]);
    back_up(&daemon, "first");
    let [pack, _] = versions(&server, "/packs/").remove(0);
    let body = "x".repeat(4096);
    // The writes are anonymous, because curl 7 signs the headers of SSE-C in the wrong order.
    let statement = json!({
        "Effect": "Allow", "Principal": "*", "Action": "s3:*",
        "Resource": format!("arn:aws:s3:::{BUCKET}/*"),
    });
    let policy = json!({"Version": "2012-10-17", "Statement": [statement]}).to_string();
    server.request("PUT", &format!("{BUCKET}?policy="), &["-f", "--data-binary", &policy]);
    let put = |key: &str, headers: &[&str]| {
        let url = format!("{}/{BUCKET}/{key}", server.url);
        let request = ["-sSf", "-XPUT", "--cacert", &server.ca_file, "--data-binary", &body, &url];
        run_on_host("curl", &[&request, headers].concat());
    };
    for [key, _] in versions(&server, "") {
        for suffix in ["%20", "%01", "%26"] {
            put(&format!("{key}{suffix}"), &[]);
        }
    }
    let own_key = [
        "-Hx-amz-server-side-encryption-customer-algorithm: AES256",
        "-Hx-amz-server-side-encryption-customer-key: a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s=",
        "-Hx-amz-server-side-encryption-customer-key-md5: mT2HRsMGJ5IX5C+0rreZ8Q==",
    ];
    let (namespace, _) = pack.split_once("/packs/").unwrap();
    put(&format!("{namespace}/packs/foreign-0-1"), &own_key);
    put(&format!("{namespace}/backups/foreign"), &own_key);

    daemon.run(&split_args("backup scan"));
    daemon.run(&split_args("backup restore first --name copy"));
    assert_same(&volume_content(&daemon, "copy-root"), &content, "beside foreign objects");
}

#[test]
#[ignore = "needs MinIO on PATH; `make nightly AREA=backup` installs it"]
fn no_repository_is_initialized_over_delete_markers() {
    let outside = tempfile::tempdir().unwrap();
    let server = start_server(outside.path());
    connect(&server, &Daemon::start(), "vault", "1h");
    for [key, _] in versions(&server, "") {
        server.request("DELETE", &format!("{BUCKET}/{key}"), &["-f"]);
    }
    let before = versions(&server, "");

    let refused = server.connect_as(&Daemon::start(), "vault", BUCKET, &[]);
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(message.contains("behind delete markers"), "{message}");
    assert_eq!(versions(&server, ""), before);
}
