//! Export and import of volumes and VMs, without leftover temporary files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use crate::support::daemon::{Daemon, eventually, list_dir, run_on_host};

fn incoming(daemon: &Daemon) -> Vec<String> {
    list_dir(&daemon.data().join("pools/default/incoming"))
}

#[test]
fn a_volume_is_exported_with_its_content() {
    let daemon = Daemon::start();
    let files = tempfile::tempdir().unwrap();
    let file = |name: &str| files.path().join(name).to_str().unwrap().to_owned();
    daemon.import_micro();
    daemon.run(&["volume", "create", "data", "--size", "64MiB"]);
    let launch = ["launch", "micro", "web", "--memory", "256MiB", "--volume", "data"];
    daemon.run(&launch);
    let write = |text: &str| {
        daemon.sh("web", &format!("echo {text} | dd of=/dev/vda conv=fsync"));
    };
    write("before");
    let message = daemon.fails_with(4, &["volume", "export", "data", &file("data.qcow2")]);
    assert!(
        message.contains("VM \"web\" is running") && message.contains("--snapshot"),
        "{message}"
    );
    daemon.run(&["snapshot", "create", "web", "first"]);
    write("after");

    // Export the snapshot while the guest runs.
    let raw = file("first.raw");
    let of_first = ["--snapshot", "first", "--format", "raw"];
    daemon.run(&[&["volume", "export", "data", &raw], &of_first[..]].concat());
    let content = fs::read(&raw).unwrap();
    assert!(content.starts_with(b"before\n") && content.len() == 64 << 20);
    assert!(daemon.sh("web", "head -n 1 /dev/vda").starts_with("after"));

    // Export from the stopped VM.
    daemon.run(&["stop", "web", "--force"]);
    let (qcow2, now) = (file("data.qcow2"), file("now.raw"));
    daemon.run(&["volume", "export", "data", &qcow2]);
    run_on_host("qemu-img", &["convert", "-f", "qcow2", "-O", "raw", &qcow2, &now]);
    assert!(fs::read(&now).unwrap().starts_with(b"after\n"));
    let stdout = daemon.cli(&["volume", "export", "data", "-", "--format", "raw"]).stdout;
    assert!(stdout == fs::read(&now).unwrap());

    daemon.fails_with(3, &["volume", "export", "absent", &file("x")]);
    daemon.fails_with(3, &["volume", "export", "data", &file("x"), "--snapshot", "absent"]);
    assert_eq!(list_dir(files.path()), ["data.qcow2", "first.raw", "now.raw"]);
    assert!(incoming(&daemon).is_empty());
}

#[test]
fn the_hint_works_when_an_imported_port_is_in_use() {
    let daemon = Daemon::start();
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("web.tar");
    let file = file.to_str().unwrap();
    daemon.import_micro();
    daemon.run(&["create", "web", "--image", "micro", "--memory", "256MiB", "--port", "18081:80"]);
    daemon.run(&["set", "web", "--nic-model", "0=e1000e"]);
    daemon.run(&["set", "web", "--port", "18082:22", "--port", "18081:80"]);
    daemon.run(&["export", "web", file]);
    daemon.run(&["set", "web", "--port", "18081:80"]);

    let refusal = daemon.fails_with(4, &["import", file, "again"]);
    let suggested = refusal.split('`').nth(1).unwrap().split(' ');
    daemon.run(&suggested.skip_while(|word| *word != "vm").collect::<Vec<_>>());
    let again = daemon.vm("again");
    assert_eq!(again["spec"]["memory"], 256 << 20);

    let nic = &again["spec"]["nics"][0];
    assert_eq!(nic["model"], "e1000e");
    assert_eq!(nic["ports"].as_array().unwrap().len(), 1, "{nic}");
    assert_eq!(nic["ports"][0]["host"], 18082);
}

/// Installs a `qemu-img` that hangs during an export, and returns a `PATH` that finds it.
fn slow_tool(dir: &Path) -> String {
    let real = run_on_host("sh", &["-c", "command -v qemu-img"]);
    let script = format!(
        "#!/bin/sh\nfor to; do :; done\n\
         case \"$*\" in *--image-opts*) echo half > \"$to\"; exec sleep 600;; esac\n\
         exec {} \"$@\"\n",
        real.trim()
    );
    let tool = dir.join("qemu-img");
    fs::write(&tool, script).unwrap();
    fs::set_permissions(&tool, Permissions::from_mode(0o755)).unwrap();
    format!("{}:{}", dir.display(), std::env::var("PATH").unwrap())
}

