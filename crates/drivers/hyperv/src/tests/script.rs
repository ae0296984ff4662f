//! Runs the driver's script in real PowerShell, against the stand-in module in
//! `setup/hyperv-stand-in`.

use std::path::PathBuf;
use std::process::Stdio;

use async_trait::async_trait;
use novacron_driver::contract::remote_vm_lifecycle;
use novacron_driver::remote::{NewVm, PowerAction, RemoteHypervisor};
use novacron_model::compute::driver::Driver;
use novacron_model::compute::hypervisor::inventory::PowerState;
use novacron_model::compute::vm::Firmware;
use novacron_model::{Bytes, Code, MilliCpu, Result};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::new_vm;
use crate::HyperV;
use crate::winrm::{Output, Shell};

/// Runs `pwsh` in place of `powershell.exe`, with the state in this directory.
struct LocalShell(PathBuf);

#[async_trait]
impl Shell for LocalShell {
    async fn run(&self, _program: &str, arguments: &[&str], stdin: &[u8]) -> Result<Output> {
        let manifest = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap());
        let mut child = Command::new("pwsh")
            .args(arguments)
            .current_dir(&self.0)
            .env("PSModulePath", manifest.join("../../../setup/hyperv-stand-in"))
            .env("HYPERV_STAND_IN", &self.0)
            .envs([("POWERSHELL_TELEMETRY_OPTOUT", "1"), ("POWERSHELL_UPDATECHECK", "Off")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("pwsh is installed");
        child.stdin.take().unwrap().write_all(stdin).await.unwrap();
        let output = child.wait_with_output().await.unwrap();
        let exit_code = output.status.code().unwrap().into();
        Ok(Output { exit_code, stdout: output.stdout, stderr: output.stderr })
    }
}

struct Host {
    dir: TempDir,
    driver: HyperV,
}

impl Host {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("host.json"), "{}").unwrap();
        let driver = HyperV::with_shell(Box::new(LocalShell(dir.path().to_owned())));
        Self { dir, driver }
    }

    fn state(&self) -> Value {
        serde_json::from_slice(&std::fs::read(self.dir.path().join("host.json")).unwrap()).unwrap()
    }

    fn set(&self, key: &str, value: Value) {
        let mut state = self.state();
        state[key] = value;
        std::fs::write(self.dir.path().join("host.json"), state.to_string()).unwrap();
    }

    /// The names of the files besides the state.
    fn files(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.dir.path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.filter(|name| name != "host.json").collect();
        names.sort();
        names
    }

    /// Creates a disk file, and returns a drive for it.
    fn drive(&self, name: &str, parent: Option<&Value>) -> Value {
        let path = self.dir.path().join(name);
        let disk = json!({"Size": 1024, "ParentPath": parent.map(|drive| &drive["Path"])});
        std::fs::write(&path, disk.to_string()).unwrap();
        json!({"Path": path, "ControllerType": "SCSI"})
    }
}

fn id(number: u8) -> String {
    format!("00000000-0000-0000-0000-{number:012}")
}

fn existing_vm(number: u8, name: &str, state: &str) -> Value {
    json!({
        "Id": id(number), "Name": name, "State": state, "Generation": 2, "SecureBoot": "On",
        "ProcessorCount": 1, "MemoryStartup": 1 << 30,
    })
}

#[tokio::test]
#[ignore = "needs pwsh"]
async fn the_contract_of_remote_drivers_holds() {
    let host = Host::new();
    remote_vm_lifecycle(&host.driver, Driver::Hyperv).await;
}

#[tokio::test]
#[ignore = "needs pwsh"]
async fn a_vm_goes_through_its_lifecycle() {
    let host = Host::new();
    let driver = &host.driver;
    let switch = "'\u{2019}; New-Item a; $(New-Item b) \"[*]\" 名";
    host.set("switches", json!(["other", switch]));
    host.set("automaticCheckpoints", json!(true));
    assert_eq!(driver.changes().await.unwrap().vms, []);
    let wanted = NewVm { networks: vec![switch.to_owned()], ..new_vm("$(New-Item c)'") };
    let id = driver.create(&wanted).await.unwrap();
    assert_eq!(host.files(), ["$(New-Item c)'-disk0.vhdx", "$(New-Item c)'-disk1.vhdx"]);

    driver.power(&id, PowerAction::On).await.unwrap();
    let inventory = driver.changes().await.unwrap();
    let [vm] = &inventory.vms[..] else { panic!("{inventory:?}") };
    assert_eq!((&vm.id, &vm.name, vm.power), (&id, &wanted.name, PowerState::Running));
    assert_eq!((vm.cpus, vm.memory, vm.firmware), (2, Bytes::gib(4), Firmware::Uefi));
    assert_eq!(vm.disks.iter().map(|disk| disk.size).collect::<Vec<_>>(), wanted.disks);
    let nics: Vec<_> = vm.nics.iter().map(|nic| (nic.network.as_str(), nic.mac.as_str())).collect();
    assert_eq!(nics, [(switch, "00:15:5d:0a:0b:00")]);
    assert_eq!((inventory.hosts[0].cpus, &inventory.hosts[0].id), (16, &vm.host));
    let usage = driver.usage(std::slice::from_ref(&id)).await.unwrap();
    assert_eq!((usage[0].cpu, usage[0].memory), (Some(MilliCpu(800)), Some(Bytes::gib(4))));

    let refused = driver.resize(&id, 4, Bytes::gib(8)).await.unwrap_err();
    assert_eq!(refused.code, Code::Unsupported, "{refused}");
    assert_eq!(host.state()["vms"][0]["MemoryStartup"], Bytes::gib(4).0);
    driver.resize(&id, 2, Bytes::gib(8)).await.unwrap();
    assert_eq!(driver.delete(&id).await.unwrap_err().code, Code::Conflict);
    let steps = [
        (PowerAction::Pause, "Paused"),
        (PowerAction::On, "Running"),
        (PowerAction::Reset, "Running"),
        (PowerAction::Shutdown, "Off"),
        (PowerAction::Off, "Off"),
    ];
    for (action, state) in steps {
        driver.power(&id, action).await.unwrap();
        assert_eq!(host.state()["vms"][0]["State"], state, "{action:?}");
    }
    driver.resize(&id, 4, Bytes::gib(8)).await.unwrap();
    let vm = driver.vm(&id).await.unwrap().unwrap();
    assert_eq!((vm.cpus, vm.memory), (4, Bytes::gib(8)));
    driver.delete(&id).await.unwrap();
    assert_eq!(driver.vm(&id).await, Ok(None));
    assert!(host.files().is_empty());
}

