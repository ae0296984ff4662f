//! Paths with commas, spaces and non-ASCII letters, and images from pipes and descriptors.

use std::fs;
use std::process::Stdio;

use crate::support::daemon::{Daemon, guest, run_on_host};

const ODD: &str = "a,b=c dé";

#[test]
fn a_guest_with_a_tpm_runs_from_paths_with_commas_spaces_and_accents() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| format!("{}/{ODD} {name}", dir.path().display());
    let mut daemon = Daemon::stopped(path("data").as_ref(), &[]);
    daemon.up();
    fs::create_dir(path("pool")).unwrap();
    daemon.run(&["pool", "create", "odd", "--path", &path("pool")]);
    fs::copy(guest("micro"), path("micro.tar")).unwrap();
    daemon.run(&["image", "import", &path("micro.tar"), "--name", "micro", "--pool", "odd"]);
    let hardware = ["--memory", "256MiB", "--tpm", "--disk", "64MiB", "--pool", "odd"];
    daemon.run(&[&["launch", "micro", "web"][..], &hardware].concat());
    assert_eq!(daemon.sh("web", "echo up").trim(), "up");
    daemon.run(&["snapshot", "create", "web", "live"]);
    daemon.run(&["export", "web", &path("web.tar"), "--snapshot", "live"]);
    daemon.run(&["shutdown", "web", "--force", "--timeout", "1s"]);
    daemon.run(&["snapshot", "create", "web", "cold"]);
    daemon.run(&["snapshot", "restore", "web", "live", "--yes"]);
    daemon.run(&["clone", "web", "twin"]);
    daemon.run(&["import", &path("web.tar"), "copy", "--start"]);
    assert_eq!(daemon.sh("copy", "echo up").trim(), "up");
    daemon.run(&["rm", "web", "twin", "copy", "--yes", "--force"]);
}

#[test]
fn images_come_from_descriptors_and_pipes() {
    let daemon = Daemon::start();
    let disk = format!("{}/{ODD}.vmdk", daemon.data().display());
    let create = ["create", "-q", "-f", "vmdk", "-o", "subformat=twoGbMaxExtentSparse"];
    run_on_host("qemu-img", &[&create[..], &[&disk, "3G"]].concat());
    daemon.run(&["image", "import", &disk, "--name", "split"]);
    let size =
        |name| daemon.json(&["image", "show", name])["status"]["content"]["virtual_size"].clone();
    assert_eq!(size("split"), 3_u64 << 30);

    let mut gzip = std::process::Command::new("sh");
    gzip.args(["-c", "yes | head -c 3145728 | gzip"]).stdout(Stdio::piped());
    let mut gzip = gzip.spawn().unwrap();
    let mut import = daemon.command();
    import.args(["image", "import", "-", "--name", "piped"]).stdin(gzip.stdout.take().unwrap());
    assert!(import.status().unwrap().success() && gzip.wait().unwrap().success());
    assert_eq!(size("piped"), 3 << 20);

    let message = daemon.fails_with(3, &["image", "import", "images/disk.qcow2"]);
    assert!(message.contains("no such file"), "{message}");
}
