//! A daemon that is connected to a simulated vCenter server.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Output, Stdio};

use novacron_lab::{VsphereGuest, VsphereSimulator};
use serde_json::Value;

use crate::support::daemon::{Daemon, checkout};

/// The two VMs that the simulator starts with, both running.
pub const FIRST: &str = "DC0_C0_RP0_VM0";
pub const SECOND: &str = "DC0_C0_RP0_VM1";

pub struct Fixture {
    pub daemon: Daemon,
    pub simulator: VsphereSimulator,
}

impl Fixture {
    /// The hypervisor is named `vc1`. `args` are for the simulator.
    pub fn start(args: &[&str]) -> Self {
        Self::on(Daemon::start(), args)
    }

    pub fn on(daemon: Daemon, args: &[&str]) -> Self {
        let simulator = VsphereSimulator::start(&simulator_program(), args).unwrap();
        add(&daemon, &simulator);
        Self { daemon, simulator }
    }

    /// Runs a CLI command whose arguments are split at blanks.
    pub fn run(&self, args: &str) -> String {
        self.daemon.run(&args.split(' ').collect::<Vec<_>>())
    }

    pub fn fails_with(&self, code: i32, args: &str) -> String {
        self.daemon.fails_with(code, &args.split(' ').collect::<Vec<_>>())
    }

    pub fn wait_for_state(&self, vm: &str, state: &str) -> Value {
        self.daemon.vm_until(vm, state, |it| it["status"]["state"] == state)
    }

    /// Creates a source whose disks hold data, and waits until it is discovered.
    pub fn guest(&self, name: &str, options: &str) -> VsphereGuest {
        let guest = self.simulator.create_guest(&format!("name={name}&{options}")).unwrap();
        let power =
            if options.split('&').any(|option| option == "off") { "stopped" } else { "running" };
        self.daemon.until(&["hypervisor", "vms", "vc1"], name, |vms| {
            let mut vms = vms.as_array().unwrap().iter().map(|object| &object["spec"]["vm"]);
            vms.any(|vm| vm["id"] == *guest.id && vm["power"] == power)
        });
        guest
    }

    /// The simulator's ID of a discovered VM.
    pub fn id_of(&self, name: &str) -> String {
        let all = self.daemon.json(&["hypervisor", "vms", "vc1"]);
        let mut vms = all.as_array().unwrap().iter().map(|it| &it["spec"]["vm"]);
        vms.find(|vm| vm["name"] == name).unwrap()["id"].as_str().unwrap().to_owned()
    }

    /// The simulator's ID of a managed VM.
    pub fn counterpart(&self, vm: &str) -> String {
        self.daemon.vm(vm)["status"]["remote"]["vm"]["id"].as_str().unwrap().to_owned()
    }

    /// Calls a method of a VM as another tool would.
    pub fn outside(&self, method: &str, id: &str, arguments: &str) -> String {
        self.simulator.call(method, "VirtualMachine", id, arguments).unwrap()
    }

    /// The text of a property, as the simulator itself has it.
    pub fn property(&self, id: &str, path: &str) -> String {
        let arguments = format!("<prop>{path}</prop>");
        let response = self.outside("Fetch", id, &arguments);
        let (value, _) = response.split_once("</returnval>").unwrap();
        value.rsplit('>').next().unwrap().to_owned()
    }

    /// The calls since the last time that may have changed something.
    pub fn modifications(&self) -> Vec<String> {
        let mut calls = self.simulator.take_calls().unwrap();
        calls.retain(|call| call.contains("_Task ") || call.starts_with("ShutdownGuest"));
        calls
    }
}

pub fn simulator_program() -> PathBuf {
    VsphereSimulator::build(&checkout()).unwrap()
}

/// Adds the simulator as `vc1`.
pub fn add(daemon: &Daemon, simulator: &VsphereSimulator) {
    let args = [simulator.add_args("vc1"), vec!["--network", "VM Network"]].concat();
    let output = with_password(daemon, &args, VsphereSimulator::PASSWORD);
    assert!(output.status.success(), "{output:?}\n{}", daemon.log());
}

pub fn with_password(daemon: &Daemon, args: &[&str], password: &str) -> Output {
    let mut command = daemon.command();
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(password.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}
