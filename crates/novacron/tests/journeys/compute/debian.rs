//! A full Debian guest with cloud-init and the guest agent.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::process::{Output, Stdio};
use std::time::Duration;

use crate::support::daemon::{Daemon, alive, guest, pid_of, state_of};

/// A stock distribution boots slowly on an emulated CPU.
pub const BOOT: Duration = Duration::from_mins(6);
const KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJHusWe9um5o2t6IUitgoFhZGHAC/5MMj0TUghAxGh7H";
/// The caller's key in `~/.ssh`.
const OWN_KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPgb5jBBlY2xQ9nYpC0ll5AYEBGcHYbhRPa1RPeHkfZE";

#[test]
fn a_debian_guest_applies_cloud_init_and_serves_guest_agent_requests() {
    let mut daemon = Daemon::start();
    daemon.run(&["image", "import", guest("debian").to_str().unwrap(), "--name", "debian"]);
    let file = |name: &str, text: &str| {
        let path = daemon.data().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let user_data =
        "#cloud-config\nwrite_files:\n  - path: /etc/journey\n    content: \"written\\n\"\n";
    let (user_data, key) = (file("user-data", user_data), file("key.pub", KEY));
    let launch = ["launch", "debian", "web", "--memory", "1GiB", "--cloud-init", &user_data];
    let identity = ["--hostname", "webhost", "--ssh-key", &key, "--password", "sesame"];
    std::fs::create_dir(daemon.data().join(".ssh")).unwrap();
    file(".ssh/id_ed25519.pub", OWN_KEY);
    let launched = daemon.cli(&[&launch[..], &identity].concat());
    let message = String::from_utf8_lossy(&launched.stderr);
    assert!(launched.status.success() && message.contains(".ssh/id_ed25519.pub"), "{message}");
    daemon.wait_in_guest_within(BOOT, "web", "test -e /etc/journey");
    let wait = "cloud-init status --wait >&2; cat /etc/journey; hostname";
    let message = daemon.run(&["exec", "web", "--timeout", "360s", "--", "sh", "-c", wait]);
    assert_eq!(message, "written\nwebhost\n");
    let keys = "cat /home/debian/.ssh/authorized_keys; grep ^debian: /etc/shadow";
    let message = daemon.sh("web", keys);
    assert!([KEY, OWN_KEY, "debian:$"].iter().all(|part| message.contains(part)), "{message}");

    check_exec(&daemon);
    check_file_transfer(&daemon);
    let agent = |vm: &serde_json::Value| vm["status"]["runtime"]["agent"].clone();
    let vm = daemon.vm_until("web", "addresses from the agent", |vm| {
        agent(vm)["addresses"].as_array().is_some_and(|all| !all.is_empty())
    });
    assert_eq!(agent(&vm)["hostname"], "webhost");
    assert!(agent(&vm)["os"].as_str().unwrap().starts_with("Debian GNU/Linux 12"));
    let info = daemon.run(&["info", "web"]);
    assert!(info.contains("10.0.2.15") && info.contains("Debian GNU/Linux 12"), "{info}");
    assert!(!daemon.log().contains("sesame"), "the password is in the log");

    daemon.run(&["snapshot", "create", "web", "frozen"]);
    let shown = daemon.json(&["snapshot", "show", "web", "frozen"]);
    assert_eq!(shown["status"]["data"]["consistency"], "filesystem", "{shown:#}");

    let pid = pid_of(&vm);
    daemon.kill();
    assert!(alive(pid));
    freeze_guest(&daemon, vm["meta"]["uid"].as_str().unwrap());
    daemon.up();
    daemon.vm_until("web", "adopted", |vm| state_of(vm) == "running" && pid_of(vm) == pid);
    assert_eq!(daemon.sh("web", "date > /root/thawed && sync && hostname"), "webhost\n");
    daemon.run(&["stop", "web", "--timeout", "120s"]);
    assert_eq!(daemon.vm("web")["status"]["runtime"]["exit"]["cause"], "requested");
}

/// Leaves the guest frozen, as a daemon does that dies between freeze and thaw.
fn freeze_guest(daemon: &Daemon, uid: &str) {
    let run = daemon.data().join("run").join(uid);
    std::fs::write(run.join("frozen"), "").unwrap();
    let mut agent = UnixStream::connect(run.join("agent.sock")).unwrap();
    agent.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
    agent.write_all(b"\xff{\"execute\": \"guest-fsfreeze-freeze\"}\n").unwrap();
    for response in BufReader::new(agent).split(b'\n') {
        let response = String::from_utf8_lossy(&response.unwrap()).into_owned();
        if response.contains("return") {
            return;
        }
        // The response to the 0xff byte that flushes earlier requests.
        assert!(response.contains("JSON parse error"), "{response}");
    }
    panic!("the guest agent hung up");
}

fn check_exec(daemon: &Daemon) {
    let output = exec(daemon, &["sh", "-c", "echo out; echo err >&2; exit 7"], b"");
    assert_eq!(output.status.code(), Some(7));
    assert_eq!((&output.stdout[..], &output.stderr[..]), (&b"out\n"[..], &b"err\n"[..]));
    let bytes: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    assert_eq!(exec(daemon, &["cat"], &bytes).stdout, bytes, "binary input and output");
    let timed_out =
        daemon.fails_with(124, &["exec", "web", "--timeout", "1s", "--", "sleep", "60"]);
    assert!(timed_out.contains("sleep"), "{timed_out}");
    let missing = daemon.fails_with(2, &["exec", "web", "--", "/no/such/program"]);
    assert!(missing.contains("/no/such/program"), "{missing}");
}

fn check_file_transfer(daemon: &Daemon) {
    let bytes: Vec<u8> =
        (0_u32..700_000).flat_map(|n| n.wrapping_mul(0x9e37_79b9).to_le_bytes()).collect();
    let (local, pulled) = (daemon.data().join("here"), daemon.data().join("back"));
    std::fs::write(&local, &bytes).unwrap();
    daemon.run(&["file", "push", local.to_str().unwrap(), "web:/root/there"]);
    daemon.run(&["file", "pull", "web:/root/there", pulled.to_str().unwrap()]);
    assert!(std::fs::read(&pulled).unwrap() == bytes, "the pulled file differs");
    daemon.fails_with(3, &["file", "pull", "web:/root/nothing", pulled.to_str().unwrap()]);
    assert_eq!(
        std::fs::read(&pulled).unwrap().len(),
        bytes.len(),
        "a failed pull changed the file"
    );
}

fn exec(daemon: &Daemon, argv: &[&str], stdin: &[u8]) -> Output {
    let mut command = daemon.command();
    command.args(["exec", "web", "--"]).args(argv);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(stdin).unwrap();
    child.wait_with_output().unwrap()
}
