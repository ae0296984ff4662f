//! Clones of VMs and volumes start with their source's content and are independent of it.

use std::process::Command;

use crate::support::daemon::{Daemon, list_dir, state_of};

const WRITE: &str = "dd of=/dev/vda conv=fsync 2>/dev/null";

fn launched() -> Daemon {
    let daemon = Daemon::start();
    daemon.import_micro();
    let port = format!("{}:80", crate::support::daemon::free_port());
    let launch = ["launch", "micro", "web", "--memory", "256MiB", "--disk", "64MiB"];
    daemon.run(&[&launch[..], &["--port", &port, "--label", "tier=front"]].concat());
    daemon
}

#[test]
fn a_clone_starts_with_its_sources_content_and_shares_nothing() {
    let daemon = launched();
    daemon.sh("web", &format!("echo one | {WRITE}"));
    let message = daemon.fails_with(4, &["volume", "clone", "web-root", "copy"]);
    assert!(message.contains("VM \"web\" is running"), "{message}");
    assert!(message.contains("or clone one of its snapshots (CLI: --snapshot)"), "{message}");
    daemon.run(&["stop", "web"]);
    let output = daemon.cli(&["clone", "web", "web2", "--start"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && message.contains("not copied: forwarded ports"),
        "{message}"
    );
    assert_eq!(daemon.sh("web2", "head -n 1 /dev/vda"), "one\n");
    daemon.sh("web2", &format!("echo two | {WRITE}"));

    daemon.run(&["start", "web"]);
    assert_eq!(daemon.sh("web", "head -n 1 /dev/vda"), "one\n", "the clone changed its source");
    daemon.sh("web", &format!("echo three | {WRITE}"));
    assert_eq!(daemon.sh("web2", "head -n 1 /dev/vda"), "two\n");
    let (web, web2) = (daemon.vm("web"), daemon.vm("web2"));
    let mac = |vm: &serde_json::Value| vm["status"]["runtime"]["nics"][0]["mac"].clone();
    assert!(mac(&web).is_string() && mac(&web) != mac(&web2), "{} {}", mac(&web), mac(&web2));
    assert_eq!(web2["meta"]["labels"]["tier"], "front");
    assert_eq!(web2["spec"]["nics"][0]["ports"], serde_json::json!([]));

    daemon.run(&["delete", "web", "--yes", "--force"]);
    daemon.run(&["restart", "web2"]);
    assert_eq!(daemon.sh("web2", "head -n 1 /dev/vda"), "two\n", "its source is gone");
    daemon.run(&["delete", "web2", "--yes", "--force"]);
    assert!(list_dir(&daemon.data().join("pools/default/volumes")).is_empty());
    assert!(list_dir(&daemon.data().join("pools/default/incoming")).is_empty());
}

#[test]
fn a_snapshot_is_cloned_while_its_vm_keeps_writing() {
    let daemon = launched();
    daemon.sh("web", &format!("echo one | {WRITE}"));
    daemon.run(&["snapshot", "create", "web", "before"]);
    daemon.sh("web", &format!("echo two | {WRITE}"));
    daemon.run(&["clone", "web", "web2", "--snapshot", "before", "--start"]);
    assert_eq!(daemon.sh("web2", "head -n 1 /dev/vda"), "one\n");
    assert_eq!(daemon.sh("web", "head -n 1 /dev/vda"), "two\n");
    assert_eq!(state_of(&daemon.vm("web")), "running");
    // The snapshot is no longer in use, and the clone has no snapshots.
    daemon.run(&["snapshot", "delete", "web", "before", "--yes"]);
    let copy = daemon.json(&["volume", "show", "web2-root"]);
    let file = format!("{}.qcow2", copy["meta"]["uid"].as_str().unwrap());
    let path = daemon.data().join("pools/default/volumes").join(file);
    let info = Command::new("qemu-img").args(["info", "-U", "--output=json"]).arg(path).output();
    let info: serde_json::Value = serde_json::from_slice(&info.unwrap().stdout).unwrap();
    assert!(info.get("snapshots").is_none(), "{info}");
}

#[test]
fn a_running_vm_is_cloned_through_a_temporary_snapshot() {
    let daemon = launched();
    daemon.sh("web", &format!("echo one | {WRITE}"));
    let output = daemon.cli(&["clone", "web", "web2", "--start"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && message.contains("is taken for the clone"), "{message}");
    daemon.sh("web", &format!("echo two | {WRITE}"));
    assert_eq!(daemon.sh("web2", "head -n 1 /dev/vda"), "one\n");
    daemon.until(&["snapshot", "list"], "no snapshot", |list| list.as_array().unwrap().is_empty());
}

#[test]
fn a_cloned_volume_keeps_its_backing_image() {
    let daemon = Daemon::start();
    let image = daemon.data().join("small.raw");
    std::fs::write(&image, vec![7; 1 << 20]).unwrap();
    daemon.run(&["image", "import", image.to_str().unwrap(), "--name", "small"]);
    daemon.run(&["volume", "create", "data", "--image", "small"]);
    daemon.run(&["volume", "create", "flat", "--size", "8MiB", "--format", "raw"]);
    for (from, to) in [("data", "data2"), ("flat", "flat2")] {
        daemon.run(&["volume", "clone", from, to, "--size", "16MiB"]);
        daemon.run(&["volume", "delete", from, "--yes"]);
    }
    let copy = daemon.json(&["volume", "show", "data2"]);
    assert_eq!(
        (&copy["spec"]["image"], &copy["spec"]["size"]),
        (&"small".into(), &(16 << 20).into())
    );
    assert_eq!(copy["spec"]["source"]["volume"], "data");
    assert_eq!(copy["status"]["copying"], serde_json::Value::Null);
    let message = daemon.fails_with(4, &["image", "delete", "small", "--yes"]);
    assert!(message.contains("data2"), "{message}");
    daemon.run(&["volume", "delete", "data2", "flat2", "--yes"]);
    daemon.run(&["image", "delete", "small", "--yes"]);
}

#[test]
fn an_imported_vm_has_the_machine_type_and_start_order_of_its_export() {
    let daemon = Daemon::start();
    let settings = "--machine-type pc-q35-7.0 --cpu-model host --start-order 3 --protected true";
    let create = format!("create win --preset windows --memory 256MiB --disk 16MiB {settings}");
    daemon.run(&create.split(' ').collect::<Vec<_>>());

    let file = daemon.data().with_extension("tar");
    let output = daemon.cli(&["export", "win", file.to_str().unwrap()]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("not copied: deletion protection"), "{message}");

    daemon.run(&["import", file.to_str().unwrap(), "again"]);
    for field in ["machine_type", "cpu_model", "restart_order", "hardware_version"] {
        assert_eq!(daemon.vm("again")["spec"][field], daemon.vm("win")["spec"][field], "{field}");
    }
}
