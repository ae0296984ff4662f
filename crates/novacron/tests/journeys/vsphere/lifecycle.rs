//! The everyday verbs, discovery and adoption.

use novacron_lab::VsphereSimulator;
use serde_json::json;

use super::fixture::{FIRST, Fixture, SECOND, with_password};

#[test]
fn a_vm_goes_through_its_whole_lifecycle() {
    let fixture = Fixture::start(&[]);
    fixture.run("create web --driver vsphere --cpus 1 --memory 256MiB --disk 1GiB");
    let id = fixture.counterpart("web");
    let power = || fixture.property(&id, "runtime.powerState");
    for (verb, state) in [
        ("start", "poweredOn"),
        ("pause", "suspended"),
        ("resume", "poweredOn"),
        ("reset", "poweredOn"),
        ("restart", "poweredOn"),
        ("stop", "poweredOff"),
    ] {
        fixture.run(&format!("{verb} web"));
        assert_eq!(power(), state, "{verb}");
    }
    fixture.run("set web --cpus 2 --memory 512MiB");
    fixture.run("start web");
    assert_eq!(fixture.property(&id, "config.hardware.numCPU"), "2");
    assert_eq!(fixture.property(&id, "config.hardware.memoryMB"), "512");

    let node = || fixture.daemon.vm("web")["status"]["placement"]["node"].clone();
    let before = (node(), fixture.property(&id, "runtime.host"));
    fixture.run("migrate web");
    assert!(node() != before.0 && fixture.property(&id, "runtime.host") != before.1);

    fixture.modifications();
    fixture.run("snapshot create web before");
    fixture.run("snapshot restore web before --stop --yes");
    fixture.run("snapshot delete web before --yes");
    let calls = fixture.modifications().join(",");
    for method in ["CreateSnapshot_Task", "RevertToSnapshot_Task", "RemoveSnapshot_Task"] {
        assert_eq!(calls.matches(method).count(), 1, "{calls}");
    }
    assert_eq!(power(), "poweredOn");

    fixture.run("clone web copy");
    assert_ne!(fixture.counterpart("copy"), id);
    assert!(fixture.fails_with(1, "exec web -- true").contains("vsphere"));
    fixture.run("delete web copy --force --yes");
    let is_original = |vms: &serde_json::Value| vms.as_array().unwrap().len() == 2;
    fixture.daemon.until(&["hypervisor", "vms", "vc1"], "only the first VMs", is_original);
    fixture.run("hypervisor delete vc1 --yes");
    assert_eq!(fixture.daemon.json(&["node", "list"]).as_array().unwrap().len(), 1);
}

#[test]
fn only_adopted_vms_are_modified_and_outside_changes_stay() {
    let fixture = Fixture::start(&[]);
    assert_eq!(fixture.daemon.json(&["list"]), json!([]));
    fixture.run(&format!("hypervisor adopt vc1 {FIRST} --name db"));
    let id = fixture.counterpart("db");
    fixture.wait_for_state("db", "running");
    assert!(fixture.fails_with(4, &format!("hypervisor adopt vc1 {id}")).contains("already"));
    assert!(fixture.fails_with(4, "delete db --force --yes").contains("protected"));
    assert!(fixture.fails_with(4, "hypervisor delete vc1 --yes").contains("\"db\""));
    assert_eq!(fixture.modifications(), [""; 0]);

    fixture.outside("PowerOffVM_Task", &id, "");
    fixture.outside("ReconfigVM_Task", &id, "<spec><memoryMB>64</memoryMB></spec>");
    fixture.daemon.vm_until("db", "the outside changes", |vm| {
        vm["spec"]["run"] == "stopped" && vm["spec"]["memory"] == 64 << 20
    });
    assert!(fixture.run("events").contains("changed outside"));
    assert_eq!(fixture.modifications().len(), 2);

    fixture.run("start db");
    fixture.run("hypervisor release vc1 db --yes");
    assert_eq!(fixture.modifications(), [format!("PowerOnVM_Task {id}")]);
    assert_eq!(fixture.daemon.json(&["list"]), json!([]));

    // A VM that is destroyed outside is reported, and not created again.
    fixture.run(&format!("hypervisor adopt vc1 {SECOND} --name gone"));
    let id = fixture.counterpart("gone");
    fixture.outside("PowerOffVM_Task", &id, "");
    fixture.outside("Destroy_Task", &id, "");
    fixture.wait_for_state("gone", "failed");
    assert!(fixture.fails_with(4, "start gone").contains("no longer exists"));
    fixture.run("delete gone --unprotect --yes");
    assert_eq!(fixture.modifications().len(), 2);
}

