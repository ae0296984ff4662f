//! The virtual hardware that Windows depends on, as a Linux guest sees it.

use std::collections::BTreeSet;
use std::path::Path;

use crate::backup::fixture::create_repository;
use crate::cluster::membership::{server, token};
use crate::migration::qemu_versions::old_qemu_settings;
use crate::support::daemon::{Daemon, pid_of};

const RESTART: &str = "restart web --timeout 0s --force --yes";

fn run(daemon: &Daemon, line: &str) -> String {
    daemon.run(&line.split_whitespace().collect::<Vec<_>>())
}

fn launch(daemon: &Daemon, options: &str) {
    daemon.import_micro();
    run(daemon, &format!("launch micro web --cpus 1 --memory 256MiB {options}"));
}

/// The voter `a` and the worker `w`.
fn two_nodes(dir: &Path) -> [Daemon; 2] {
    let mut voter = server(dir, "a", &[]);
    voter.up();
    let mut worker = server(dir, "w", &["--join", &token(&voter, &["--role", "worker"])]);
    worker.up();
    voter.until(&["node", "show", "w"], "ready", |node| node["status"]["state"] == "ready");
    [voter, worker]
}

#[test]
fn the_hpet_and_the_sleep_states_go_only_with_hardware_version_2() {
    let daemon = Daemon::start();
    launch(&daemon, "--preset windows --hardware-version 1");
    let list = "cd /sys/firmware/acpi/tables; echo -n $(ls | grep HPET; strings DSDT | grep -o '^_S[345]_')";
    assert_eq!(daemon.sh("web", list), "HPET _S3_ _S4_ _S5_");

    run(&daemon, "set web --hardware-version 2");
    run(&daemon, RESTART);
    assert_eq!(daemon.sh("web", list), "_S5_");
}

/// Reads the ID as Windows does. ACPI's `VGIA` has the address of its page (QEMU's
/// `docs/specs/vmgenid.rst`).
fn generation_id(daemon: &Daemon, vm: &str) -> String {
    let tables = daemon.sh(vm, "cat /sys/firmware/acpi/tables/SSDT* | xxd -p").replace('\n', "");
    let (_, after_name) = tables.split_once("564749410c").expect("the guest has no VGIA");
    let address = u32::from_str_radix(&after_name[..8], 16).unwrap().swap_bytes() + 40;

    let id = daemon.sh(vm, &format!("devmem {address} 64; devmem {} 64", address + 8));
    assert_eq!(id.lines().count(), 2, "{id}");
    id
}

#[test]
fn the_generation_id_changes_exactly_when_the_disks_go_back_or_are_copied() {
    let dir = tempfile::tempdir().unwrap();
    let [a, _worker] = &two_nodes(dir.path());
    create_repository(a, &dir.path().join("vault"));
    launch(a, "--disk 32MiB --node a");

    let mut current = generation_id(a, "web");
    let mut seen = BTreeSet::from([current.clone()]);
    let stop = "stop web --timeout 0s --force --yes";
    for (commands, changes) in [
        (&["migrate web --to w"][..], false),
        (&["snapshot create web one --memory", "backup create web --name one", RESTART], false),
        (&["snapshot restore web one --stop --yes"], true),
        (&["snapshot restore web one --stop --yes"], true),
        (&["snapshot restore web one --no-memory --stop --yes"], true),
        (&["snapshot delete web one --yes", "migrate web --to a"], false),
        (&[stop, "backup restore one --in-place --yes", "start web"], true),
        (&[stop, "vm rename web old", "vm rename old web", "start web"], false),
        (&[stop, "vm rename web old", "clone old web", "start web"], true),
    ] {
        for command in commands {
            run(a, command);
        }
        let before = std::mem::replace(&mut current, generation_id(a, "web"));
        assert_eq!(current != before, changes, "{commands:?}");
        assert_eq!(seen.insert(current.clone()), changes, "{commands:?}");
    }
}

#[test]
fn only_a_windows_vm_keeps_its_machine_type_through_an_upgrade_of_qemu() {
    let dir = tempfile::tempdir().unwrap();
    let settings = old_qemu_settings(dir.path());
    let mut daemon = Daemon::start_with(&["--config", &settings]);
    run(&daemon, "create linux --memory 64MiB --disk 8MiB");
    run(&daemon, "create web --memory 64MiB --disk 8MiB --preset windows");

    daemon.stop();
    std::fs::write(&settings, "").unwrap();
    daemon.up();
    run(&daemon, "start linux web");
    let machine_type =
        |vm| daemon.vm(vm)["status"]["runtime"]["hardware"]["platform"]["machine_type"].take();
    assert_eq!(machine_type("web"), "pc-q35-7.2");
    assert_ne!(machine_type("linux"), "pc-q35-7.2");

    let refused = daemon.fails_with(2, &["set", "web", "--machine-type", "q35,smm=off"]);
    assert!(refused.contains("no node has the machine type"), "{refused}");
    run(&daemon, "set web --machine-type latest");
    run(&daemon, RESTART);
    assert_eq!(machine_type("web"), machine_type("linux"));
}

#[test]
fn an_answer_file_is_a_secret_that_reaches_the_guests_of_a_template() {
    let dir = tempfile::tempdir().unwrap();
    let [a, _worker] = &two_nodes(dir.path());
    a.import_micro();

    // As Windows PowerShell saves it.
    let text =
        "\u{feff}<?xml version=\"1.0\" encoding=\"utf-16\"?>\r\n<unattend>Pässword</unattend>";
    let file = dir.path().join("answers.xml");
    std::fs::write(&file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
        .unwrap();
    run(a, "create model --image micro --cpus 1 --memory 256MiB --disk 8MiB");
    run(
        a,
        &format!("template create desktop --from model --no-disks --unattend {}", file.display()),
    );
    run(a, "template launch desktop web --node a");
    for command in ["show web", "template show desktop", "audit list"] {
        assert!(!run(a, &format!("{command} -o json")).contains("Pässword"), "{command}");
    }

    run(a, "migrate web --to w");
    // The guest's kernel has no driver for SATA.
    let open_cd = || {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", pid_of(&a.vm("web")))).unwrap();
        let mut files = descriptors.flat_map(|entry| entry.unwrap().path().read_link());
        files.find(|path| path.to_string_lossy().ends_with("unattend.iso"))
    };
    let image = std::fs::read(open_cd().unwrap()).unwrap();
    assert!(String::from_utf8_lossy(&image).contains(
        "\"utf-8\"?>
<unattend>Pässword</unattend>"
    ));

    run(a, "set web --no-unattend");
    run(a, "migrate web --to a");
    assert_eq!(open_cd(), None);
}
