//! The settings file is applied, and errors in it name the key.

use std::path::PathBuf;

use tempfile::TempDir;

use crate::support::daemon::{Daemon, novacron, run_on_host};

struct File {
    dir: TempDir,
}

impl File {
    fn of(text: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("novacron.toml"), text).unwrap();
        Self { dir }
    }

    fn path(&self) -> String {
        self.dir.path().join("novacron.toml").to_str().unwrap().to_owned()
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }
}

#[test]
fn an_unknown_key_is_a_usage_error_that_names_it() {
    let file = File::of("[api]\nlissen = \"127.0.0.1:0\"\n");
    let path = file.path();
    for command in [&["server"][..], &["config", "show"], &["doctor"]] {
        let output = novacron().args(command).args(["--config", &path]).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{command:?}: {message}");
        assert!(message.contains("lissen") && message.contains(&path), "{command:?}: {message}");
    }
}

#[test]
fn the_configured_image_size_limit_is_enforced() {
    let file = File::of("[images]\nmax_virtual_size = 1048576\n");
    let mut daemon = Daemon::stopped(&file.data(), &["--config", &file.path()]);
    daemon.up();
    let disk = file.dir.path().join("disk.qcow2");
    run_on_host("qemu-img", &["create", "-q", "-f", "qcow2", disk.to_str().unwrap(), "2M"]);
    let message =
        daemon.fails_with(2, &["image", "import", disk.to_str().unwrap(), "--name", "big"]);
    assert!(message.contains("1 MiB"), "{message}");
}

#[test]
fn doctor_checks_the_configured_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let elsewhere = dir.path().join("elsewhere");
    let file = File::of(&format!("data_dir = {elsewhere:?}\n"));
    let output = novacron().args(["doctor", "--config", &file.path(), "-o", "json"]).output();
    let output = output.unwrap();
    let findings: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let findings = findings.as_array().unwrap();
    let space = findings.iter().find(|finding| finding["what"] == "disk space").unwrap();
    let sentence = space["sentence"].as_str().unwrap();
    assert!(sentence.contains(elsewhere.to_str().unwrap()), "{sentence}");
}
