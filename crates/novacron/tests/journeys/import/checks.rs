//! What a dry run finds, and what an import keeps of a VM's identity.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::support::boot_sector::disk_that_prints;
use crate::support::daemon::Daemon;

fn write(dir: &Path, name: &str, text: &str) -> String {
    fs::write(dir.join(name), text).unwrap();
    dir.join(name).to_str().unwrap().to_owned()
}

#[test]
fn a_dry_run_fails_as_the_import_would() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let too_large = write(dir.path(), "1.conf", "name: big\nmemory: 128\ncores: 200\n");
    let exit_code =
        |flags: &[&str]| daemon.cli(&[&["import", &too_large], flags].concat()).status.code();
    assert!(exit_code(&["--dry-run"]) == exit_code(&[]) && exit_code(&[]) != Some(0));

    let memory = daemon.json(&["node", "list"])[0]["status"]["report"]["memory"].as_u64().unwrap();
    let half = format!("memory: {}\n", (memory >> 20) * 6 / 10);
    let half = write(dir.path(), "2.conf", &half);
    daemon.run(&["import", &half, "first"]);
    daemon.run(&["set", "first", "--reserve-when-stopped", "true"]);
    daemon.run(&["import", &half, "second", "--dry-run"]);
    let refusal = daemon.fails_with(4, &["import", &half, "second", "--dry-run", "--start"]);
    assert!(refusal.contains("no node fits"), "{refusal}");
}

#[test]
fn a_second_import_after_a_deletion_has_the_new_data() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let conf = write(dir.path(), "100.conf", "name: db\nmemory: 64\nscsi0: local:d.raw\n");
    fs::write(dir.path().join("d.raw"), disk_that_prints("rehearsal")).unwrap();
    daemon.run(&["import", &conf]);
    daemon.run(&["delete", "db", "--yes"]);
    fs::write(dir.path().join("d.raw"), disk_that_prints("cutover")).unwrap();
    let refusal = daemon.fails_with(4, &["import", &conf, "--image", "db", "--dry-run"]);
    assert!(refusal.contains("exists already"), "{refusal}");
    daemon.run(&["import", &conf, "--start"]);
    daemon.wait_for_serial("db", "cutover", 1);
}

#[test]
fn the_uuid_and_interface_names_are_kept_or_reported() {
    const UUID: &str = "11111111-2222-4333-8444-555555555555";
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let conf =
        format!("name: dc\nmemory: 64\nsmbios1: uuid={UUID}\nvmgenid: {UUID}\nnet0: virtio\n");
    let conf = write(dir.path(), "100.conf", &conf);
    let plan: Value = daemon.json(&["import", &conf, "--dry-run"]);
    let changes = plan["changes"].to_string();
    assert_eq!(plan["spec"]["smbios_uuid"], UUID);
    assert!(changes.contains("generation ID") && changes.contains("new name"), "{changes}");
    assert!(
        daemon.json(&["import", &conf, "--dry-run", "--new-uuid"])["spec"]["smbios_uuid"].is_null()
    );

    daemon.run(&["import", &conf]);
    let second = daemon.json(&["import", &conf, "dc-2", "--dry-run"]);
    assert!(second["warnings"].to_string().contains("has the same UUID"), "{second}");

    let vmx = "displayName = \"Büro 1\"\nmemSize = \"64\"\nethernet0.present = \"TRUE\"\n\
               ethernet0.pciSlotNumber = \"192\"\n";
    let vmx = write(dir.path(), "a.vmx", vmx);
    assert!(daemon.run(&["import", &vmx, "--dry-run"]).contains("ens192"));
    daemon.run(&["import", &vmx, "--start"]);
    assert_eq!(daemon.vm("buro-1")["spec"]["nics"][0]["pci_slot"], 192);
}
