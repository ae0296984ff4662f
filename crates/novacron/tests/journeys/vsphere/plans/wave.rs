//! Plans that succeed.

use super::{DISK, Fixture, MIB, entry_of, noise};
use crate::backup::boot_tests::bootable_disk;
use crate::storage::encryption::{MARKER, decrypted, files_with};
use crate::support::daemon::eventually;

#[test]
fn ten_vms_arrive_with_their_final_bytes_and_one_is_rolled_back() {
    let fixture = Fixture::start(&[]);
    let options = |number: usize| {
        if number < 2 { "disk=4194304&folder=prod/web/eu" } else { "folder=prod/web" }
    };
    let sources: Vec<_> = (0..10).map(|n| fixture.source(&format!("web{n}"), options(n))).collect();
    let bystander = fixture.source("other", "folder=prod/web2");
    for source in &sources {
        fixture.set_guest(source, "busy=true");
    }
    let nodes = fixture.daemon.json(&["node", "list"]);
    let mut nodes = nodes.as_array().unwrap().iter().filter_map(|n| n["meta"]["name"].as_str());
    let node = nodes.find(|name| !name.starts_with("vc1")).unwrap();
    fixture.run(&format!("node set {node} --cpu-overcommit 16"));
    fixture.create_plan("--vm web7=db --folder /prod/web --max-concurrent 3");
    let names: Vec<_> =
        (0..10).map(|n| if n == 7 { "db".to_owned() } else { format!("web{n}") }).collect();
    assert!(fixture.run("import-plan check wave").contains("warm"));
    assert_eq!(fixture.daemon.json(&["list"]), serde_json::json!([]));

    fixture.run("import-plan start wave");
    assert!(sources.iter().all(|source| fixture.is_on(source) && fixture.snapshots(source) == "0"));
    assert!(fixture.entry("db")["expected_downtime_ms"].is_u64());
    for command in
        ["start db", "clone db twin", "snapshot create db early", "volume export db-root -"]
    {
        assert!(fixture.fails_with(4, command).contains("being imported"), "{command}");
    }
    fixture.run("set db --memory 128MiB");
    let vault = tempfile::tempdir().unwrap();
    fixture.run(&format!("repository create vault --path {}", vault.path().join("a").display()));
    fixture.run("backup policy create all --repository vault --paused");
    let covered = || fixture.run("backup policy show all").contains("web9");
    assert!(!covered());

    fixture.modifications();
    fixture.run("import-plan cutover wave");
    let calls = fixture.modifications();
    let first_shutdown = calls.iter().find(|call| call.starts_with("ShutdownGuest"));
    assert_eq!(first_shutdown, Some(&format!("ShutdownGuest {}", sources[7].id)));
    assert!(fixture.is_on(&bystander) && calls.iter().all(|call| !call.starts_with("Destroy")));
    fixture.daemon.wait_for_serial("db", "web7 has booted", 1);
    assert!(fixture.entry("db")["downtime_ms"].is_u64());
    eventually("the policy's coverage", covered);

    fixture.set_guest(&sources[3], "busy=false");
    fixture.run("import-plan rollback wave --vm web3 --force");
    assert!(fixture.is_on(&sources[3]) && fixture.entry("web3")["state"] == "rolled_back");
    assert_eq!(fixture.daemon.vm("web3")["status"]["state"], "stopped");
    assert!(fixture.fails_with(4, "start web3").contains("while its source"));
    assert!(
        fixture.fails_with(4, "import-plan cutover wave --vm web3").contains("cannot be cut over")
    );
    fixture.outside("PowerOffVM_Task", &sources[3].id, "");
    for (name, source) in names.iter().zip(&sources) {
        fixture.assert_same_disks(name, source);
    }
    fixture.run("import-plan delete wave --yes");
    assert_eq!(fixture.daemon.json(&["list"]).as_array().unwrap().len(), 10);
}

#[test]
fn a_vm_is_copied_into_encrypted_volumes() {
    let fixture = Fixture::start(&[]);
    fixture.run("project set default --encrypt-volumes true");
    let source = fixture.source("db", "");
    fixture.simulator.write(&source, "offset=0", &bootable_disk("db")[..512]).unwrap();
    let marker = MARKER.repeat(512);
    fixture.simulator.write(&source, &format!("offset={}", 8 * MIB), marker.as_bytes()).unwrap();
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db");
    for step in ["start", "test", "cutover"] {
        fixture.run(&format!("import-plan {step} wave"));
    }
    fixture.daemon.wait_for_serial("db", "db login:", 1);
    fixture.run("stop db --force --timeout 0s");
    assert_eq!(files_with(MARKER, &[fixture.daemon.data()]), "");
    assert!(decrypted(&fixture.daemon, "db-root") == std::fs::read(&source.disks[0]).unwrap());
}

