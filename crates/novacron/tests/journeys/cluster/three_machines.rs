//! Three machines in separate network namespaces follow "Build a cluster" in the docs. Then a busy
//! VM is migrated, and the leader is partitioned during the migration.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::partitions::{Writer, leader};
use crate::migration::live::parse_ticks;
use crate::support::cluster::{TestCluster, read};
use crate::support::daemon::{Daemon, checkout, eventually, is_running, processes, state_of};

const GUIDE: &str = "docs/start/getting-started.md";
const SECTION: &str = "Build a cluster";
/// The prefix of join tokens.
const TOKEN: &str = "novacron-join-";
const MACHINES: [&str; 3] = ["a", "b", "c"];
const VMS: [&str; 2] = ["web-1", "web-2"];

/// A machine and the command line to run on it.
type GuideCommand<'a> = (&'a str, &'a str);

/// The commands in each code block of the section.
fn blocks(guide: &str) -> Vec<Vec<GuideCommand<'_>>> {
    let section = guide.split("\n## ").find(|section| section.starts_with(SECTION)).unwrap();
    let blocks = section.split("```").skip(1).step_by(2);
    blocks.map(|block| block.lines().filter_map(|line| line.split_once("$ ")).collect()).collect()
}

/// Starts a one-node cluster on each machine, as the package does.
fn install(cluster: &mut TestCluster) {
    for machine in MACHINES {
        cluster.lab().add(machine).unwrap();
        cluster.lab().start(machine).unwrap();
        cluster.lab().ready(machine).unwrap();
    }
}

