//! What a node does and reports when its QEMU has known defects.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value, json};

use crate::large::{add_repository, run, volume_file};
use crate::migration::qemu_versions::old_qemu_settings;
use crate::support::daemon::{Daemon, novacron, run_on_host};

/// The problems about an object, as `severity: message`.
fn problems(daemon: &Daemon, name: &str) -> Vec<String> {
    let response = daemon.graphql("{ problems { items { severity message } } }");
    let items = response["problems"]["items"].as_array().unwrap();
    let lines = items.iter().map(|item| format!("{}: {}", item["severity"], item["message"]));
    lines.filter(|line| line.contains(&format!("\\\"{name}\\\""))).collect()
}

fn runtime(vm: &Value) -> &Value {
    &vm["status"]["runtime"]
}

#[test]
fn a_guest_without_the_workarounds_is_named_until_it_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let settings = old_qemu_settings(dir.path());

    // A QEMU that claims to be fixed gets the command line of release 0.4.0.
    let wrapper = dir.path().join("qemu");
    let honest = fs::read_to_string(&wrapper).unwrap();
    let claim = "[ \"$1\" = --version ] && exec echo QEMU emulator version 99.0.0\nexec";
    fs::write(&wrapper, honest.replace("exec", claim)).unwrap();
    // It cannot drop its privileges as the version that it claims could.
    fs::write(&settings, fs::read_to_string(&settings).unwrap() + "own_users = false\n").unwrap();

    let (daemon, _vault) = add_repository(Daemon::start_with(&["--config", &settings]));
    run(&daemon, "volume create data --size 1GiB");
    let file = volume_file(&daemon, "data");
    run_on_host("qemu-img", &["create", "-f", "qcow2", "-o", "extended_l2=on", &file, "1G"]);
    run(&daemon, "vm create web --image micro --cpus 1 --memory 256MiB");
    run(&daemon, "volume attach data web --bus sata");
    run(&daemon, "start web");

    let vm = daemon.vm_until("web", "its defects", |vm| runtime(vm)["qemu_defects"].is_array());
    let defects = runtime(&vm)["qemu_defects"].as_array().unwrap();
    for id in ["subcluster-zero-write", "sata-trim-deadlock", "io-thread-backup-crash"] {
        assert!(defects.contains(&json!(id)), "{defects:?}");
    }
    let [problem] = &problems(&daemon, "web")[..] else { panic!("{vm:#}") };
    assert!(problem.to_lowercase().starts_with("\"critical"), "{problem}");
    assert!(problem.ends_with("; restart the VM\""), "{problem}");

    for (command, defect) in [
        (["snapshot", "create", "web", "refused"], "subcluster-zero-write"),
        (["backup", "create", "web", "--name=refused"], "io-thread-backup-crash"),
    ] {
        let refused = daemon.cli(&command);
        let message = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && message.contains(defect), "{message}");
    }

    fs::write(&wrapper, honest).unwrap();
    run(&daemon, "restart web --timeout 0s --force --yes");
    run(&daemon, "snapshot create web after");
    run(&daemon, "backup create web --name after");
    let vm = daemon.vm("web");
    assert_eq!(runtime(&vm)["qemu_defects"], Value::Null);
    assert_eq!(runtime(&vm)["hardware"]["platform"]["disabled_features"], json!(["sata_trim"]));
}

#[test]
fn a_live_move_keeps_the_writes_of_its_first_moments() {
    let daemon = Daemon::start();
    daemon.import_micro();
    let other = tempfile::tempdir().unwrap();
    daemon.run(&["pool", "create", "other", "--path", other.path().to_str().unwrap()]);
    run(&daemon, "volume create data --size 256GiB --iops 200");

    // Each of these writes adds an L2 table, which lengthens the mirror's first scan.
    let file = volume_file(&daemon, "data");
    let scatter = ["bench", "-w", "-c", "510", "-s", "4k", "-o", "512M", "-S", "512M", &file];
    run_on_host("qemu-img", &scatter);
    run(&daemon, "launch micro web --cpus 1 --memory 256MiB --volume data");

    // BusyBox's `yes` is too slow on an emulated CPU, so the guest repeats a block of its output.
    daemon.sh("web", "yes | head -c 1048576 > /tmp/block");
    let data = "for _ in $(seq 64); do cat /tmp/block; done";

    // The guest allocates one cluster after another, where the scan begins.
    let write = "dd of=/dev/vda bs=64k iflag=fullblock oflag=direct";
    let writer = format!("{data} | {write}; touch /tmp/done");
    daemon.sh("web", &format!("({writer}) >/dev/null 2>&1 &"));
    run(&daemon, "volume move data --pool other");

    daemon.sh("web", "until [ -e /tmp/done ]; do sleep 0.1; done");
    run(&daemon, "volume set data --iops 0");
    let found = daemon.sh("web", "dd if=/dev/vda bs=1M count=64 iflag=direct | md5sum");
    let expected = run_on_host("sh", &["-c", "yes | head -c 64M | md5sum"]);
    assert_eq!(found.trim(), expected.trim());
}

/// Writes the settings for a copy of the installed QEMU in which the block drivers of a live backup
/// have other names, so that no client can add them.
fn qemu_without_backup_drivers(dir: &Path) -> String {
    let installed = run_on_host("sh", &["-c", "command -v qemu-system-x86_64"]);
    let mut program = fs::read(installed.trim()).unwrap();
    let name = b"snapshot-access";
    for start in 0..program.len() - name.len() {
        if program[start] == name[0] && program[start..].starts_with(name) {
            program[start] = b'S';
        }
    }

    let binary = dir.join("qemu-kvm");
    fs::write(&binary, program).unwrap();
    fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
    let settings = dir.join("settings.toml");
    fs::write(&settings, format!("[qemu]\nbinary = \"{}\"\n", binary.display())).unwrap();
    settings.display().to_string()
}

#[test]
fn a_node_reports_that_its_qemu_cannot_back_up_running_guests() {
    let dir = tempfile::tempdir().unwrap();
    let settings = qemu_without_backup_drivers(dir.path());
    let (daemon, _vault) = add_repository(Daemon::start_with(&["--config", &settings]));

    let doctor = novacron().args(["doctor", "--config", &settings]).output().unwrap();
    let findings = String::from_utf8_lossy(&doctor.stdout);
    assert!(findings.contains("running VMs cannot be backed up"), "{findings}");
    let status = daemon.run(&["status"]);
    assert!(status.contains("cannot back up or replicate running VMs"), "{status}");

    run(&daemon, "vm create web --disk 64MiB --memory 64MiB");
    run(&daemon, "backup create web --name stopped");
    run(&daemon, "start web");
    let refused = daemon.cli(&["backup", "create", "web"]);
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && message.contains("stop the VM"), "{message}");
}
