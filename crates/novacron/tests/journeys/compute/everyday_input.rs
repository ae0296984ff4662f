//! Values as people type them, and files as Windows saves them, give the clean input's result.

use std::fs;

use serde_json::json;

use crate::support::daemon::{Daemon, run_on_host};

const KEY: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIJHusWe9um5o2t6IUitgoFhZGHAC/5MMj0TUghAxGh7H";

#[test]
fn sizes_and_keywords_are_read_as_typed() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    daemon.run(&["vm", "create", "web", "--memory", "200MB", "--restart", "ON_FAILURE"]);
    assert_eq!(daemon.vm("web")["spec"]["memory"], 191 << 20);
    let message = daemon.fails_with(2, &["set", "web", "--memory", "4096"]);
    assert!(message.contains("did you mean 4096MiB?"), "{message}");

    let mut edit = daemon.command();
    edit.env("VISUAL", "sed -i 's/memory: .*/memory: 100mb/'").env("TMPDIR", dir.path());
    assert!(edit.args(["edit", "web"]).output().unwrap().status.success());
    assert_eq!(daemon.vm("web")["spec"]["memory"], 96 << 20);

    daemon.run(&["volume", "create", "data", "--size", "10g"]);
    daemon.run(&["volume", "resize", "data", "+20G"]);
    assert_eq!(daemon.json(&["volume", "show", "data"])["spec"]["size"], 30_u64 << 30);
    daemon.run(&["volume", "create", "odd", "--size", "5MB"]);
    assert_eq!(daemon.json(&["volume", "show", "odd"])["spec"]["size"], 5_000_192);
}

#[test]
fn cloud_init_files_from_windows_are_stored_clean() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let save = |name: &str, text: &str| {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(dir.path().join(name), bytes).unwrap();
        dir.path().join(name).display().to_string()
    };
    let block = format!("---- BEGIN SSH2 PUBLIC KEY ----\n{KEY}\n---- END SSH2 PUBLIC KEY ----\n");
    daemon.run(&["vm", "create", "web", "--ssh-key", &save("key", &block)]);
    daemon.run(&["set", "web", "--cloud-init", &save("script", "#!/bin/sh\nls\n")]);
    let expected =
        json!({"ssh_keys": [format!("ssh-ed25519 {KEY}")], "user_data": "#!/bin/sh\nls\n"});
    assert_eq!(daemon.vm("web")["spec"]["cloud_init"], expected);

    let output = daemon.cli(&["set", "web", "--cloud-init", &save("bare", "hostname: web\n")]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("will ignore"), "{output:?}");
    assert!(daemon.vm("web")["status"]["warning"].as_str().unwrap().contains("#cloud-config"));
    let message = daemon.fails_with(2, &["set", "web", "--password", "two\nlines"]);
    assert!(message.contains("one line"), "{message}");
}

#[test]
fn an_image_is_verified_against_a_sha512sum_line() {
    let (daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let path = dir.path().join("disk.raw").display().to_string();
    fs::write(&path, vec![1; 1 << 20]).unwrap();
    let line = run_on_host("sha512sum", &[&path]);
    daemon.run(&["image", "import", &path, "--sha256", &line]);
    fs::write(&path, vec![2; 1 << 20]).unwrap();
    let output = daemon.cli(&["image", "import", &path, "--name", "other", "--sha256", &line]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && message.contains("SHA-512 is"), "{message}");
}
