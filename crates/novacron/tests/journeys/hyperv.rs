//! The Hyper-V driver against `setup/hyperv-stand-in`: a WinRM listener that runs real PowerShell
//! with stand-in cmdlets.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Output, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::daemon::{Daemon, checkout, eventually, run_on_host};

const PASSWORD: &str = "pä55 word:'$(x)";

struct Host {
    server: Child,
    dir: TempDir,
    url: String,
    fingerprint: String,
}

impl Host {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let state = json!({"switches": ["LAN [1]"], "vms": [{
            "Id": "00000000-0000-0000-0000-000000000001", "Name": "Büro *", "State": "Running",
            "Generation": 1, "ProcessorCount": 2, "MemoryStartup": 1 << 30,
        }]});
        fs::write(dir.path().join("host.json"), state.to_string()).unwrap();
        let script = format!(
            "cd '{}'
            openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=hv1 -keyout key.pem -out cert.pem
            openssl x509 -in cert.pem -noout -fingerprint -sha256 | cut -d= -f2",
            dir.path().display()
        );
        let fingerprint = run_on_host("sh", &["-ec", &script]).trim().to_owned();
        let mut command = Command::new(checkout().join("setup/hyperv-stand-in/serve"));
        command.arg(dir.path()).args(["0", "admin", PASSWORD]).stdout(Stdio::piped());
        let (mut server, mut port) = (command.spawn().unwrap(), String::new());
        BufReader::new(server.stdout.take().unwrap()).read_line(&mut port).unwrap();
        Self { server, dir, url: format!("https://127.0.0.1:{}", port.trim()), fingerprint }
    }

    /// The VMs as the host has them.
    fn vms(&self) -> Vec<Value> {
        let state = fs::read(self.dir.path().join("host.json")).unwrap();
        serde_json::from_slice::<Value>(&state).unwrap()["vms"].as_array().unwrap().clone()
    }

    fn add(&self, daemon: &Daemon, name: &str, password: &str, more: &[&str]) -> Output {
        let mut command = daemon.command();
        command.args(["hypervisor", "add", name, "--kind", "hyperv", "--url", &self.url]);
        command.args(["--user", "admin", "--password-stdin", "--network", "LAN [1]"]).args(more);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(password.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // The test may have stopped it already.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

#[test]
#[ignore = "needs pwsh"]
fn vms_are_adopted_and_created_and_survive_an_outage() {
    let (mut host, daemon) = (Host::start(), Daemon::start());
    let run = |line: &str| daemon.run(&line.split(' ').collect::<Vec<_>>());
    let pin = ["--fingerprint", host.fingerprint.as_str()];
    let rejected = [(PASSWORD, &[][..], "certificate"), ("wrong", &pin[..], "credentials")];
    for (password, more, reason) in rejected {
        let output = host.add(&daemon, "hv1", password, more);
        assert!(String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
        daemon.cli(&["hypervisor", "delete", "hv1", "--yes"]);
    }
    let output = host.add(&daemon, "hv1", PASSWORD, &pin);
    assert!(output.status.success(), "{output:?}\n{}", daemon.log());

    let existing = host.vms();
    daemon.run(&["hypervisor", "adopt", "hv1", "Büro *", "--name", "office"]);
    daemon.vm_until("office", "running", |vm| vm["status"]["state"] == "running");
    assert_eq!(host.vms(), existing);

    run("create web --driver hyperv --cpus 1 --memory 512MiB --disk 8GiB --firmware uefi");
    run("start web");
    let vm = &host.vms()[1];
    assert_eq!((&vm["State"], &vm["Generation"]), (&json!("Running"), &json!(2)));
    assert_eq!(vm["NetworkAdapters"][0]["SwitchName"], "LAN [1]");
    let refused = daemon.fails_with(1, &["clone", "web", "copy"]);
    assert!(refused.contains("driver hyperv does not support"), "{refused}");

    // `set` waits for only a minute, and PowerShell is slow to start on a busy machine.
    run("set web --memory 1GiB");
    eventually("the new memory size", || host.vms()[1]["MemoryStartup"] == 1 << 30);
    run("set web --cpus 2");
    daemon.vm_until("web", "the refusal", |vm| vm["status"]["runtime"]["refused"].is_array());
    assert_eq!(host.vms()[1]["ProcessorCount"], 1);
    run("restart web");
    assert_eq!(host.vms()[1]["ProcessorCount"], 2);
    daemon.until(&["top"], "the CPU use", |top| top[0]["now"]["cpu"] == 800);
    run("delete web --force --yes");
    assert_eq!(host.vms().len(), 1);

    host.server.kill().unwrap();
    daemon.vm_until("office", "unknown", |vm| vm["status"]["state"] == "unknown");
    assert_eq!(host.vms()[0]["State"], "Running");
}