/// Runs the commands, replacing the guide's example tokens with the real ones.
fn run_commands(cluster: &mut TestCluster, lines: &[GuideCommand<'_>]) {
    let mut token = String::new();
    for (machine, line) in lines {
        let words = line.split(' ').map(|word| if word.starts_with(TOKEN) { &token } else { word });
        match &words.collect::<Vec<_>>()[..] {
            ["sudo", command @ ..] => run_with_daemon_stopped(cluster, machine, command),
            ["novacron", args @ ..] => {
                let message = cluster.node(machine).run(args);
                if message.starts_with(TOKEN) {
                    message.trim().clone_into(&mut token);
                }
            }
            _ => panic!("{GUIDE}: cannot run `{line}`"),
        }
    }
}

/// `cluster join` stops and starts the service, but a lab has no systemd.
fn run_with_daemon_stopped(cluster: &mut TestCluster, machine: &str, command: &[&str]) {
    let settings = cluster.dir.path().join(format!("{machine}.toml"));
    let lab = cluster.lab();
    let node = lab.status().unwrap().into_iter().find(|node| node.name == machine).unwrap();
    let (host, _) = node.address.split_once(':').unwrap();
    let text = format!("name = '{machine}'\ncluster.listen = '{host}:7601'\n");
    std::fs::write(&settings, text).unwrap();
    lab.kill(machine).unwrap();
    let mut inside = lab.exec(machine).unwrap();
    let output = inside.args(command).arg("--config").arg(settings).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    lab.start(machine).unwrap();
    lab.ready(machine).unwrap();
}

fn node_of(vm: &Value) -> String {
    vm["status"]["placement"]["node"].as_str().unwrap().to_owned()
}

/// Returns the leader, the VM on the leader, the other VM, and the machine without a VM.
fn assign_roles(a: &Daemon) -> (String, &'static str, &'static str, String) {
    loop {
        let leader = leader(&a.json(&["cluster", "status"])).to_owned();
        let vm_nodes = VMS.map(|vm| node_of(&a.vm(vm)));
        assert_ne!(vm_nodes[0], vm_nodes[1], "each machine is a zone");
        let free =
            MACHINES.into_iter().find(|machine| !vm_nodes.iter().any(|node| node == machine));
        let free = free.unwrap().to_owned();
        match vm_nodes.iter().position(|node| *node == leader) {
            Some(index) => return (leader, VMS[index], VMS[1 - index], free),
            // Its placement group leaves the leader as the only target.
            None => drop(a.run(&["migrate", VMS[0]])),
        }
    }
}

/// Prints a counter on the serial console and dirties some memory at each step.
const WORK: &str = "(n=0; while :; do echo \"tick $n:\"; n=$((n+1)); \
    dd if=/dev/urandom of=/run/work bs=64k count=8 2>/dev/null; sleep 0.05; done) \
    </dev/null >/dev/ttyS0 2>&1 &";

/// Polls the guest's counter until `stop` is set, and returns the longest time without progress.
fn measure_longest_stall(
    node: Daemon,
    vm: &'static str,
    stop: Arc<AtomicBool>,
) -> JoinHandle<Duration> {
    std::thread::spawn(move || {
        let (mut last, mut since, mut longest) = (None, Instant::now(), Duration::ZERO);
        while !stop.load(Ordering::Relaxed) {
            let log = node.cli(&["logs", vm]).stdout;
            let now = parse_ticks(&String::from_utf8_lossy(&log)).last().copied();
            longest = longest.max(since.elapsed());
            if now > last {
                (last, since) = (now, Instant::now());
            }
        }
        longest
    })
}

#[test]
fn a_busy_vm_migrates_during_a_leader_partition_without_loss_or_duplication() {
    let mut cluster = TestCluster::empty();
    let guide = std::fs::read_to_string(checkout().join(GUIDE)).unwrap();
    let commands = blocks(&guide);
    let [form, usage] = &commands[..] else { panic!("{GUIDE}: {SECTION} must have two blocks") };
    install(&mut cluster);
    run_commands(&mut cluster, form);
    cluster.wait_for_voters();
    cluster.node("a").import_micro();
    run_commands(&mut cluster, usage);
    let (old, ha_vm, migrating_vm, free) = assign_roles(&cluster.node("a"));
    let from = node_of(&cluster.node("a").vm(migrating_vm));
    let source = cluster.node(&from);
    // In its placement group it would compete with the other VM for the free machine.
    source.run(&["set", ha_vm, "--ha", "restart", "--no-group"]);
    source.vm_until(ha_vm, "under its lease", |vm| vm["status"]["runtime"]["leased"] == true);
    source.sh(migrating_vm, WORK);
    let ticks = |node: &Daemon| parse_ticks(&node.run(&["logs", migrating_vm]));
    eventually("the first ticks", || ticks(&source).len() > 5);
    let writer = Writer::start(cluster.node(&free), "kept");
    let stop = Arc::<AtomicBool>::default();
    let stall = measure_longest_stall(cluster.node(&free), migrating_vm, stop.clone());

    let mut migrate =
        source.command().args(["migrate", migrating_vm, "--to", &free]).spawn().unwrap();
    source
        .vm_until(migrating_vm, "the copy step", |vm| vm["status"]["migration"]["step"] == "copy");
    cluster.lab().cut(&[&old]).unwrap();
    assert!(migrate.wait().unwrap().success());
    let settled = |vm: &Value| vm["status"]["migration"].is_null() && state_of(vm) == "running";
    let vm = source.vm_until(migrating_vm, "migration finished", settled);
    assert_eq!(node_of(&vm), free);
    writer.wait_for_progress();

    // The VM on the leader's machine fails over after its old process has been frozen.
    let uid = vm["meta"]["uid"].as_str().unwrap().to_owned();
    let other = source.vm(ha_vm)["meta"]["uid"].as_str().unwrap().to_owned();
    let guests = |uid: &str| processes(&["qemu-system", uid]).len();
    source.vm_until(ha_vm, "elsewhere", |vm| {
        let pids = processes(&["qemu-system", &other]).into_iter();
        assert!(pids.filter(|pid| is_running(*pid)).count() <= 1, "it runs twice");
        node_of(vm) != old && state_of(vm) == "running"
    });
    cluster.lab().heal().unwrap();
    source.until(&["node", "show", &old], "back", |node| node["status"]["state"] == "ready");
    eventually("one process each", || guests(&uid) == 1 && guests(&other) == 1);

    let reached = ticks(&source).len();
    eventually("more ticks", || ticks(&source).len() > reached + 5);
    stop.store(true, Ordering::Relaxed);
    let stall = stall.join().unwrap();
    println!("from {from} to {free}; longest stall: {stall:?}");
    let counted = ticks(&source);
    assert!((0..).zip(&counted).all(|(expected, actual)| expected == *actual), "{counted:?}");
    let acknowledged = writer.stop();
    for machine in MACHINES {
        let node = cluster.node(machine);
        let (status, projects) = read(&node, "/v1/projects?consistent=true&limit=1000");
        assert_eq!(status, 200, "{projects}");
        let projects = projects.to_string();
        let is_lost = |name: &&String| !projects.contains(&format!("\"name\":\"{name}\""));
        let lost: Vec<_> = acknowledged.iter().filter(is_lost).collect();
        assert!(lost.is_empty(), "{machine} lacks {lost:?}");
    }
}
