//! What a plan refuses before it copies a byte.

use serde_json::{Value, json};

use super::Fixture;
use crate::support::daemon::novacron;

/// The output of a check that must fail.
fn failed_check(fixture: &Fixture) -> String {
    let output = fixture.daemon.cli(&["import-plan", "check", "wave"]);
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_check_finds_every_problem_and_a_start_then_changes_nothing() {
    let fixture = Fixture::start(&[]);
    let guest = |name: &str, options: &str| {
        fixture.guest(name, &format!("folder=all&disk=4194304&{options}"))
    };
    let [suspended, with_snapshot] = ["asleep", "snapped"].map(|name| guest(name, ""));
    fixture.outside("SuspendVM_Task", &suspended.id, "");
    fixture.outside("CreateSnapshot_Task", &with_snapshot.id, "<name>before-patch</name>");
    for (name, options) in [
        ("loose", "independent"),
        ("mapped", "rdm"),
        ("%D0%A1%D0%B5%D1%80%D0%B2%D0%B5%D1%80", ""),
        ("twin%20a", ""),
        ("twin_a", ""),
        ("taken", ""),
        ("huge", "memory=4194304"),
        ("wide", "disk=8796093022208"),
    ] {
        guest(name, options);
    }
    fixture.run("create taken --memory 64MiB");
    fixture.run("import-plan create wave --from vc1 --folder /all --folder /none --vm ghost");
    assert!(failed_check(&fixture).contains("network \"VM Network\" is not mapped"));

    fixture.run("network create lan");
    fixture.daemon.run(&["import-plan", "set", "wave", "--network", "VM Network=lan"]);
    let check = failed_check(&fixture);
    for problem in [
        "no VM \"ghost\"",
        "no VM is in folder \"/none\"",
        "asleep: the source is suspended",
        "snapped: the source has the snapshot \"before-patch\"",
        "is independent",
        "is a raw device mapping",
        "no name can be derived from \"Сервер\"",
        "twin_a: VM \"twin-a\" exists already",
        "taken: VM \"taken\" exists already",
        "error: huge: ",
        "but the import may need",
    ] {
        assert!(check.contains(problem), "{problem} is missing:\n{check}");
    }
    fixture.modifications();
    assert!(!fixture.daemon.cli(&["import-plan", "start", "wave"]).status.success());
    assert_eq!(fixture.modifications(), [""; 0]);
    assert_eq!(fixture.daemon.json(&["import-plan", "show", "wave"])["status"]["vms"], json!([]));
}

#[test]
fn a_check_after_the_start_counts_what_is_still_to_be_copied() {
    let fixture = Fixture::start(&[]);
    fixture.guest("wide", "disk=8796093022208");
    fixture.create_plan("--vm wide --cold");
    fixture.run("import-plan start wave --ignore-capacity");
    assert!(failed_check(&fixture).contains("but the import may need"));
}

#[test]
fn a_vm_leaves_a_started_plan_when_it_is_deselected_and_its_copy_is_deleted() {
    let fixture = Fixture::start(&[]);
    let [kept, dropped] = ["a", "b"].map(|name| fixture.guest(name, "disk=4194304"));
    fixture.create_plan("--vm a,b");
    fixture.run("import-plan start wave");
    fixture.run("import-plan set wave --vm a");
    assert!(fixture.run("import-plan check wave").contains("b: it is no longer selected"));
    fixture.run("delete b --yes");
    fixture.run("import-plan cutover wave");
    assert!(!fixture.is_on(&kept) && fixture.is_on(&dropped));
}

#[test]
fn the_vms_of_a_plan_count_against_a_quota_together() {
    let fixture = Fixture::start(&[]);
    for name in ["a", "b"] {
        fixture.guest(name, "disk=4194304");
    }
    fixture.run("quota set --hard vms=1");
    fixture.create_plan("--vm a,b");
    let check = failed_check(&fixture);
    assert!(check.contains("error: b: ") && !check.contains("error: a: "), "{check}");
}

#[test]
fn a_tenant_can_read_a_plan_but_cannot_use_the_hypervisor() {
    let fixture = Fixture::start(&[]);
    fixture.guest("db", "disk=4194304&off");
    fixture.create_plan("--vm db");
    fixture.run("user create ann --service");
    fixture.run("role grant admin --user ann --project default");
    let token: Value = fixture.daemon.json(&["token", "create", "ann", "--user", "ann"]);
    let secret = token["secret"].as_str().unwrap();
    let home = tempfile::tempdir().unwrap();
    let exit_code = |line: &str| {
        let mut command = novacron();
        command.env("HOME", home.path()).env_remove("XDG_CONFIG_HOME");
        command.env("NOVACRON_TOKEN", secret).args(line.split(' ')).output().unwrap().status.code()
    };
    assert_eq!(exit_code(&format!("context add here {}", fixture.daemon.base_url())), Some(0));
    let exit_code = |line: &str| exit_code(&format!("{line} --context here"));
    assert_eq!(exit_code("import-plan show wave"), Some(0));
    for verb in ["check", "start", "test", "cutover", "rollback", "delete --yes", "set --pattern *"]
    {
        assert_eq!(exit_code(&format!("import-plan {verb} wave")), Some(5), "{verb}");
    }
    assert_eq!(exit_code("import-plan create own --from vc1 --vm db"), Some(5));
}

#[test]
fn a_cold_plan_that_may_not_read_the_datastore_never_shuts_its_source_down() {
    let fixture = Fixture::start(&[]);
    fixture.source("db", "vmfs6");
    fixture.create_plan("--vm db --cold");
    fixture.control("deny?privilege=Datastore.FileManagement");
    assert!(failed_check(&fixture).contains("Datastore.FileManagement"));
    fixture.fails_with(4, "import-plan start wave");

    // The privilege is lost between the start and the cutover.
    fixture.control("deny");
    fixture.run("import-plan start wave");
    fixture.control("deny?privilege=Datastore.FileManagement");
    assert!(fixture.fails_with(1, "import-plan cutover wave").contains("403"));
    assert_eq!(fixture.take_call_count("ShutdownGuest"), 0);
}

#[test]
fn a_check_names_only_the_missing_privileges_that_the_plan_needs() {
    let fixture = Fixture::start(&[]);
    fixture.guest("db", "disk=4194304");
    fixture.create_plan("--vm db");
    fixture.control("deny?privilege=VirtualMachine.State.RemoveSnapshot&privilege=VApp.Export");
    let check = failed_check(&fixture);
    assert!(check.contains("RemoveSnapshot") && !check.contains("VApp.Export"), "{check}");

    fixture.run("import-plan set wave --cold");
    let check = fixture.run("import-plan check wave");
    assert!(!check.contains("cannot be checked"), "{check}");
}

#[test]
fn a_free_licence_allows_only_the_cold_copy_of_a_stopped_vm() {
    let fixture = Fixture::start(&["-esx"]);
    fixture.guest("db", "disk=4194304");
    fixture.guest("old", "disk=4194304&off");
    fixture.control("free-licence");
    fixture.create_plan("--vm db,old --cold");

    let check = fixture.run("import-plan check wave");
    assert_eq!(check.matches("the host's free licence").count(), 1, "{check}");

    fixture.run("import-plan start wave");
    let error = fixture.fails_with(1, "import-plan cutover wave");
    assert!(error.contains("free licence"), "{error}");
}
