//! The lines that the leader logs for commits, as `novacron node logs` shows them.

use std::sync::Arc;

use futures::FutureExt;
use novacron_leader::CommitLogger;
use novacron_store::{MemStore, Put, Store, Txn, events};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::tests::logged_lines;

const TIME: &str = "2027-01-01T00:00:00Z";
const VM: &str = "00000000-0000-0000-0000-000000000001";
const TASK: &str = "00000000-0000-0000-0000-000000000002";

/// Commits `before`, starts the logger, and commits `after`. The task's UID is shown as `ID`.
fn log_of(before: Vec<Txn>, after: Vec<Txn>) -> Vec<String> {
    let store = Arc::new(MemStore::new());
    let commit = |txns: Vec<Txn>| {
        for txn in txns {
            store.commit(txn).now_or_never().unwrap().unwrap();
        }
    };

    commit(before);
    let logger = CommitLogger::new(store.clone());
    commit(after);
    store.close();

    let lines = logged_lines(|| logger.run(CancellationToken::new()).now_or_never().unwrap());
    lines.iter().map(|line| line.replace(TASK, "ID")).collect()
}

fn put(key: &str, value: &Value) -> Txn {
    Txn { puts: vec![Put::json(key.into(), value).unwrap()], ..Txn::new() }
}

fn meta(uid: &str) -> Value {
    json!({"name": "web", "project": "shop", "uid": uid, "owner": "ana", "generation": 1,
        "created": TIME})
}

fn create(key: &str) -> Txn {
    put(key, &json!({"meta": meta(VM)}))
}

fn vm_reference() -> Value {
    json!({"kind": "vm", "project": "shop", "name": "web", "uid": VM})
}

fn event(text: &str) -> Txn {
    let event = json!({"time": TIME, "level": "info", "kind": "vm.x", "object": vm_reference(),
        "text": text, "actor": "ana"});
    let mut txn = Txn::new();
    events::append(&mut txn, &serde_json::from_value(event).unwrap()).unwrap();
    txn
}

fn start_task() -> Txn {
    let spec = json!({"action": "migrate", "target": vm_reference()});
    let mut txn = put("task/p/t", &json!({"meta": meta(TASK), "spec": spec}));
    txn.merge(put("task/p/t#open", &json!(true)));
    txn
}

#[test]
fn a_migration_is_logged_in_order_and_each_phase_once() {
    let phase = |step: &str, deadline: u64| {
        let migration = json!({"task": TASK, "from": "a", "to": "b", "step": step, "began": TIME,
            "max_downtime_ms": 1, "deadline": deadline, "cpu": 1000, "memory": 1 << 30});
        put("vm/p/web#migration", &migration)
    };
    let error = novacron_model::Error::conflict("no link");
    let outcome = json!({"state": "failed", "finished": TIME, "error": error});
    let mut end = put("task/p/t#outcome", &outcome).delete("task/p/t#open");
    end.merge(event("last"));

    let commits = vec![
        start_task(),
        phase("copy", 1),
        phase("copy", 2),
        phase("undo", 2),
        end,
        event("later"),
    ];
    assert_eq!(
        log_of(vec![create("vm/p/web")], commits),
        [
            r#"INFO task started object="vm/shop/web" task=ID action=Migrate actor="ana""#,
            r#"INFO migration phase object="vm/shop/web" task=ID phase=Copy from="a" to="b""#,
            r#"INFO migration phase object="vm/shop/web" task=ID phase=Undo from="a" to="b""#,
            r#"INFO event object="vm/shop/web" task=ID kind="vm.x" actor="ana" text="last""#,
            r#"WARN task failed object="vm/shop/web" task=ID action=Migrate error="no link""#,
            r#"INFO event object="vm/shop/web" kind="vm.x" actor="ana" text="later""#,
        ]
    );
}

#[test]
fn a_new_leader_replays_nothing_but_knows_the_running_tasks() {
    let waiting = put("vm/p/web#placement", &json!({"reason": "full"}));
    let before = vec![create("vm/p/web"), waiting, start_task(), event("old")];
    let after = vec![put("vm/p/web#runtime", &json!({})), event("new")];

    let expected = r#"INFO event object="vm/shop/web" task=ID kind="vm.x" actor="ana" text="new""#;
    assert_eq!(log_of(before, after), [expected]);
}

#[test]
fn a_reason_is_logged_again_only_after_the_wait_has_ended() {
    let reasons = [Some("full"), Some("full"), None, Some("full")];
    let commits = reasons.map(|reason| put("vm/p/web#placement", &json!({"reason": reason})));

    let expected = r#"INFO waiting for a node object="vm/shop/web" reason="full""#;
    assert_eq!(log_of(vec![create("vm/p/web")], commits.into()), [expected; 2]);
}

#[test]
fn a_replica_set_and_the_node_of_a_backup_are_logged() {
    let set = json!({"current": ["a"], "stale": [{"node": "b", "outdated_at": TIME}],
        "generation": 2, "device_size": 1 << 30});
    let location = json!({"node": "a"});
    let commits =
        vec![put("volume/p/web#replica_set", &set), put("backup/p/web#location", &location)];

    assert_eq!(
        log_of(vec![create("volume/p/web"), create("backup/p/web")], commits),
        [
            r#"INFO replica set changed object="volume/shop/web" current=["a"] stale=["b"]"#,
            r#"INFO backup assigned object="backup/shop/web" node="a""#,
        ]
    );
}

#[test]
fn the_text_of_an_event_forges_no_line_or_field() {
    let lines = log_of(Vec::new(), vec![event("x\" task=1\nINFO y")]);
    assert_eq!(lines.len(), 1);
    assert!(lines[0].ends_with(r#" text="x\" task=1\nINFO y""#), "{lines:?}");
}
