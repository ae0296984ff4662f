//! A QEMU VM from an OVA, a container and a vSphere VM, in one list and under the same verbs.

use novacron_lab::VsphereSimulator;
use serde_json::json;

use super::fixture::{FIRST, add, simulator_program};
use crate::containers::fixture::{start_host, web_server};
use crate::import::formats::write_ova;
use crate::support::daemon::{Daemon, novacron};

#[test]
fn the_same_verbs_work_on_a_qemu_vm_a_container_and_a_vsphere_vm() {
    let host = start_host("containerd");
    let simulator = VsphereSimulator::start_like(&simulator_program(), &host.command("true"));
    let (simulator, settings) = (simulator.unwrap(), host.path("novacron.toml"));
    std::fs::write(&settings, host.settings("containerd")).unwrap();
    let daemon = Daemon::stopped(&host.path("data"), &["--config", settings.to_str().unwrap()]);
    let mut daemon = daemon.with_command(host.command(novacron().get_program()));
    daemon.up();
    let run = |args: &str| daemon.run(&args.split(' ').collect::<Vec<_>>());

    let dir = tempfile::tempdir().unwrap();
    run(&format!("import {} app --start", write_ova(dir.path()).display()));
    daemon.wait_for_serial("app", "os has booted", 1);
    let image = host.build_image("web", &web_server()).unwrap();
    run(&format!("image import {} --name web", image.display()));
    run("launch web web --driver containerd --cpus 1 --memory 64MiB");
    add(&daemon, &simulator);
    run(&format!("hypervisor adopt vc1 {FIRST} --name db"));
    daemon.vm_until("db", "its state", |vm| vm["status"]["state"] == "running");

    let list = run("list");
    println!("{list}");
    for (name, driver) in [("app", "qemu"), ("web", "containerd"), ("db", "vsphere")] {
        let row = list.lines().find(|row| row.starts_with(name)).unwrap();
        assert!(row.contains(driver) && row.contains("running"), "{list}");
        for (verb, state) in [
            ("pause", "paused"),
            ("resume", "running"),
            ("restart --force --timeout 0s", "running"),
            ("stop --force --timeout 0s", "stopped"),
            ("set --memory 256MiB", "stopped"),
            ("start", "running"),
        ] {
            run(&format!("{verb} {name}"));
            assert_eq!(daemon.vm(name)["status"]["state"], state, "{verb} {name}");
        }
        run(&format!("vm metrics {name}"));
        run(&format!("delete {name} --force --unprotect --yes"));
    }
    assert_eq!(daemon.json(&["list"]), json!([]));
}
