//! Three nodes whose hosts can be updated, rebooted and powered off.
//!
//! Each daemon sees a boot ID of its own. A host's commands only leave a file, and
//! [`Hosts::follow`] then does to the node what the machine would.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use novacron_lab::{Daemon as DaemonState, Lab, kill_guests};
use rustix::process::Signal;
use serde_json::Value;

use crate::network::fixture::words;
use crate::support::cluster::TestCluster;
use crate::support::daemon::{Daemon, eventually, novacron, signal};

pub const NODES: [&str; 3] = ["a", "b", "c"];
const TASK_TIMEOUT: Duration = Duration::from_mins(8);

/// Takes the arguments with which the lab starts a daemon.
const LAUNCHER: &str = r#"#!/bin/sh
[ "$1" = server ] || exec PROGRAM "$@"
data=$3 name=$5 api=$7 address=$9
shift 9
mount --bind DIR/$name.boot /proc/sys/kernel/random/boot_id
[ ! -e DIR/$name.env ] || . DIR/$name.env
PATH=DIR/bin:$PATH exec PROGRAM server --data-dir $data --name $name --listen $api \
    --advertise $address --config DIR/$name.toml "$@"
"#;
const COMMANDS: &str = r#"
[host]
update_command = "echo update NAME >> DIR/journal; sh DIR/NAME.update"
reboot_command = "echo reboot NAME >> DIR/journal; touch DIR/NAME.reboot"
power_off_command = "touch DIR/NAME.off"
update_timeout = 15
"#;

pub struct Hosts {
    pub cluster: TestCluster,
    /// The nodes that stay off when they reboot.
    pub broken: Vec<&'static str>,
    boots: u32,
}

impl Hosts {
    /// `settings` are added to those of each node.
    pub fn start(settings: &str) -> Self {
        let mut hosts = Self::prepare(settings, Path::new(novacron().get_program()));
        hosts.form();
        hosts
    }

