//! Days on which nodes are cut off, go, or are lost for good.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use serde_json::Value;

use crate::support::cluster::{Ground, Watch, read};
use crate::support::daemon::{Daemon, TIMEOUT, alive, eventually, listed, pid_of, state_of};

/// Creates one project after the other through a node, and knows which were acknowledged.
pub struct Writer {
    acknowledged: Arc<Mutex<Vec<String>>>,
    end: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Writer {
    pub fn begin(node: Daemon, name: &'static str) -> Self {
        let (acknowledged, end) =
            (Arc::<Mutex<Vec<String>>>::default(), Arc::<AtomicBool>::default());
        let (told, over) = (acknowledged.clone(), end.clone());
        let thread = std::thread::spawn(move || {
            for number in 0.. {
                let project = format!("{name}-{number}");
                if node.cli(&["project", "create", &project]).status.success() {
                    told.lock().unwrap().push(project);
                }
                if over.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
        Self { acknowledged, end, thread }
    }

    fn count(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    pub fn goes_on(&self) {
        let so_far = self.count();
        eventually("more is acknowledged", || self.count() > so_far + 2);
    }

    pub fn end(self) -> Vec<String> {
        self.end.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        self.acknowledged.lock().unwrap().clone()
    }
}

pub fn leader(status: &Value) -> &str {
    status["leader"].as_str().unwrap_or_default()
}

#[test]
fn a_leader_that_is_cut_off_acknowledges_nothing_and_nothing_acknowledged_is_lost() {
    let mut ground = Ground::three();
    let status = ground.node("a").json(&["cluster", "status"]);
    let old = leader(&status).to_owned();
    let others: Vec<&str> = ["a", "b", "c"].into_iter().filter(|name| **name != old).collect();
    let there = ground.node(others[0]);
    let watch = Watch::begin(&ground, &ground.node(others[1]), "/v1/projects?watch=true");
    let minority = Writer::begin(ground.node(&old), "minority");
    let majority = Writer::begin(ground.node(others[0]), "majority");
    minority.goes_on();

    ground.lab().cut(&[&old]).unwrap();
    there.until(&["cluster", "status"], "a new leader", |status| {
        !["", old.as_str()].contains(&leader(status))
    });
    let before = minority.count();
    majority.goes_on();
    assert_eq!(minority.count(), before, "a leader without a majority acknowledges nothing");
    let cut = ground.node(&old);
    assert_eq!(read(&cut, "/v1/projects").0, 200, "its own copy it shows");
    assert_eq!(read(&cut, "/v1/projects?consistent=true").0, 503, "which may be old");

    ground.lab().heal().unwrap();
    minority.goes_on();
    let acknowledged = [minority.end(), majority.end()].concat();
    for name in ["a", "b", "c"] {
        let node = ground.node(name);
        let fresh = format!("fresh-{name}");
        there.run(&["project", "create", &fresh]);
        let (status, list) = read(&node, "/v1/projects?consistent=true&limit=1000");
        assert_eq!(status, 200, "{list}");
        let list = list.to_string();
        let has = |project: &&String| list.contains(&format!("\"name\":\"{project}\""));
        let missing: Vec<_> = acknowledged.iter().filter(|project| !has(project)).collect();
        assert_eq!(missing, Vec::<&String>::new(), "on {name}");
        assert!(has(&&fresh), "{name} shows what was acknowledged a moment ago");
    }
    let last = "\"name\":\"fresh-c\"";
    eventually("the watch is told of the last one", || watch.heard().contains(last));
    let heard = watch.heard();
    let missed = |project: &&String| !heard.contains(&format!("\"name\":\"{project}\""));
    assert_eq!(acknowledged.iter().filter(missed).count(), 0, "a watch goes on without a gap");
}

#[test]
fn an_image_comes_to_the_node_that_needs_it_and_goes_from_all() {
    let ground = Ground::three();
    let a = ground.node("a");
    a.import_micro();
    let memory = ["--memory", "128MiB"];
    for name in ["web", "db"] {
        a.run(&[&["launch", "micro", name], &memory[..]].concat());
    }
    let on = |name: &str| a.vm(name)["status"]["placement"]["node"].clone();
    assert_ne!(on("web"), on("db"), "they spread by memory");
    let image = a.json(&["image", "show", "micro"]);
    let copies = image["status"]["copies"].as_array().unwrap();
    assert!(!copies.is_empty() && copies.iter().all(|copy| copy["ready"].is_string()), "{image}");
    for name in ["web", "db"] {
        a.serial_says(name, "guest is up", 1);
    }
    a.run(&["delete", "web", "db", "--yes", "--force"]);
    a.run(&["image", "delete", "micro", "--yes"]);
    for name in ["a", "b", "c"] {
        let images = ground.node(name).data().join("pools/default/images");
        assert_eq!(listed(&images), Vec::<String>::new(), "on {name}");
    }
}

#[test]
fn a_shared_pool_is_one_directory_on_all_nodes() {
    let mut ground = Ground::three();
    let a = ground.node("a");
    let path = ground.dir.path().join("nfs");
    std::fs::create_dir(&path).unwrap();
    let place = path.to_str().unwrap();
    a.run(&["pool", "create", "nfs", "--path", place, "--shared"]);
    let said = |pool: &Value, node: &str| {
        let nodes = pool["status"]["nodes"].as_array().unwrap();
        let own = nodes.iter().find(|each| each["node"] == node);
        own.map(|own| own["usage"]["error"].as_str().unwrap_or_default().to_owned())
    };
    let reached =
        |pool: &Value| ["a", "b", "c"].iter().all(|node| said(pool, node) == Some(String::new()));
    let pool = a.until(&["pool", "show", "nfs"], "reached by all", reached);
    assert_eq!(pool["status"]["usage"]["total"], pool["status"]["nodes"][0]["usage"]["total"]);

    // The share goes from under one of them.
    ground.mount("c", &["mount", "-t", "tmpfs", "none", place]);
    a.run(&["pool", "set", "nfs", "--label", "looked=at"]);
    let says = format!("{place} is not the pool's directory: it has no marker of it");
    let lost = |pool: &Value| said(pool, "c") == Some(says.clone());
    let pool = a.until(&["pool", "show", "nfs"], "missed by c", lost);
    assert_eq!(pool["status"]["reason"], format!("node \"c\": {says}"));

    for name in ["data", "kept"] {
        a.run(&["volume", "create", name, "--size", "1GiB", "--pool", "nfs"]);
    }
    let data = a.json(&["volume", "show", "data"]);
    let node = data["status"]["location"]["node"].as_str().unwrap().to_owned();
    assert_ne!(node, "c");
    assert_eq!(listed(&path.join("volumes")).len(), 2);

    // Its node is gone for good; c can see to it by then.
    ground.mount("c", &["umount", place]);
    ground.lab().kill(&node).unwrap();
    let left = ground.node("c");
    left.succeeds(TIMEOUT, &["cluster", "remove", &node, "--yes", "--force"]);
    left.until(&["cluster", "status"], "led by the one of two that votes", |status| {
        let leads = |member: &Value| member["leader"] == true && member["voter"] == true;
        status["voters"] == 1 && status["members"].as_array().unwrap().iter().any(leads)
    });
    left.run(&["volume", "delete", "data", "--yes"]);
    assert_eq!(listed(&path.join("volumes")).len(), 1);
    left.run(&["volume", "delete", "kept", "--yes"]);
    left.run(&["pool", "delete", "nfs", "--yes"]);
    eventually("the directory is given up", || !path.join("novacron-pool").exists());
}

#[test]
fn a_cluster_goes_on_from_one_node_when_the_others_are_lost() {
    let mut ground = Ground::three();
    let a = ground.node("a");
    a.import_micro();
    a.run(&["launch", "micro", "web", "--memory", "128MiB"]);
    let pid = pid_of(&a.vm("web"));
    let on = a.vm("web")["status"]["placement"]["node"].as_str().unwrap().to_owned();
    let others: Vec<&str> = ["a", "b", "c"].into_iter().filter(|name| *name != on).collect();
    let (survivor, dead) = (others[0], others[1]);
    for name in ["a", "b", "c"] {
        ground.lab().kill(name).unwrap();
    }
    let node = ground.node(survivor);
    assert!(node.refused(1, &["cluster", "recover"]).contains("--yes"));
    let said = node.run(&["cluster", "recover", "--yes"]);
    assert!(said.contains("the former store is in"), "{said}");
    ground.lab().start(survivor).unwrap();
    ground.lab().ready(survivor).unwrap();
    node.run(&["launch", "micro", "late", "--memory", "128MiB", "--no-wait"]);
    let waits = |vm: &Value| {
        vm["status"]["reason"].as_str().is_some_and(|why| why.contains("has not come back"))
    };
    node.vm_until("late", "told why it waits", waits);
    let status = node.json(&["cluster", "status"]);
    assert!(status["summary"].as_str().unwrap().contains("no VM starts until"), "{status}");

    ground.lab().start(&on).unwrap();
    node.succeeds(TIMEOUT, &["node", "fence", dead, "--yes"]);
    node.vm_until("late", "started", |vm| state_of(vm) == "running");
    node.run(&["cluster", "remove", dead, "--yes", "--force"]);
    node.succeeds(TIMEOUT, &["exec", "web", "--", "true"]);
    assert!(alive(pid) && pid_of(&node.vm("web")) == pid, "the guest has run all the time");
    let status = node.until(&["cluster", "status"], "one cluster", |status| {
        status["members"].as_array().unwrap().iter().all(|member| member["reachable"] == true)
    });
    assert!(!status["summary"].as_str().unwrap().contains("recovered"), "{status}");
}
