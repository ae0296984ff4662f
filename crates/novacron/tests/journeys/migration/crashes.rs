//! Daemons and QEMUs die and lines break at the steps of a migration, between nodes in networks of their own.

use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::partitions::leader;
use crate::migration::live::{count, counts_beyond, node_of, processes, ticks};
use crate::support::cluster::Ground;
use crate::support::daemon::{self, Daemon, eventually, pid_of, signal, state_of};

/// In their order.
const STEPS: [&str; 4] = ["prepare", "copy", "post_copy", "resume"];
const MOMENTS: [(&str, &str); 6] = [
    ("pre-copy", "prepare"),
    ("post-copy", "resume"),
    ("pre-copy", "copy"),
    ("post-copy", "post_copy"),
    ("pre-copy", "resume"),
    ("post-copy", "copy"),
];
const PARTS: [&str; 3] = ["source", "target", "leader"];

/// A migration between the two nodes that do not lead.
struct Move {
    /// By [`PARTS`].
    nodes: [&'static str; 3],
    leader: Daemon,
    task: String,
    /// The VM before it, and how far its guest had counted.
    before: Value,
    reached: u64,
}

impl Move {
    /// Zeros take a little of the line, too: the more memory the guest has, the longer it lasts.
    fn begin(ground: &Ground, mode: &str) -> Self {
        let a = ground.node("a");
        a.until(&["node", "list"], "all there", |nodes| {
            nodes.as_array().unwrap().iter().all(|node| node["status"]["state"] == "ready")
        });
        let status = a.until(&["cluster", "status"], "led", |status| status["leader"].is_string());
        let (mut nodes, home) = (["a", "b", "c"], node_of(&a));
        nodes.sort_by_key(|node| (*node == leader(&status), *node != home));
        let leader = ground.node(nodes[2]);
        if home != nodes[0] {
            leader.run(&["migrate", "web", "--to", nodes[0]]);
        }
        let before = rests(&leader);
        let reached = ticks(&leader).last().copied().unwrap_or_default();
        let slowly = ["--mode", mode, "--bandwidth", "96KiB", "--deadline", "24h", "--no-wait"];
        let task = leader.run(&[&["migrate", "web", "--to", nodes[1]], &slowly[..]].concat());
        Self { nodes, leader, task: task.trim().to_owned(), before, reached }
    }

    /// Returns at this step, or right after one that is too short to be seen.
    fn reach(&self, step: &str) {
        let earlier: Vec<_> = STEPS.into_iter().take_while(|each| *each != step).collect();
        self.leader.vm_until("web", step, |vm| {
            earlier.iter().all(|each| vm["status"]["migration"]["step"] != *each)
        });
    }

    /// Returns once a third node tells of memory that has gone.
    fn sends(&self) {
        self.leader.until(&["task", "show", &self.task], "progress", |task| {
            task["status"]["live"]["done"].as_u64() > Some(0)
        });
    }

    /// Returns once the guest counts on the target, without all of its memory.
    fn fetches(&self) {
        self.reach("resume");
        eventually("what it has said before", || ticks(&self.leader).last() >= Some(&self.reached));
        counts_beyond(&self.leader, self.reached, "on the target");
        assert_eq!(self.leader.vm("web")["status"]["migration"]["step"], "resume");
    }

    /// Whether the guest was started anew, as the task says. Either way one process counts.
    fn end(&self, what: &str) -> bool {
        let over = |task: &Value| task["status"]["state"] != "running";
        let task = self.leader.until(&["task", "show", &self.task], "over", over);
        let torn = task["status"]["outcome"].to_string().contains("restarts from its disks");
        println!("{what}: {}", task["status"]["outcome"]);
        let vm = rests(&self.leader);
        assert_eq!(processes(&vm), 1, "{what}");
        assert!(vm["status"]["runtime"]["exit"].is_null(), "{what}: {vm:#}");
        let so_far = ticks(&self.leader).len();
        eventually(what, || ticks(&self.leader).len() > so_far + 3);
        if !torn {
            counts_beyond(&self.leader, self.reached, what);
        }
        torn
    }
}

fn counting(memory: &str) -> Ground {
    let ground = Ground::three();
    count(&ground.node("a"), ground.dir.path(), memory);
    ground
}

fn rests(node: &Daemon) -> Value {
    node.vm_until("web", "at rest", |vm| {
        let status = &vm["status"];
        status["migration"].is_null() && status["left"][0].is_null() && state_of(vm) == "running"
    })
}

#[test]
fn a_guest_counts_in_one_place_whichever_daemon_is_killed_at_which_step() {
    let mut ground = counting("640MiB");
    for (round, part) in (0..MOMENTS.len()).flat_map(|it| [0, 1, 2].map(|part| (it, part))) {
        let (mode, step) = MOMENTS[(round + part) % MOMENTS.len()];
        let what = format!("{mode}, the {} killed at {step}", PARTS[part]);
        let going = Move::begin(&ground, mode);
        let fetches = (mode, step) == ("post-copy", "resume");
        if fetches {
            going.fetches();
        } else {
            going.reach(step);
        }
        ground.lab().kill(going.nodes[part]).unwrap();
        ground.lab().start(going.nodes[part]).unwrap();
        ground.lab().ready(going.nodes[part]).unwrap();
        if going.end(&what) {
            // Only while its devices are on their way.
            assert!(mode == "post-copy" && !fetches && PARTS[part] != "leader", "{what}");
            ground = counting("640MiB");
        }
    }
}

#[test]
fn a_pre_copy_is_undone_when_either_qemu_is_killed() {
    let ground = counting("640MiB");
    let going = Move::begin(&ground, "pre-copy");
    going.sends();
    let uid = going.before["meta"]["uid"].as_str().unwrap();
    let mut both = daemon::processes(&["qemu-system", uid]).into_iter();
    signal(both.find(|pid| *pid != pid_of(&going.before)).unwrap(), Signal::KILL);
    assert!(!going.end("without its target"));
    assert_eq!(pid_of(&going.leader.vm("web")), pid_of(&going.before));

    let going = Move::begin(&ground, "pre-copy");
    going.sends();
    signal(pid_of(&going.before), Signal::KILL);
    let failed = |task: &Value| task["status"]["state"] == "failed";
    going.leader.until(&["task", "show", &going.task], "failed", failed);
    eventually("a new beginning", || ticks(&going.leader).windows(2).any(|pair| pair[1] == 0));
    let vm = rests(&going.leader);
    assert_eq!((node_of(&going.leader).as_str(), processes(&vm)), (going.nodes[0], 1));
}

#[test]
fn a_post_copy_outlives_its_line_and_not_its_source() {
    let mut ground = counting("2GiB");
    let going = Move::begin(&ground, "post-copy");
    let source = going.nodes[0];
    going.fetches();
    going.sends();
    ground.lab().cut(&[source]).unwrap();
    let log = ground.lab().log(source);
    eventually("a broken line", || {
        std::fs::read_to_string(&log).unwrap().contains("the connection broke")
    });
    ground.lab().heal().unwrap();
    assert!(!going.end("cut"));
    assert_eq!(node_of(&going.leader), going.nodes[1]);

    let going = Move::begin(&ground, "post-copy");
    going.fetches();
    signal(pid_of(&going.before), Signal::KILL);
    assert!(going.end("without its source"));
    let epoch = |vm: &Value| vm["status"]["placement"]["epoch"].as_u64().unwrap();
    assert_eq!(epoch(&going.leader.vm("web")), epoch(&going.before) + 2);
}
