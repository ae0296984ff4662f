//! Three machines, each in a network of its own, follow "Build a cluster" in the docs. Then one of their VMs
//! moves while it works, and the leader is cut off in the middle of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cluster::partitions::{Writer, leader};
use crate::migration::live::counted;
use crate::support::cluster::{Ground, read};
use crate::support::daemon::{Daemon, checkout, eventually, processes, state_of};

const GUIDE: &str = "docs/getting-started.md";
const SECTION: &str = "Build a cluster";
/// How the words begin that let a node join.
const TOKEN: &str = "novacron-join-";
const MACHINES: [&str; 3] = ["a", "b", "c"];
const VMS: [&str; 2] = ["web-1", "web-2"];

/// A machine, and what is typed there behind `novacron`.
type Line<'a> = (&'a str, &'a str);

/// What is typed in each block of the section.
fn blocks(guide: &str) -> Vec<Vec<Line<'_>>> {
    let section = guide.split("\n## ").find(|section| section.starts_with(SECTION)).unwrap();
    let blocks = section.split("```").skip(1).step_by(2);
    blocks
        .map(|block| block.lines().filter_map(|it| it.split_once("$ novacron ")).collect())
        .collect()
}

/// Types the lines, with the tokens that are printed in place of those in the text.
fn type_in(ground: &mut Ground, lines: &[Line<'_>]) {
    let mut token = String::new();
    for (machine, line) in lines {
        let word =
            |word: &str| if word.starts_with(TOKEN) { token.clone() } else { word.to_owned() };
        let words: Vec<String> = line.split(' ').map(word).collect();
        if words[0] == "server" {
            ground.lab().add(machine).unwrap();
            ground.lab().start_with(machine, &words[1..]).unwrap();
            ground.lab().ready(machine).unwrap();
            continue;
        }
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let said = ground.node(machine).run(&words);
        if said.starts_with(TOKEN) {
            said.trim().clone_into(&mut token);
        }
    }
}

fn home(vm: &Value) -> String {
    vm["status"]["placement"]["node"].as_str().unwrap().to_owned()
}

/// The leader, which has a VM, that VM, the other one, and the machine without any.
fn cast(a: &Daemon) -> (String, &'static str, &'static str, String) {
    loop {
        let leader = leader(&a.json(&["cluster", "status"])).to_owned();
        let homes = VMS.map(|vm| home(&a.vm(vm)));
        assert_ne!(homes[0], homes[1], "each machine is a zone");
        let free = MACHINES.into_iter().find(|machine| !homes.iter().any(|it| it == machine));
        let free = free.unwrap().to_owned();
        match homes.iter().position(|home| *home == leader) {
            Some(own) => return (leader, VMS[own], VMS[1 - own], free),
            // Its group leaves it no other place than the leader's.
            None => drop(a.run(&["migrate", VMS[0]])),
        }
    }
}

/// Counts on the serial line, and changes some of its memory each time.
const WORK: &str = "(n=0; while :; do echo \"tick $n:\"; n=$((n+1)); \
    dd if=/dev/urandom of=/run/work bs=64k count=8 2>/dev/null; sleep 0.05; done) \
    </dev/null >/dev/ttyS0 2>&1 &";

/// Looks at the numbers of a guest until told to end; then says for how long none came at most.
fn look_on(node: Daemon, vm: &'static str, end: Arc<AtomicBool>) -> JoinHandle<Duration> {
    std::thread::spawn(move || {
        let (mut last, mut since, mut longest) = (None, Instant::now(), Duration::ZERO);
        while !end.load(Ordering::Relaxed) {
            let log = node.cli(&["logs", vm]).stdout;
            let now = counted(&String::from_utf8_lossy(&log)).last().copied();
            longest = longest.max(since.elapsed());
            if now > last {
                (last, since) = (now, Instant::now());
            }
        }
        longest
    })
}

#[test]
fn a_vm_moves_while_it_works_and_the_leader_is_cut_off_and_nothing_is_lost_or_doubled() {
    let mut ground = Ground::bare();
    let guide = std::fs::read_to_string(checkout().join(GUIDE)).unwrap();
    let typed = blocks(&guide);
    let [form, use_it] = &typed[..] else { panic!("{GUIDE}: {SECTION} must have two blocks") };
    type_in(&mut ground, form);
    ground.vote();
    ground.node("a").import_micro();
    type_in(&mut ground, use_it);
    let (old, stays, moves, free) = cast(&ground.node("a"));
    let from = home(&ground.node("a").vm(moves));
    let there = ground.node(&from);
    // In its group it would race the other one for the free machine, and may win.
    there.run(&["set", stays, "--ha", "restart", "--no-group"]);
    there.vm_until(stays, "under its lease", |vm| vm["status"]["runtime"]["leased"] == true);
    there.sh(moves, WORK);
    let ticks = |node: &Daemon| counted(&node.run(&["logs", moves]));
    eventually("the first numbers", || ticks(&there).len() > 5);
    let writer = Writer::begin(ground.node(&free), "kept");
    let end = Arc::<AtomicBool>::default();
    let stall = look_on(ground.node(&free), moves, end.clone());

    let mut wish = there.command().args(["migrate", moves, "--to", &free]).spawn().unwrap();
    there.vm_until(moves, "on its way", |vm| vm["status"]["migration"]["step"] == "copy");
    ground.lab().cut(&[&old]).unwrap();
    assert!(wish.wait().unwrap().success());
    let settled = |vm: &Value| vm["status"]["migration"].is_null() && state_of(vm) == "running";
    let vm = there.vm_until(moves, "settled", settled);
    assert_eq!(home(&vm), free);
    writer.goes_on();

    // The VM on the leader's machine runs elsewhere, once it has ended there.
    let uid = vm["meta"]["uid"].as_str().unwrap().to_owned();
    let other = there.vm(stays)["meta"]["uid"].as_str().unwrap().to_owned();
    let guests = |uid: &str| processes(&["qemu-system", uid]).len();
    there.vm_until(stays, "elsewhere", |vm| {
        assert!(guests(&other) <= 1, "it runs twice");
        home(vm) != old && state_of(vm) == "running"
    });
    ground.lab().heal().unwrap();
    there.until(&["node", "show", &old], "back", |node| node["status"]["state"] == "ready");
    eventually("one process each", || guests(&uid) == 1 && guests(&other) == 1);

    let reached = ticks(&there).len();
    eventually("it counts on", || ticks(&there).len() > reached + 5);
    end.store(true, Ordering::Relaxed);
    let stall = stall.join().unwrap();
    println!("from {from} to {free}; no number came for {stall:?} at most");
    let counted = ticks(&there);
    assert!((0..).zip(&counted).all(|(wanted, is)| wanted == *is), "{counted:?}");
    let acknowledged = writer.end();
    for machine in MACHINES {
        let node = ground.node(machine);
        let (status, projects) = read(&node, "/v1/projects?consistent=true&limit=1000");
        assert_eq!(status, 200, "{projects}");
        let (projects, name) = (projects.to_string(), |it: &String| format!("\"name\":\"{it}\""));
        let lost: Vec<_> = acknowledged.iter().filter(|it| !projects.contains(&name(it))).collect();
        assert!(lost.is_empty(), "{machine} lacks {lost:?}");
    }
}
