//! Daemon crashes, QEMU crashes and partitions at each migration step, between nodes in separate
//! network namespaces.

use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::partitions::leader;
use crate::migration::live::{assert_counts_beyond, count, node_of, processes, ticks};
use crate::support::cluster::TestCluster;
use crate::support::daemon::{self, Daemon, eventually, pid_of, signal, state_of};

/// The migration steps, in order.
const STEPS: [&str; 4] = ["prepare", "copy", "post_copy", "resume"];
const CRASH_POINTS: [(&str, &str); 6] = [
    ("pre-copy", "prepare"),
    ("post-copy", "resume"),
    ("pre-copy", "copy"),
    ("post-copy", "post_copy"),
    ("pre-copy", "resume"),
    ("post-copy", "copy"),
];
const ROLES: [&str; 3] = ["source", "target", "leader"];

/// A migration between the two followers.
struct Migration {
    /// Indexed like [`ROLES`].
    nodes: [&'static str; 3],
    leader: Daemon,
    task: String,
    /// The VM before the migration, and the last tick of its guest.
    before: Value,
    reached: u64,
}

impl Migration {
    /// Zero pages also use some bandwidth, so a guest with more memory takes longer.
    fn start(cluster: &TestCluster, mode: &str) -> Self {
        let a = cluster.node("a");
        a.until(&["node", "list"], "all nodes ready", |nodes| {
            nodes.as_array().unwrap().iter().all(|node| node["status"]["state"] == "ready")
        });
        let status =
            a.until(&["cluster", "status"], "a leader", |status| status["leader"].is_string());
        let (mut nodes, current) = (["a", "b", "c"], node_of(&a));
        nodes.sort_by_key(|node| (*node == leader(&status), *node != current));
        let leader = cluster.node(nodes[2]);
        if current != nodes[0] {
            leader.run(&["migrate", "web", "--to", nodes[0]]);
        }
        let before = wait_until_idle(&leader);
        let reached = ticks(&leader).last().copied().unwrap_or_default();
        let throttled = ["--mode", mode, "--bandwidth", "96KiB", "--deadline", "24h", "--no-wait"];
        let task = leader.run(&[&["migrate", "web", "--to", nodes[1]], &throttled[..]].concat());
        Self { nodes, leader, task: task.trim().to_owned(), before, reached }
    }

    /// Waits for `step`, or for a later one if it is too short to be observed.
    fn wait_for_step(&self, step: &str) {
        let earlier: Vec<_> = STEPS.into_iter().take_while(|item| *item != step).collect();
        self.leader.vm_until("web", step, |vm| {
            earlier.iter().all(|item| vm["status"]["migration"]["step"] != *item)
        });
    }

    /// Waits until the third node reports transferred memory.
    fn wait_for_transfer(&self) {
        self.leader.until(&["task", "show", &self.task], "progress", |task| {
            task["status"]["live"]["done"].as_u64() > Some(0)
        });
    }

    /// Waits until the guest runs on the target while its memory is still being fetched.
    fn wait_for_post_copy(&self) {
        self.wait_for_step("resume");
        eventually("its earlier ticks", || ticks(&self.leader).last() >= Some(&self.reached));
        assert_counts_beyond(&self.leader, self.reached, "on the target");
        assert_eq!(self.leader.vm("web")["status"]["migration"]["step"], "resume");
    }

