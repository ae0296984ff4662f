//! Local imports, in which the CLI passes a file descriptor to the daemon. The result equals an
//! upload, and crashes or changes to the file never produce a corrupt image.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::storage::images::{assert_no_leftovers, request};
use crate::support::daemon::{
    Daemon, TIMEOUT, eventually, list_dir, novacron, run_on_host, signal,
};

const MIB: usize = 1 << 20;

/// A file that takes a moment to be copied.
fn large(dir: &Path) -> PathBuf {
    let path = dir.join("large.raw");
    let content: Vec<u8> = (0..96_u32 << 18).flat_map(|n| (n ^ 0x9e37).to_le_bytes()).collect();
    fs::write(&path, content).unwrap();
    path
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn sum(path: &Path) -> String {
    run_on_host("sha256sum", &[text(path)])[..64].to_owned()
}

/// The image's `status.content` without its timestamp, once the checksum is known.
fn content(daemon: &Daemon, image: &str) -> Value {
    let known = |image: &Value| image["status"]["content"]["sha256"].is_string();
    let image = daemon.until(&["image", "show", image], "its checksum", known);
    let mut content = image["status"]["content"].clone();
    content.as_object_mut().unwrap().remove("ready").unwrap();
    content
}

/// The raw content of a single-disk image or an ISO.
fn stored(daemon: &Daemon, image: &str) -> Vec<u8> {
    let uid = daemon.json(&["image", "show", image])["meta"]["uid"].as_str().unwrap().to_owned();
    let dir = daemon.data().join("pools/default/images").join(uid);
    let disk = dir.join("disk.qcow2");
    if disk.exists() {
        let raw = daemon.data().join("raw");
        run_on_host("qemu-img", &["convert", "-f", "qcow2", "-O", "raw", text(&disk), text(&raw)]);
        return fs::read(raw).unwrap();
    }
    let iso = dir.join("cd.iso");
    fs::read(if iso.exists() { iso } else { dir.join("disk.raw") }).unwrap()
}

#[test]
fn a_local_import_produces_the_same_image_as_an_upload() {
    let daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let raw = dir.path().join("disk.raw");
    let mut bytes = fs::read(large(dir.path())).unwrap();
    bytes.truncate(20 * MIB);
    bytes[3 * MIB..9 * MIB].fill(0);
    fs::write(&raw, bytes).unwrap();
    for format in ["qcow2", "vmdk"] {
        let to = dir.path().join(format!("disk.{format}"));
        run_on_host("qemu-img", &["convert", "-f", "raw", "-O", format, text(&raw), text(&to)]);
    }
    let (iso, files) = (dir.path().join("disk.iso"), dir.path().join("files"));
    fs::create_dir(&files).unwrap();
    fs::copy(&raw, files.join("content")).unwrap();
    run_on_host("genisoimage", &["-quiet", "-o", text(&iso), text(&files)]);
    for format in ["raw", "qcow2", "vmdk", "iso"] {
        let file = dir.path().join(format!("disk.{format}"));
        daemon.run(&["image", "import", text(&file), "--name", "local"]);
        upload(&daemon, "sent", &file);
        let mut local = content(&daemon, "local");
        let mut sent = content(&daemon, "sent");
        // The two paths leave different holes where the file has zeros.
        for imported in [&mut local, &mut sent] {
            assert!(imported["stored"].take().is_number(), "{format}");
        }
        assert_eq!(local, sent, "{format}");
        assert_eq!(local["sha256"], sum(&file).as_str(), "{format}");
        assert!(stored(&daemon, "local") == stored(&daemon, "sent"), "{format}");
        daemon.run(&["image", "delete", "local", "sent", "--yes"]);
    }
    assert_no_leftovers(&daemon);
}

/// Uploads the file over HTTP instead of passing its descriptor.
fn upload(daemon: &Daemon, name: &str, file: &Path) {
    let (socket, images) = (daemon.data().join("api.sock"), "/v1/projects/default/images");
    let draft = format!(r#"{{"meta":{{"name":"{name}"}},"spec":{{"source":{{"upload":{{}}}}}}}}"#);
    let created = request(&socket, "POST", images, draft.as_bytes(), draft.len());
    assert!(created.contains(" 201 "), "{created}");
    let content = fs::read(file).unwrap();
    let path = format!("{images}/{name}/content");
    let sent = request(&socket, "PUT", &path, &content, content.len());
    assert!(sent.contains(" 202 "), "{sent}");
    daemon.until(&["image", "show", name], "ready", |image| image["status"]["state"] == "ready");
}

#[test]
fn a_wrong_checksum_of_a_file_leaves_nothing() {
    let daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let file = large(dir.path());
    let wrong = "0".repeat(64);
    let import = ["image", "import", text(&file), "--name", "big", "--sha256"];
    let message = daemon.fails_with(2, &[&import[..], &[&wrong]].concat());
    assert!(message.contains("SHA-256") && message.contains(&wrong), "{message}");
    wait_until_image_is_deleted(&daemon);
    daemon.run(&[&import[..], &[&sum(&file)]].concat());
    assert_eq!(daemon.json(&["image", "show", "big"])["status"]["content"]["sha256"], *sum(&file));
}

/// Waits until the image is deleted, and checks that no files remain.
fn wait_until_image_is_deleted(daemon: &Daemon) {
    eventually("gone", || daemon.cli(&["image", "show", "big"]).status.code() == Some(3));
    assert_no_leftovers(daemon);
}

/// Starts an import and stops the daemon with SIGSTOP in the middle of the copy. Retries until the
/// signal arrives in time.
fn stop_daemon_mid_import(daemon: &Daemon, file: &Path, args: &[&str]) -> Child {
    let size = fs::metadata(file).unwrap().len();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut command = daemon.command();
        command.args(["image", "import", text(file), "--name", "big"]).args(args);
        let mut import = command.stderr(Stdio::piped()).spawn().unwrap();
        let length = loop {
            if import.try_wait().unwrap().is_some() {
                break 0;
            }
            if copied_bytes(daemon).is_some_and(|length| length > 0) {
                signal(daemon.pid(), Signal::STOP);
                break copied_bytes(daemon).unwrap_or(0);
            }
        };
        if (1..size).contains(&length) {
            return import;
        }
        signal(daemon.pid(), Signal::CONT);
        assert!(import.wait().unwrap().success(), "{}", daemon.log());
        assert!(Instant::now() < deadline, "the import always finished too early");
        daemon.run(&["image", "delete", "big", "--yes"]);
    }
}

/// The bytes copied so far.
fn copied_bytes(daemon: &Daemon) -> Option<u64> {
    let incoming = daemon.data().join("pools/default/incoming");
    let folder = list_dir(&incoming).pop()?;
    fs::metadata(incoming.join(folder).join("source.part")).ok().map(|meta| meta.len())
}

#[test]
fn a_file_truncated_during_import_leaves_nothing() {
    let daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let file = large(dir.path());
    let import = stop_daemon_mid_import(&daemon, &file, &[]);
    fs::File::options().write(true).open(&file).unwrap().set_len(MIB as u64).unwrap();
    signal(daemon.pid(), Signal::CONT);
    let output = import.wait_with_output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && message.contains("has changed while it was read"),
        "{message}"
    );
    wait_until_image_is_deleted(&daemon);
}

