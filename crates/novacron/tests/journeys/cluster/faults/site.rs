//! Three voters and two workers with default settings. Each has a disk of its own and an HA guest.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use novacron_lab::{Daemon as DaemonState, kill_guests};
use serde_json::Value;

use crate::cluster::fencing::{Journal, write_program};
use crate::hosts::fixture::{Hosts, node_of};
use crate::network::fixture::words;
use crate::support::daemon::{
    Daemon, FAKETIME, eventually, is_running, novacron, processes, run_on_host, state_of,
};

pub const HOSTS: [&str; 5] = ["a", "b", "c", "d", "e"];
/// The hosts whose guests write a journal to a shared pool. The others have no disk.
const WRITERS: [&str; 2] = ["b", "d"];
/// Four times the HA timeout.
const WATCH_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a tool, but not while the file `hang` is in its directory.
const TOOL_WRAPPER: &str = r#"#!/bin/sh
while [ -e "${0%/*}/hang" ]; do sleep 0.5; done
exec TOOL "$@"
"#;

/// Runs QEMU, but not while the file `broken` is in its directory.
const QEMU_WRAPPER: &str = r#"#!/bin/sh
[ ! -e "${0%/*}/broken" ] || { echo "failed to initialize kvm: Permission denied" >&2; exit 1; }
exec TOOL "$@"
"#;

/// A second link, with the default route. `front-port` is the other end of its cable.
const FRONT_LINK: &str = "ip link add front up type veth peer name front-port
    ip link set front-port up
    ip address add 10.90.0.2/24 dev front
    ip route add default via 10.90.0.1";

/// A QEMU process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guest {
    /// The VM, which is named after the host that it belongs on.
    pub vm: &'static str,
    pub host: &'static str,
    pub pid: u32,
}

pub struct Site {
    pub hosts: Hosts,
    /// The hosts' data directories, which are mount points.
    disks: BTreeMap<&'static str, PathBuf>,
    uids: BTreeMap<&'static str, String>,
    /// Each journal, and the number of entries that it is known to have.
    journals: Vec<(Journal, usize)>,
}

impl Site {
    pub fn start() -> Self {
        Self::start_with(Path::new(novacron().get_program()))
    }

    pub fn start_with(program: &Path) -> Self {
        let hosts = Hosts::prepare("", program);
        let mut site =
            Self { hosts, disks: BTreeMap::new(), uids: BTreeMap::new(), journals: Vec::new() };
        for host in HOSTS {
            site.add_disk(host);
            site.add_environment(host);
        }

        site.hosts.form();
        site.hosts.add_worker("d");
        site.hosts.add_worker("e");
        site.add_pool();
        for host in HOSTS {
            site.hosts.lab().shell(host, FRONT_LINK).unwrap();
            site.launch(host);
        }
        site.settle();
        site
    }

    fn add_disk(&mut self, host: &'static str) {
        let image = self.hosts.file(host, "disk");
        let data = self.hosts.lab().data(host);
        let script = "truncate -s 3G $0; mkfs.ext4 -q $0; mkdir -p $1; mount -o loop $0 $1";
        run_on_host("sh", &["-ec", script, image.to_str().unwrap(), data.to_str().unwrap()]);
        self.disks.insert(host, data);
    }

    /// Gives the host a clock that can be set, tools that can hang, and a QEMU that can break.
    fn add_environment(&self, host: &str) {
        let tools = self.hosts.file(host, "bin");
        fs::create_dir(&tools).unwrap();
        let hanging = ["nft", "ip", "qemu-img"].map(|tool| (tool, TOOL_WRAPPER));
        for (tool, wrapper) in hanging.into_iter().chain([("qemu-system-x86_64", QEMU_WRAPPER)]) {
            let real = run_on_host("sh", &["-c", "command -v $0", tool]);
            write_program(&tools.join(tool), &wrapper.replace("TOOL", real.trim()));
        }

        self.set_clock(host, "+0");
        let environment = format!(
            "export PATH={}:$PATH LD_PRELOAD={FAKETIME} FAKETIME_TIMESTAMP_FILE={} \
             FAKETIME_CACHE_DURATION=1 FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1",
            tools.display(),
            self.hosts.file(host, "clock").display(),
        );
        fs::write(self.hosts.file(host, "env"), environment).unwrap();
    }

    fn add_pool(&self) {
        let api = self.hosts.api("a");
        fs::create_dir(self.pool()).unwrap();
        api.run(&["pool", "create", "nfs", "--shared", "--path", self.pool().to_str().unwrap()]);
        self.wait_for_pool();
    }

    fn launch(&mut self, host: &'static str) {
        let api = self.hosts.api("a");
        let mut create =
            format!("create {host} --node {host} --cpus 1 --memory 32MiB --ha restart");
        if WRITERS.contains(&host) {
            api.run(&words(&format!("volume create {host} --pool nfs --size 64MiB --format raw")));
            let volume = api.json(&["volume", "show", host]);
            let name = format!("{}*.raw", volume["meta"]["uid"].as_str().unwrap());
            let file = run_on_host("find", &[self.pool().to_str().unwrap(), "-name", &name]);
            self.journals.push((Journal::on_disk(file.trim().into()), 0));
            create = format!("{create} --volume {host}");
        }

        api.run(&words(&create));
        api.run(&["start", host]);
        self.uids.insert(host, api.vm(host)["meta"]["uid"].as_str().unwrap().to_owned());
    }