    /// Waits for the task and returns whether the guest was restarted. Exactly one process must be
    /// running either way.
    fn finish(&self, what: &str) -> bool {
        let is_finished = |task: &Value| task["status"]["state"] != "running";
        let task = self.leader.until(&["task", "show", &self.task], "finished", is_finished);
        let restarted = task["status"]["outcome"].to_string().contains("restarts from its disks");
        println!("{what}: {}", task["status"]["outcome"]);
        let vm = wait_until_idle(&self.leader);
        assert_eq!(processes(&vm), 1, "{what}");
        assert!(vm["status"]["runtime"]["exit"].is_null(), "{what}: {vm:#}");
        let so_far = ticks(&self.leader).len();
        eventually(what, || ticks(&self.leader).len() > so_far + 3);
        if !restarted {
            assert_counts_beyond(&self.leader, self.reached, what);
        }
        restarted
    }
}

fn cluster_with_ticker(memory: &str) -> TestCluster {
    let cluster = TestCluster::three_voters();
    count(&cluster.node("a"), cluster.dir.path(), memory);
    cluster
}

fn wait_until_idle(node: &Daemon) -> Value {
    node.vm_until("web", "migration finished", |vm| {
        let status = &vm["status"];
        status["migration"].is_null() && status["left"][0].is_null() && state_of(vm) == "running"
    })
}

#[test]
fn a_guest_runs_exactly_once_whichever_daemon_is_killed_at_any_step() {
    let mut cluster = cluster_with_ticker("640MiB");
    for (round, role) in (0..CRASH_POINTS.len()).flat_map(|it| [0, 1, 2].map(|role| (it, role))) {
        let (mode, step) = CRASH_POINTS[(round + role) % CRASH_POINTS.len()];
        let what = format!("{mode}, the {} killed at {step}", ROLES[role]);
        let migration = Migration::start(&cluster, mode);
        let in_post_copy = (mode, step) == ("post-copy", "resume");
        if in_post_copy {
            migration.wait_for_post_copy();
        } else {
            migration.wait_for_step(step);
        }
        cluster.lab().kill(migration.nodes[role]).unwrap();
        cluster.lab().start(migration.nodes[role]).unwrap();
        cluster.lab().ready(migration.nodes[role]).unwrap();
        if migration.finish(&what) {
            // A restart is allowed only during the transfer of the device state.
            assert!(mode == "post-copy" && !in_post_copy && ROLES[role] != "leader", "{what}");
            cluster = cluster_with_ticker("640MiB");
        }
    }
}

#[test]
fn a_pre_copy_is_undone_when_either_qemu_is_killed() {
    let cluster = cluster_with_ticker("640MiB");
    let migration = Migration::start(&cluster, "pre-copy");
    migration.wait_for_transfer();
    let uid = migration.before["meta"]["uid"].as_str().unwrap();
    let mut both = daemon::processes(&["qemu-system", uid]).into_iter();
    signal(both.find(|pid| *pid != pid_of(&migration.before)).unwrap(), Signal::KILL);
    assert!(!migration.finish("without its target"));
    assert_eq!(pid_of(&migration.leader.vm("web")), pid_of(&migration.before));

    let migration = Migration::start(&cluster, "pre-copy");
    migration.wait_for_transfer();
    signal(pid_of(&migration.before), Signal::KILL);
    let failed = |task: &Value| task["status"]["state"] == "failed";
    migration.leader.until(&["task", "show", &migration.task], "failed", failed);
    eventually("a restarted counter", || {
        ticks(&migration.leader).windows(2).any(|pair| pair[1] == 0)
    });
    let vm = wait_until_idle(&migration.leader);
    assert_eq!((node_of(&migration.leader).as_str(), processes(&vm)), (migration.nodes[0], 1));
}

#[test]
fn a_post_copy_survives_a_broken_connection_but_not_the_loss_of_its_source() {
    let mut cluster = cluster_with_ticker("2GiB");
    let migration = Migration::start(&cluster, "post-copy");
    let source = migration.nodes[0];
    migration.wait_for_post_copy();
    migration.wait_for_transfer();
    cluster.lab().cut(&[source]).unwrap();
    let log = cluster.lab().log(source);
    eventually("a broken connection", || {
        std::fs::read_to_string(&log).unwrap().contains("the connection broke")
    });
    cluster.lab().heal().unwrap();
    assert!(!migration.finish("cut"));
    assert_eq!(node_of(&migration.leader), migration.nodes[1]);

    let migration = Migration::start(&cluster, "post-copy");
    migration.wait_for_post_copy();
    signal(pid_of(&migration.before), Signal::KILL);
    assert!(migration.finish("without its source"));
    let epoch = |vm: &Value| vm["status"]["placement"]["epoch"].as_u64().unwrap();
    assert_eq!(epoch(&migration.leader.vm("web")), epoch(&migration.before) + 2);
}