#[test]
fn only_allocated_and_changed_ranges_are_read() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "disk=1073741824");
    fixture.create_plan("--pattern d?");
    fixture.run("import-plan start wave");
    let first = fixture.simulator.take_sent().unwrap();
    assert!((10 << 20..11 << 20).contains(&first), "{first}");

    fixture.simulator.write(&source, "disk=1&offset=536870912", &noise(1, MIB)).unwrap();
    fixture.simulator.write(&source, "offset=1048576", &vec![0; MIB]).unwrap();
    fixture.run("import-plan cutover wave");
    assert_eq!(fixture.simulator.take_sent().unwrap(), 2 << 20);
}

#[test]
fn a_comparison_corrects_what_the_tracking_has_missed() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.create_plan("--vm db --verify");
    fixture.run("import-plan start wave");
    fixture.simulator.write(&source, "offset=8388608&untracked", &noise(1, 64 << 10)).unwrap();
    assert!(fixture.run("import-plan cutover wave").contains("corrected 64 KiB"));
    fixture.assert_same_disks("db", &source);
}

#[test]
fn disks_on_vsan_and_independent_disks_are_copied_cold() {
    let fixture = Fixture::start(&[]);
    let [on_vsan, independent] = [("a", "vsan&disk=4194304"), ("b", "independent")]
        .map(|(name, options)| fixture.source(name, options));
    fixture.create_plan("--vm a --verify");
    let check = fixture.run("import-plan check wave");
    assert!(check.contains("cold") && check.contains("has no flat files"), "{check}");
    fixture.run("import-plan set wave --vm a,b --cold");
    fixture.modifications();
    fixture.run("import-plan start wave");
    assert!(fixture.fails_with(4, "import-plan test wave --vm a").contains("only at its cutover"));
    assert_eq!(fixture.modifications(), [""; 0]);
    fixture.set_guest(&on_vsan, "busy=true");
    assert!(fixture.run("import-plan cutover wave").contains("no differences"));
    fixture.assert_same_disks("a", &on_vsan);
    fixture.assert_same_disks("b", &independent);

    fixture.run("delete a --yes");
    fixture.run("import --from vc1 a again");
    fixture.assert_same_disks("again", &on_vsan);
}

#[test]
fn a_scheduled_cutover_waits_and_can_be_withdrawn() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.create_plan("--vm db");
    fixture.run("import-plan start wave");
    let task = fixture.daemon.json(&["import-plan", "cutover", "wave", "--at", "in 2h"]);
    assert!(fixture.run("import-plan show wave").contains("scheduled for"));
    fixture.run(&format!("task cancel {}", task["meta"]["name"].as_str().unwrap()));
    fixture.wait_for_entry("db", "ready");

    fixture.daemon.run(&["import-plan", "cutover", "wave", "--at", "in 4s", "--keep-stopped"]);
    assert!(fixture.is_on(&source));
    fixture.wait_for_entry("db", "completed");
    assert_eq!(fixture.daemon.vm("db")["status"]["state"], "stopped");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn copies_keep_to_the_limits_of_their_plan_and_show_their_progress() {
    let fixture = Fixture::start(&[]);
    for name in ["a", "b"] {
        fixture.source(name, "");
    }
    fixture.create_plan("--vm a,b --max-concurrent 1 --bandwidth 1MiB");
    fixture.run_until("read&skip=1", "start");
    let plan = fixture.daemon.json(&["import-plan", "show", "wave"]);
    assert!(
        entry_of(&plan, "a")["state"] == "copying" && entry_of(&plan, "b")["state"] == "pending"
    );
    assert!(fixture.simulator.take_sent().unwrap() < DISK as u64 / 4);
    let query =
        "{ bulkImportProgress(project: \"default\", name: \"wave\") { vms { name activity } } }";
    let progress = fixture.daemon.graphql(query).to_string();
    assert!(progress.contains("copying disks"), "{progress}");
    fixture.run("import-plan set wave --bandwidth 0");
    fixture.control("release");
    fixture.wait_for_entry("b", "ready");
}