    /// Hosts that will run `program` once [`Self::form`] is called.
    pub fn prepare(settings: &str, program: &Path) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap().to_owned();
        let real = program.to_str().unwrap();
        let launcher = dir.path().join("novacron");
        fs::write(&launcher, LAUNCHER.replace("PROGRAM", real).replace("DIR", &path)).unwrap();
        fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755)).unwrap();
        let mut hosts =
            Self { cluster: TestCluster::of(dir, &launcher), broken: Vec::new(), boots: 0 };
        for node in NODES {
            let text = format!("{settings}{COMMANDS}").replace("NAME", node).replace("DIR", &path);
            fs::write(hosts.file(node, "toml"), text).unwrap();
            hosts.set_update(node, "");
            hosts.new_boot_id(node);
        }
        hosts
    }

    pub fn form(&mut self) {
        self.lab().form(3).unwrap();
        self.cluster.wait_for_voters();
        for node in NODES {
            self.wait_for_report(node);
        }
    }

    /// Adds a worker with the settings of `c`. The first is to be called `d`, and the next `e`.
    pub fn add_worker(&mut self, name: &str) {
        let settings = fs::read_to_string(self.file("c", "toml")).unwrap();
        let settings = settings.replace(" c >>", &format!(" {name} >>"));
        fs::write(self.file(name, "toml"), settings.replace("c.off", &format!("{name}.off")))
            .unwrap();
        self.new_boot_id(name);

        let token = self.api("a").run(&words("cluster token create --role worker"));
        let lab = self.lab();
        lab.add(name).unwrap();
        lab.start_with(name, &["--join".to_owned(), token.trim().to_owned()]).unwrap();
        lab.ready(name).unwrap();
        self.wait_for_report(name);
    }

    fn wait_for_report(&self, node: &str) {
        let has_reported = |shown: &Value| shown["status"]["report"]["system"].is_object();
        self.api("a").until(&["node", "show", node], "its report", has_reported);
    }

    pub fn lab(&mut self) -> &mut Lab {
        self.cluster.lab()
    }

    pub fn api(&self, node: &str) -> Daemon {
        self.cluster.node(node)
    }

    pub fn file(&self, node: &str, extension: &str) -> PathBuf {
        self.cluster.dir.path().join(format!("{node}.{extension}"))
    }

    /// Sets the script that a node's update runs.
    pub fn set_update(&self, node: &str, script: &str) {
        fs::write(self.file(node, "update"), script).unwrap();
    }

    /// The updates and reboots since the last call, such as `update b`.
    pub fn take_journal(&self) -> Vec<String> {
        let path = self.cluster.dir.path().join("journal");
        let text = fs::read_to_string(&path).unwrap_or_default();
        fs::write(path, "").unwrap();
        text.lines().map(String::from).collect()
    }

    pub fn leader(&self) -> String {
        let has_leader = |status: &Value| status["leader"].is_string();
        let status = self.api("a").until(&["cluster", "status"], "a leader", has_leader);
        status["leader"].as_str().unwrap().to_owned()
    }

    fn new_boot_id(&mut self, node: &str) {
        self.boots += 1;
        fs::write(self.file(node, "boot"), format!("boot-{}\n", self.boots)).unwrap();
    }

    /// Stops the daemon as a service manager would, and then everything else.
    pub fn power_off(&mut self, node: &str) {
        let lab = &*self.lab();
        signal(lab.pid(node).unwrap(), Signal::TERM);
        eventually("the daemon's exit", || lab.daemon(node).unwrap() == DaemonState::Down);
        lab.shell(node, "ip link set eth0 down; nft flush ruleset").unwrap();
        kill_guests(&lab.data(node));
    }

    /// Ends every process of the host at once.
    pub fn cut_power(&mut self, node: &str) {
        let lab = &*self.lab();
        lab.shell(node, "ip link set eth0 down; nft flush ruleset").unwrap();
        lab.kill(node).unwrap();
        kill_guests(&lab.data(node));
    }

    pub fn power_on(&mut self, node: &str) {
        self.new_boot_id(node);
        let number = 1 + node.as_bytes()[0] - b'a';
        let address = format!("ip address flush eth0; ip address add 10.89.0.{number}/24 dev eth0");
        self.lab().shell(node, &format!("{address}; ip link set eth0 up")).unwrap();
        self.lab().start(node).unwrap();
    }

    /// Starts a command's task on node `a`, and returns its ID.
    pub fn submit(&self, line: &str) -> String {
        self.api("a").run(&words(&format!("{line} --no-wait"))).trim().to_owned()
    }

    /// Reboots the hosts that ask for it, until the task satisfies the condition.
    pub fn follow(&mut self, task: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + TASK_TIMEOUT;
        let mut last = Value::Null;
        while Instant::now() < deadline {
            for node in NODES {
                if fs::remove_file(self.file(node, "reboot")).is_ok() {
                    self.power_off(node);
                    if !self.broken.contains(&node) {
                        self.power_on(node);
                    }
                }
            }
            let lab = &*self.lab();
            let mut running =
                NODES.iter().filter(|node| lab.daemon(node).unwrap() == DaemonState::Running);
            let shown =
                running.find_map(|node| lab.run(node, &["-o", "json", "task", "show", task]).ok());
            last = shown.map_or(last, |text| serde_json::from_str(&text).unwrap());
            if condition(&last) {
                return last;
            }
            std::thread::sleep(Duration::from_millis(300));
        }
        panic!("timed out: {last:#}");
    }

    /// Follows a task to its end, and returns `STATE` or `STATE: MESSAGE`.
    pub fn outcome(&mut self, task: &str) -> String {
        let ended = self.follow(task, |task| task["status"]["outcome"].is_object());
        let outcome = &ended["status"]["outcome"];
        let parts = [&outcome["state"], &outcome["error"]["message"]];
        parts.map(Value::as_str).into_iter().flatten().collect::<Vec<_>>().join(": ")
    }
}

pub fn node_of(vm: &Value) -> &str {
    vm["status"]["placement"]["node"].as_str().unwrap_or_default()
}