    pub fn pool(&self) -> PathBuf {
        self.hosts.cluster.dir.path().join("nfs")
    }

    pub fn disk(&self, host: &str) -> &str {
        self.disks[host].to_str().unwrap()
    }

    /// Sets a host's clock to an offset such as `+2d`.
    pub fn set_clock(&self, host: &str, offset: &str) {
        fs::write(self.hosts.file(host, "clock"), offset).unwrap();
    }

    /// The CLI of a voter other than this host.
    pub fn api_without(&self, host: &str) -> Daemon {
        self.hosts.api(if host == "a" { "b" } else { "a" })
    }

    pub fn leader(&self) -> &'static str {
        let leader = self.hosts.leader();
        HOSTS.into_iter().find(|host| *host == leader).unwrap()
    }

    /// The guests that are not frozen, found without the help of the cluster.
    pub fn running_guests(&self) -> Vec<Guest> {
        let mut guests = Vec::new();
        for pid in processes(&["qemu-system", self.hosts.cluster.dir.path().to_str().unwrap()]) {
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let vm = self.uids.iter().find(|(_, uid)| line.contains(*uid));
            let host =
                HOSTS.into_iter().find(|host| line.contains(&format!("{}/", self.disk(host))));
            if let Some(((vm, _), host)) = vm.zip(host).filter(|_| is_running(pid)) {
                guests.push(Guest { vm, host, pid });
            }
        }
        guests.sort_by_key(|guest| guest.vm);
        guests
    }

    /// Waits for `is_over`, which sees the running guests. Fails if a VM runs twice meanwhile, or
    /// one of the `protected` guests is frozen or killed.
    pub fn watch(&self, protected: &[Guest], is_over: impl Fn(&[Guest]) -> bool) {
        let deadline = Instant::now() + WATCH_TIMEOUT;
        loop {
            let running = self.running_guests();
            assert!(running.windows(2).all(|pair| pair[0].vm != pair[1].vm), "twice: {running:?}");
            for guest in protected {
                assert!(is_running(guest.pid), "a healthy guest was stopped: {guest:?}");
            }

            if is_over(&running) {
                return;
            }
            assert!(Instant::now() < deadline, "timed out with {running:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub fn watch_for(&self, protected: &[Guest], seconds: u64) {
        let start = Instant::now();
        for second in 1..=seconds {
            self.watch(protected, |_| start.elapsed().as_secs() >= second);
        }
    }

    /// Waits until the cluster has recovered, and each VM runs.
    pub fn wait_for_recovery(&mut self, protected: &[Guest]) {
        for host in HOSTS {
            // A daemon exits when its disk fails, and the service manager restarts it.
            if self.hosts.lab().daemon(host).unwrap() != DaemonState::Running {
                self.hosts.lab().start(host).unwrap();
            }
        }

        self.watch(protected, |running| {
            running.len() == HOSTS.len()
                && self.all_are("node", "ready")
                && self.all_are("vm", "running")
                && HOSTS
                    .iter()
                    .all(|host| self.hosts.api(host).cli(&["project", "list"]).status.success())
        });
    }

    /// Asks two voters, because one that was cut off still shows the state from before the fault.
    fn all_are(&self, kind: &str, state: &str) -> bool {
        ["b", "a"].iter().all(|voter| {
            let output = self.hosts.api(voter).cli(&["-o", "json", kind, "list"]);
            let objects: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
            objects.len() == HOSTS.len() && objects.iter().all(|object| state_of(object) == state)
        })
    }

    fn wait_for_pool(&self) {
        self.hosts.api("a").until(&words("pool show nfs"), "the pool on every node", |pool| {
            let reports = pool["status"]["nodes"].as_array().into_iter().flatten();
            reports.filter(|report| report["error"].is_null()).count() == HOSTS.len()
        });
    }

    /// Brings each VM back to its own host, and checks the journals.
    pub fn settle(&mut self) {
        self.wait_for_recovery(&[]);
        self.wait_for_pool();

        let api = self.hosts.api("a");
        for vm in HOSTS {
            if node_of(&api.vm(vm)) != vm {
                api.run(&["migrate", vm, "--to", vm, "--max-downtime", "5s"]);
            }
            api.vm_until(vm, "the end of the move", |shown| {
                shown["status"]["left"][0].is_null() && shown["status"]["runtime"]["leased"] == true
            });
        }
        eventually("one guest for each VM", || self.running_guests().len() == HOSTS.len());

        for (journal, known) in &mut self.journals {
            let entries = journal.check();
            assert!(entries > *known, "a journal has shrunk from {known} to {entries} entries");
            *known = entries;
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for kind in ["node", "vm"] {
                let listed = self.hosts.api("a").cli(&[kind, "list"]);
                eprintln!("{}", String::from_utf8_lossy(&[listed.stdout, listed.stderr].concat()));
            }
        }

        for (host, disk) in self.disks.clone() {
            // Each of these fails if there is nothing to undo.
            let _ = Command::new("fsfreeze").arg("--unfreeze").arg(&disk).output();
            let _ = self.hosts.lab().kill(host);
            kill_guests(&disk);
            let _ = Command::new("umount").arg("--lazy").arg(&disk).output();

            if std::thread::panicking() {
                let log = fs::read_to_string(self.hosts.lab().log(host)).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                eprintln!("--- {host}\n{}", lines[lines.len().saturating_sub(40)..].join("\n"));
            }
        }
    }
}