#[test]
fn cpu_and_memory_use_are_recorded() {
    let fixture = Fixture::start(&[]);
    fixture.run(&format!("hypervisor adopt vc1 {FIRST} --name db"));
    // The simulator reports 1,147 of 2,294 MHz.
    let is_half = |cpu: &serde_json::Value| cpu.as_u64().is_some_and(|it| it.abs_diff(500) < 50);
    let top = fixture.daemon.until(&["top"], "half a CPU", |top| is_half(&top[0]["now"]["cpu"]));
    assert_eq!(top[0]["now"]["memory"], 24 << 20);
}

#[test]
fn tenants_clone_only_templates_and_only_in_allowed_projects() {
    let fixture = Fixture::start(&[]);
    let launch = format!("launch {FIRST} web --driver vsphere --cpus 2 --memory 128MiB");
    assert!(fixture.fails_with(2, &launch).contains("no template"));
    let id = fixture.id_of(FIRST);
    fixture.outside("PowerOffVM_Task", &id, "");
    fixture.outside("MarkAsTemplate", &id, "");
    // The simulator does not report this property to change feeds, so a new session reads it.
    fixture.simulator.request("/test/expire", &[]).unwrap();
    let path = ["hypervisor", "vms", "vc1"];
    fixture.daemon.until(&path, "a template", |vms| vms.to_string().contains("\"template\":true"));
    fixture.run(&launch);
    let info = &fixture.daemon.vm("web")["status"]["remote"]["vm"];
    assert_eq!((&info["cpus"], &info["power"]), (&json!(2), &json!("running")));

    fixture.run("project create team");
    assert!(fixture.fails_with(2, &format!("--project team {launch}")).contains("may use no"));
    let other_network = "create x --driver vsphere --network DC0_DVPG0";
    assert!(fixture.fails_with(2, other_network).contains("offers no network"));
    fixture.run("hypervisor set vc1 --network DC0_DVPG0");
    fixture.run(other_network);
    assert!(fixture.run("show x").contains(" on DC0_DVPG0"));
}

#[test]
fn a_standalone_esxi_host_works_without_clones() {
    let fixture = Fixture::start(&["-esx"]);
    fixture.run("create web --driver vsphere --cpus 1 --memory 256MiB");
    fixture.run("start web");
    assert!(fixture.fails_with(1, "clone web copy").contains("cannot clone"));
    fixture.run("delete web copy --force --yes");
}

#[test]
fn a_vm_is_not_adopted_again_through_a_second_registration() {
    let fixture = Fixture::start(&[]);
    let args = fixture.simulator.add_args("vc2");
    assert!(with_password(&fixture.daemon, &args, VsphereSimulator::PASSWORD).status.success());
    fixture.run(&format!("hypervisor adopt vc1 {FIRST} --name db"));
    let again = format!("hypervisor adopt vc2 {FIRST} --name again");
    assert!(fixture.fails_with(4, &again).contains("managed already"));
    fixture.run(&format!("hypervisor adopt vc2 {SECOND} --name other"));
    fixture.run("hypervisor release vc1 db -y");
    fixture.run(&again);
}

#[test]
fn an_unknown_datastore_is_reported_and_an_empty_name_restores_the_default() {
    let fixture = Fixture::start(&[]);
    let add = [fixture.simulator.add_args("vc2"), vec!["--datastore", "absent"]].concat();
    let refused = with_password(&fixture.daemon, &add, VsphereSimulator::PASSWORD);
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(message.contains("has no datastore \"absent\""), "{message}");
    assert!(message.contains("choose from LocalDS_0"), "{message}");
    assert_eq!(refused.status.code(), Some(2));
    assert_eq!(fixture.daemon.json(&["hypervisor", "list"]).as_array().unwrap().len(), 1);

    let show = ["hypervisor", "show", "vc1"];
    fixture.run("hypervisor set vc1 --datastore absent");
    let status = fixture.daemon.json(&show)["status"].clone();
    assert!(status["state"] == "ready" && status["reason"].to_string().contains("absent"));
    let mut edit = fixture.daemon.command();
    edit.env("VISUAL", "sed -i s/absent/LocalDS_0/").args(["hypervisor", "edit", "vc1"]);
    assert!(edit.status().unwrap().success());
    let edited = fixture.daemon.until(&show, "its login", |vc1| vc1["status"]["state"] == "ready");
    assert!(edited["spec"]["datastore"] == "LocalDS_0" && edited["status"]["reason"].is_null());

    fixture.run("hypervisor set vc1 --datastore absent");
    fixture.daemon.run(&["hypervisor", "set", "vc1", "--datastore", ""]);
    fixture.run("create web --driver vsphere --cpus 1 --memory 256MiB --disk 1GiB");
}
