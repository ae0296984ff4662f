//! Renaming a running VM, and attaching new volumes to it from any node.

use crate::cluster::membership::{server, token};
use crate::support::daemon::{eventually, list_dir, pid_of, state_of};

#[test]
fn a_running_vm_takes_volumes_from_any_node_and_survives_a_rename() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    let mut w = server(dir.path(), "w", &["--join", &token(&a, &["--role", "worker"])]);
    w.up();
    a.until(&["node", "show", "w"], "the worker", |node| node["status"]["state"] == "ready");
    a.import_micro();
    a.run(&["launch", "micro", "web", "--memory", "128MiB", "--disk", "64MiB"]);
    a.wait_for_serial("web", "guest is up", 1);
    let volumes = ["one", "two", "three", "four"];
    for name in volumes {
        a.run(&["volume", "create", name, "--size", "16MiB"]);
    }
    let file_counts = || {
        let count = |node: &str| dir.path().join(node).join("pools/default/volumes");
        ["a", "w"].map(|node| if count(node).exists() { list_dir(&count(node)).len() } else { 0 })
    };
    assert!(!file_counts().contains(&0), "the volumes start on both nodes");
    for name in volumes {
        a.run(&["volume", "attach", name, "web"]);
    }
    eventually("the other node has deleted its files", || file_counts().contains(&0));
    a.run(&["snapshot", "create", "web", "before"]);

    let pid = pid_of(&a.vm("web"));
    a.run(&["rename", "web", "shop"]);
    a.run(&["snapshot", "rename", "shop", "before", "first"]);
    a.fails_with(3, &["show", "web"]);
    a.run(&["pause", "shop"]);
    a.run(&["resume", "shop"]);
    let vm = a.vm("shop");
    assert_eq!((pid_of(&vm), state_of(&vm)), (pid, "running"));
    assert_eq!(vm["status"]["pending"], serde_json::json!([]));

    for daemon in [&mut a, &mut w] {
        daemon.kill();
        daemon.up();
    }
    assert_eq!(pid_of(&a.vm("shop")), pid);
    a.run(&["stop", "shop", "--force", "--timeout", "1s"]);
    a.run(&["volume", "rename", "one", "data"]);
    a.run(&["snapshot", "restore", "shop", "first", "--yes"]);
    a.run(&["start", "shop"]);
    a.run(&["delete", "shop", "--force", "--yes"]);
    assert!(!a.run(&["volume", "list"]).contains("root"));
}
