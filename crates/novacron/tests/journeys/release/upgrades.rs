//! A newer version takes over the store and the running guests of an older one.

use std::fs;
use std::path::Path;

use novacron_raft::{Options, RaftStore};
use novacron_store::version::{ACTIVE, FIRST, KNOWN};
use novacron_store::{Put, Store, Txn};
use serde_json::Value;
use serde_json::value::to_raw_value;

use crate::support::daemon::{Daemon, alive, pid_of, state_of};

/// Rewrites a stopped daemon's store to format 1, which differs only in `meta`.
fn as_format_1(store: &Path) {
    let path = store.join("meta");
    let text = fs::read_to_string(&path).unwrap();
    let mut meta: Value = serde_json::from_str(text.split_once(' ').unwrap().1).unwrap();
    assert_eq!(meta["format"], 2, "add the new store format to this function");
    meta["format"] = 1.into();
    meta.as_object_mut().unwrap().remove("version").unwrap();
    let json = format!("{meta}\n");
    fs::write(&path, format!("{:08x} {json}", crc32fast::hash(json.as_bytes()))).unwrap();
}

#[test]
fn a_guest_keeps_running_while_the_store_is_converted() {
    let mut daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB", "--disk", "16MiB"]);
    daemon.sh("web", "echo before | dd of=/dev/vda conv=fsync 2>/dev/null; touch /tmp/marker");
    daemon.run(&["snapshot", "create", "web", "before"]);
    let pid = pid_of(&daemon.vm("web"));
    let store = daemon.data().join("store");
    // After a clean stop, and after a crash.
    for crash in [false, true] {
        if crash {
            daemon.kill();
        } else {
            daemon.stop();
        }
        assert!(alive(pid));
        as_format_1(&store);
        let old = fs::read(store.join("meta")).unwrap();
        daemon.up();
        let vm = daemon.vm_until("web", "adopted", |vm| state_of(vm) == "running");
        assert_eq!(pid_of(&vm), pid, "the same guest");
        assert_eq!(daemon.sh("web", "ls /tmp/marker"), "/tmp/marker\n");
        let meta = fs::read_to_string(store.join("meta")).unwrap();
        assert!(meta.contains("\"format\":2") && meta.contains("\"version\""), "{meta}");
        let name = if crash { "store-format-1-2" } else { "store-format-1" };
        let copy = daemon.data().join("backups").join(name);
        assert_eq!(fs::read(copy.join("store/meta")).unwrap(), old, "{name}");
    }
    // The adopted guest can be managed, and its snapshot is intact.
    daemon.sh("web", "echo after | dd of=/dev/vda conv=fsync 2>/dev/null");
    daemon.run(&["snapshot", "restore", "web", "before", "--yes", "--stop"]);
    assert!(!alive(pid));
    assert_eq!(daemon.sh("web", "head -n 1 /dev/vda"), "before\n");
}

/// Sets the active cluster version in a stopped daemon's store.
#[tokio::main]
async fn as_version(daemon: &Daemon, version: u32) {
    let store = RaftStore::open(&daemon.data().join("store"), Options::default()).await.unwrap();
    let put = Put { key: ACTIVE.into(), value: to_raw_value(&version).unwrap(), index: Vec::new() };
    let txn = Txn { puts: vec![put], ..Txn::new() };
    let revision = store.commit(txn.clone()).await.unwrap();
    if version > KNOWN {
        store.commit(txn).await.unwrap_err();
        store.failed().await;
        assert_eq!(store.snapshot().revision(), revision, "a write was applied");
    }
    store.shutdown().await;
}

#[test]
fn a_newer_version_waits_for_its_activation_and_an_unknown_one_stops_the_node() {
    let mut daemon = Daemon::start();
    daemon.stop();
    as_version(&daemon, FIRST);
    daemon.up();
    let message = daemon.run(&["cluster", "status"]);
    assert!(
        message.contains("version 1 is active; every member is ready for version"),
        "{message}"
    );
    assert!(daemon.fails_with(4, &["cluster", "key", "rotate"]).contains("cluster activate"));
    daemon.run(&["cluster", "activate"]);
    assert_eq!(daemon.json(&["cluster", "status"])["version"]["active"], KNOWN);

    daemon.stop();
    as_version(&daemon, KNOWN + 1);
    daemon.spawn();
    let message = daemon.wait_for_exit();
    assert!(message.contains(&format!("supports only {KNOWN}")), "{message}");
}