#[tokio::test]
#[ignore = "needs pwsh"]
async fn an_interrupted_creation_leaves_one_complete_vm() {
    let host = Host::new();
    let wanted = NewVm { firmware: Firmware::Bios, ..new_vm("web") };
    host.set("fail", json!("Set-VM"));
    let error = host.driver.create(&wanted).await.unwrap_err();
    assert_eq!(error.message, "Set-VM failed. An unexpected error occurred");
    assert!(host.files().is_empty() && host.state()["vms"] == json!([]));

    host.set("fail", Value::Null);
    // The second attempt dies after it has removed the VM of the first.
    for cmdlet in ["Set-VM", "New-VM", "New-VHD"] {
        host.set("crash", json!(cmdlet));
        assert_eq!(host.driver.create(&wanted).await.unwrap_err().code, Code::Unavailable);
    }
    host.set("crash", Value::Null);
    let id = host.driver.create(&wanted).await.unwrap();
    assert_eq!(host.driver.create(&wanted).await.unwrap(), id);
    let state = host.state();
    assert_eq!(state["vms"].as_array().unwrap().len(), 1);
    assert_eq!(state["vms"][0]["HardDrives"][0]["ControllerType"], "IDE");
    assert_eq!(host.files(), ["web-disk0.vhdx", "web-disk1.vhdx"]);
}

#[tokio::test]
#[ignore = "needs pwsh"]
async fn overlapping_attempts_create_one_vm() {
    let (host, wanted) = (Host::new(), new_vm("twice"));
    let (first, second) = tokio::join!(host.driver.create(&wanted), host.driver.create(&wanted));
    assert_eq!(first.unwrap(), second.unwrap());
    assert_eq!(host.files(), ["twice-disk0.vhdx", "twice-disk1.vhdx"]);
}

#[tokio::test]
#[ignore = "needs pwsh"]
async fn creation_refuses_an_ambiguous_switch_and_an_existing_file() {
    let host = Host::new();
    host.set("switches", json!(["LAN", "lan"]));
    let wanted = NewVm { networks: vec!["LAN".to_owned()], ..new_vm("web") };
    let error = host.driver.create(&wanted).await.unwrap_err();
    assert!(error.message.contains("2 virtual switches named \"LAN\""), "{error}");
    host.drive("web-disk1.vhdx", None);
    let error = host.driver.create(&new_vm("web")).await.unwrap_err();
    assert!(error.message.contains("already has a file"), "{error}");
    assert_eq!(host.files(), ["web-disk1.vhdx"]);
    assert!(host.state()["vms"].is_null());
}

#[tokio::test]
#[ignore = "needs pwsh"]
async fn deletion_keeps_other_vms_and_their_disks() {
    let host = Host::new();
    let (base, shared) = (host.drive("base.vhdx", None), host.drive("shared.vhdx", None));
    let mut vms = [existing_vm(1, "web*", "Off"), existing_vm(2, "web2", "Off")];
    let (own, mut clustered) = (host.drive("own[1].vhdx", None), host.drive("set.vhds", None));
    clustered["SupportPersistentReservations"] = json!(true);
    vms[0]["HardDrives"] = json!([base, shared, own, clustered, {"Path": null}]);
    vms[1]["HardDrives"] = json!([host.drive("child.vhdx", Some(&base)), shared]);
    vms[1]["Checkpoints"] = json!(["before the upgrade"]);
    host.set("vms", json!(vms));
    host.driver.delete(&id(1)).await.unwrap();
    assert!(host.driver.delete(&id(2)).await.unwrap_err().message.contains("has checkpoints"));
    assert_eq!(host.files(), ["base.vhdx", "child.vhdx", "set.vhds", "shared.vhdx"]);
    assert_eq!(host.state()["vms"][0]["Name"], "web2");
}

#[tokio::test]
#[ignore = "needs pwsh"]
async fn failures_are_never_reported_as_missing_vms() {
    let host = Host::new();
    host.set("vms", json!([existing_vm(1, "a", "OffCritical"), existing_vm(2, "b", "Saved")]));
    let vms = host.driver.changes().await.unwrap().vms;
    let states: Vec<PowerState> = vms.iter().map(|vm| vm.power).collect();
    assert_eq!(states, [PowerState::Unknown, PowerState::Paused]);
    host.set("fail", json!("Get-VM"));
    assert_eq!(host.driver.changes().await.unwrap_err().code, Code::Unavailable);
    assert_eq!(host.driver.vm(&id(2)).await.unwrap_err().code, Code::Unavailable);
    assert_eq!(host.driver.delete(&id(2)).await.unwrap_err().code, Code::Unavailable);
}