#[test]
fn an_interrupted_export_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = slow_tool(dir.path());
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &[]).env("PATH", &path);
    daemon.up();
    daemon.run(&["volume", "create", "data", "--size", "16MiB"]);
    let target = dir.path().join("out");
    fs::create_dir(&target).unwrap();
    let start_export = |daemon: &Daemon| {
        let file = target.join("data.qcow2");
        let mut command = daemon.command();
        command.args(["volume", "export", "data"]).arg(file);
        let child = command.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        eventually("the export", || {
            let pool = daemon.data().join("pools/default/incoming");
            list_dir(&pool).iter().any(|name| pool.join(name).join("disk").exists())
        });
        child
    };

    // The client is interrupted.
    let mut client = start_export(&daemon);
    crate::support::daemon::signal(client.id(), rustix::process::Signal::INT);
    assert!(!client.wait().unwrap().success());
    eventually("cleanup", || incoming(&daemon).is_empty());

    // The daemon is killed.
    let mut client = start_export(&daemon);
    daemon.kill();
    assert_eq!(client.wait().unwrap().code(), Some(6));
    daemon.up();
    eventually("cleanup", || incoming(&daemon).is_empty());
    assert!(list_dir(&target).is_empty());
}

#[test]
fn an_exported_vm_boots_under_another_name() {
    let daemon = Daemon::start();
    let files = tempfile::tempdir().unwrap();
    let file = |name: &str| files.path().join(name).to_str().unwrap().to_owned();
    let tar = file("web.tar");
    daemon.import_micro();
    daemon.run(&["volume", "create", "data", "--size", "64MiB"]);
    let launch = ["launch", "micro", "web", "--memory", "256MiB", "--cpus", "1"];
    let disks = ["--disk", "32MiB", "--volume", "data", "--label", "tier=web"];
    daemon.run(&[&launch[..], &disks].concat());
    daemon
        .sh("web", "echo root | dd of=/dev/vda conv=fsync; echo data | dd of=/dev/vdb conv=fsync");
    daemon.run(&["snapshot", "create", "web", "first"]);
    daemon.sh("web", "echo later | dd of=/dev/vdb conv=fsync");
    let message = daemon.fails_with(4, &["export", "web", &tar]);
    assert!(
        message.contains("VM \"web\" is running") && message.contains("--snapshot"),
        "{message}"
    );

    // Export while the guest runs. The import takes the size and other settings from the file.
    daemon.run(&["export", "web", &tar, "--snapshot", "first"]);
    assert_eq!(run_on_host("tar", &["tf", &tar]).lines().next(), Some("image.toml"));
    daemon.run(&["import", &tar, "web-first", "--start"]);
    let vm = daemon.vm("web-first");
    assert_eq!((&vm["spec"]["cpus"], &vm["spec"]["memory"]), (&1.into(), &(256 << 20).into()));
    assert_eq!(vm["meta"]["labels"]["tier"], "web");
    let heads = "head -n 1 /dev/vda; head -n 1 /dev/vdb; cat /sys/block/vd[ab]/serial";
    assert_eq!(daemon.sh("web-first", heads), "root\ndata\nrootdata");
    assert_eq!(daemon.sh("web-first", "cat /sys/block/vdb/size").trim(), "131072");

    // Export the stopped VM, import it as an image, and launch it with different memory.
    daemon.run(&["stop", "web", "--force"]);
    daemon.run(&["export", "web", &tar]);
    daemon.run(&["image", "import", &tar, "--name", "web-copy"]);
    let image = daemon.json(&["image", "show", "web-copy"]);
    assert_eq!(image["status"]["content"]["machine"]["name"], "web");
    daemon.run(&["launch", "web-copy", "web2", "--memory", "384MiB"]);
    assert_eq!(daemon.sh("web2", heads), "root\nlater\nrootdata");
    let vm = daemon.vm("web2");
    assert_eq!((&vm["spec"]["cpus"], &vm["spec"]["memory"]), (&1.into(), &(384 << 20).into()));
    let message = daemon.fails_with(4, &["image", "delete", "web-copy", "--yes"]);
    assert!(message.contains("web2"), "{message}");

    // After the original is deleted, the import uses its name.
    for vm in ["web", "web2", "web-first"] {
        daemon.run(&["delete", vm, "--yes", "--force"]);
    }
    daemon.run(&["import", &tar]);
    assert_eq!(daemon.vm("web")["status"]["state"], "stopped");
    assert!(incoming(&daemon).is_empty());
}
