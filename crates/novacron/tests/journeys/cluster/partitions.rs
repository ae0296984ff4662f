//! Network partitions and permanent node loss.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use serde_json::Value;

use crate::support::cluster::{TestCluster, Watch, read};
use crate::support::daemon::{Daemon, TIMEOUT, alive, eventually, list_dir, pid_of, state_of};

/// Creates projects in a loop through one node and records which were acknowledged.
pub struct Writer {
    acknowledged: Arc<Mutex<Vec<String>>>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Writer {
    pub fn start(node: Daemon, name: &'static str) -> Self {
        let (acknowledged, stop) =
            (Arc::<Mutex<Vec<String>>>::default(), Arc::<AtomicBool>::default());
        let (recorded, stopping) = (acknowledged.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            for number in 0.. {
                let project = format!("{name}-{number}");
                if node.cli(&["project", "create", &project]).status.success() {
                    recorded.lock().unwrap().push(project);
                }
                if stopping.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
        Self { acknowledged, stop, thread }
    }

    fn count(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    pub fn wait_for_progress(&self) {
        let so_far = self.count();
        eventually("more acknowledged writes", || self.count() > so_far + 2);
    }

    pub fn stop(self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        self.acknowledged.lock().unwrap().clone()
    }
}

pub fn leader(status: &Value) -> &str {
    status["leader"].as_str().unwrap_or_default()
}

#[test]
fn an_isolated_leader_acknowledges_nothing_and_no_acknowledged_write_is_lost() {
    let mut cluster = TestCluster::three_voters();
    let status = cluster.node("a").json(&["cluster", "status"]);
    let old = leader(&status).to_owned();
    let others: Vec<&str> = ["a", "b", "c"].into_iter().filter(|name| **name != old).collect();
    let survivor_node = cluster.node(others[0]);
    let watch = Watch::start(&cluster, &cluster.node(others[1]), "/v1/projects?watch=true");
    let minority = Writer::start(cluster.node(&old), "minority");
    let majority = Writer::start(cluster.node(others[0]), "majority");
    minority.wait_for_progress();

    cluster.lab().cut(&[&old]).unwrap();
    survivor_node.until(&["cluster", "status"], "a new leader", |status| {
        !["", old.as_str()].contains(&leader(status))
    });
    let before = minority.count();
    majority.wait_for_progress();
    assert_eq!(minority.count(), before, "a leader without a majority acknowledges nothing");
    let isolated = cluster.node(&old);
    assert_eq!(read(&isolated, "/v1/projects").0, 200, "local reads still work");
    assert_eq!(read(&isolated, "/v1/projects?consistent=true").0, 503, "consistent reads fail");

    cluster.lab().heal().unwrap();
    minority.wait_for_progress();
    let acknowledged = [minority.stop(), majority.stop()].concat();
    for name in ["a", "b", "c"] {
        let node = cluster.node(name);
        let fresh = format!("fresh-{name}");
        survivor_node.run(&["project", "create", &fresh]);
        let (status, list) = read(&node, "/v1/projects?consistent=true&limit=1000");
        assert_eq!(status, 200, "{list}");
        let list = list.to_string();
        let has = |project: &&String| list.contains(&format!("\"name\":\"{project}\""));
        let missing: Vec<_> = acknowledged.iter().filter(|project| !has(project)).collect();
        assert_eq!(missing, Vec::<&String>::new(), "on {name}");
        assert!(has(&&fresh), "{name} lacks the latest acknowledged write");
    }
    let last = "\"name\":\"fresh-c\"";
    eventually("the last project in the watch", || watch.output().contains(last));
    let events = watch.output();
    let missed = |project: &&String| !events.contains(&format!("\"name\":\"{project}\""));
    assert_eq!(acknowledged.iter().filter(missed).count(), 0, "the watch missed events");
}

#[test]
fn an_image_is_copied_to_the_node_that_needs_it_and_deleted_from_all() {
    let cluster = TestCluster::three_voters();
    let a = cluster.node("a");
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
        a.wait_for_serial(name, "guest is up", 1);
    }
    a.run(&["delete", "web", "db", "--yes", "--force"]);
    a.run(&["image", "delete", "micro", "--yes"]);
    for name in ["a", "b", "c"] {
        let images = cluster.node(name).data().join("pools/default/images");
        assert_eq!(list_dir(&images), Vec::<String>::new(), "on {name}");
    }
}

#[test]
fn a_shared_pool_is_one_directory_on_all_nodes() {
    let mut cluster = TestCluster::three_voters();
    let a = cluster.node("a");
    let path = cluster.dir.path().join("nfs");
    std::fs::create_dir(&path).unwrap();
    let mount_point = path.to_str().unwrap();
    a.run(&["pool", "create", "nfs", "--path", mount_point, "--shared"]);
    let node_error = |pool: &Value, node: &str| {
        let nodes = pool["status"]["nodes"].as_array().unwrap();
        let entry = nodes.iter().find(|item| item["node"] == node);
        entry.map(|entry| entry["usage"]["error"].as_str().unwrap_or_default().to_owned())
    };
    let reached = |pool: &Value| {
        ["a", "b", "c"].iter().all(|node| node_error(pool, node) == Some(String::new()))
    };
    let pool = a.until(&["pool", "show", "nfs"], "reachable from all nodes", reached);
    assert_eq!(pool["status"]["usage"]["total"], pool["status"]["nodes"][0]["usage"]["total"]);

    // Hide the share from one node.
    cluster.mount("c", &["mount", "-t", "tmpfs", "none", mount_point]);
    a.run(&["pool", "set", "nfs", "--label", "looked=at"]);
    let expected = format!("{mount_point} is not the pool's directory: its marker file is missing");
    let lost = |pool: &Value| node_error(pool, "c") == Some(expected.clone());
    let pool = a.until(&["pool", "show", "nfs"], "unreachable from c", lost);
    assert_eq!(pool["status"]["reason"], format!("node \"c\": {expected}"));

    for name in ["data", "kept"] {
        a.run(&["volume", "create", name, "--size", "1GiB", "--pool", "nfs"]);
    }
    let data = a.json(&["volume", "show", "data"]);
    let node = data["status"]["location"]["node"].as_str().unwrap().to_owned();
    assert_ne!(node, "c");
    assert_eq!(list_dir(&path.join("volumes")).len(), 2);

    // The volume's node is lost permanently, after c has regained access to the pool.
    cluster.mount("c", &["umount", mount_point]);
    cluster.lab().kill(&node).unwrap();
    let remaining = cluster.node("c");
    remaining.wait_for_leader();
    remaining.run(&["cluster", "remove", &node, "--yes", "--force"]);
    remaining.until(&["cluster", "status"], "the remaining voter leads", |status| {
        let leads = |member: &Value| member["leader"] == true && member["voter"] == true;
        status["voters"] == 1 && status["members"].as_array().unwrap().iter().any(leads)
    });
    remaining.run(&["volume", "delete", "data", "--yes"]);
    assert_eq!(list_dir(&path.join("volumes")).len(), 1);
    remaining.run(&["volume", "delete", "kept", "--yes"]);
    remaining.run(&["pool", "delete", "nfs", "--yes"]);
    eventually("the pool marker is removed", || !path.join("novacron-pool").exists());
}

#[test]
fn a_cluster_is_recovered_from_one_surviving_node() {
    let mut cluster = TestCluster::three_voters();
    let a = cluster.node("a");
    a.import_micro();
    a.run(&["launch", "micro", "web", "--memory", "128MiB"]);
    let pid = pid_of(&a.vm("web"));
    let on = a.vm("web")["status"]["placement"]["node"].as_str().unwrap().to_owned();
    let others: Vec<&str> = ["a", "b", "c"].into_iter().filter(|name| *name != on).collect();
    let (survivor, dead) = (others[0], others[1]);
    for name in ["a", "b", "c"] {
        cluster.lab().kill(name).unwrap();
    }
    let node = cluster.node(survivor);
    assert!(node.fails_with(1, &["cluster", "recover"]).contains("--yes"));
    let message = node.run(&["cluster", "recover", "--yes"]);
    assert!(message.contains("the former store is in"), "{message}");
    cluster.lab().start(survivor).unwrap();
    cluster.lab().ready(survivor).unwrap();
    node.run(&["launch", "micro", "late", "--memory", "128MiB", "--no-wait"]);
    let is_waiting = |vm: &Value| {
        vm["status"]["reason"].as_str().is_some_and(|why| why.contains("has not come back"))
    };
    node.vm_until("late", "the reason for waiting", is_waiting);
    let status = node.json(&["cluster", "status"]);
    assert!(status["summary"].as_str().unwrap().contains("no VM starts until"), "{status}");
    for member in status["members"].as_array().unwrap() {
        assert_eq!(member["lag"].is_null(), member["name"] != survivor, "{status}");
    }

    cluster.lab().start(&on).unwrap();
    node.wait_for_node_state(dead, "lost");
    node.run(&["node", "fence", dead, "--yes"]);
    node.vm_until("late", "started", |vm| state_of(vm) == "running");
    node.run(&["cluster", "remove", dead, "--yes", "--force"]);
    node.wait_for_agent(TIMEOUT, "web");
    assert!(alive(pid) && pid_of(&node.vm("web")) == pid, "the guest was restarted");
    let status = node.until(&["cluster", "status"], "one cluster", |status| {
        status["members"].as_array().unwrap().iter().all(|member| member["reachable"] == true)
    });
    assert!(!status["summary"].as_str().unwrap().contains("recovered"), "{status}");
}