#[test]
fn a_local_import_is_retried_after_the_daemon_is_killed() {
    let mut daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let file = large(dir.path());
    for args in [&[][..], &["--sha256", &sum(&file)]] {
        let import = stop_daemon_mid_import(&daemon, &file, args);
        daemon.kill();
        daemon.up();
        let output = import.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}\n{}", daemon.log());
        assert_eq!(content(&daemon, "big")["sha256"], *sum(&file));
        assert!(stored(&daemon, "big") == fs::read(&file).unwrap());
        daemon.run(&["image", "delete", "big", "--yes"]);
        assert_no_leftovers(&daemon);
    }
}

#[test]
fn an_interrupted_import_leaves_no_image() {
    let daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let file = large(dir.path());
    let mut import = stop_daemon_mid_import(&daemon, &file, &[]);
    signal(import.id(), Signal::INT);
    signal(daemon.pid(), Signal::CONT);
    assert_eq!(import.wait().unwrap().code(), Some(130));
    wait_until_image_is_deleted(&daemon);
}

#[test]
fn an_interrupted_checksum_is_computed_again() {
    let mut daemon = Daemon::start();
    let dir = tempfile::tempdir().unwrap();
    let file = large(dir.path());
    // Kill as soon as the image is ready, which is usually before its checksum is known.
    daemon.run(&["image", "import", text(&file), "--name", "big"]);
    daemon.kill();
    daemon.up();
    assert_eq!(content(&daemon, "big")["sha256"], *sum(&file));
}

/// Copies the binary into a directory that every user can access.
fn world_readable_binary() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let program = dir.path().join("novacron");
    fs::copy(novacron().get_program(), &program).unwrap();
    (dir, program)
}

/// Runs a program as an unprivileged user.
fn as_nobody(program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups"]).arg(program);
    command.env_remove("NOVACRON_DATA_DIR").env_remove("NOVACRON_SOCKET").env("HOME", "/");
    command
}

#[test]
fn an_unprivileged_user_cannot_import_a_local_file() {
    assert!(rustix::process::geteuid().is_root(), "this test switches users: run it as root");
    let daemon = Daemon::start();
    let (dir, program) = world_readable_binary();
    let file = dir.path().join("disk.raw");
    fs::write(&file, vec![7; MIB]).unwrap();
    // Even when they find the socket.
    for path in [daemon.data(), daemon.data().parent().unwrap()] {
        fs::set_permissions(path, fs::Permissions::from_mode(0o711)).unwrap();
    }
    let mut import = as_nobody(&program);
    import.args(["--data-dir", text(daemon.data()), "image", "import", text(&file)]);
    let output = import.output().unwrap();
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("permission denied for"),
        "{output:?}"
    );
    assert_eq!(daemon.json(&["image", "list"]).as_array().map(Vec::len), Some(0));
    assert_no_leftovers(&daemon);
}

#[test]
fn a_file_that_the_daemon_cannot_open_is_imported_by_its_owner() {
    assert!(rustix::process::geteuid().is_root(), "this test switches users: run it as root");
    let (dir, program) = world_readable_binary();
    let (data, file) = (dir.path().join("data"), dir.path().join("secret.raw"));
    fs::create_dir(&data).unwrap();
    chown(&data, Some(65534), Some(65534)).unwrap();
    fs::write(&file, vec![7; MIB]).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    assert!(!as_nobody(Path::new("/bin/cat")).arg(&file).output().unwrap().status.success());
    let mut daemon = Daemon::stopped(&data, &[]).with_command(as_nobody(&program));
    daemon.up();
    daemon.run(&["image", "import", text(&file), "--name", "secret"]);
    assert_eq!(content(&daemon, "secret")["sha256"], *sum(&file));
    assert!(stored(&daemon, "secret") == vec![7; MIB]);
}
