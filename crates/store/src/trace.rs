//! Carries trace contexts to other nodes. A task stores the W3C `traceparent` of its request, and
//! the work on an object joins the trace of the newest open task that waits for it.

use novacron_model::{Result, key};

use crate::{Key, Put, Snapshot, Txn, version};

/// The status section of a task that holds the context.
const SECTION: &str = "traceparent";

/// Stores `traceparent` with each task that the transaction opens.
pub fn attach(txn: &mut Txn, state: &Snapshot, traceparent: &str) -> Result<()> {
    if version::active(state.state()) < version::TRACING {
        return Ok(());
    }

    let opens_task = |key: &Key| {
        is_task(key.as_str()) && key.section() == Some("open") && state.get(key.as_str()).is_none()
    };
    let opened = txn.puts.iter().filter(|put| opens_task(&put.key));
    let sections: Vec<Key> =
        opened.map(|put| Key::from(key::section(put.key.object_key(), SECTION))).collect();

    for section in sections {
        txn.puts.push(Put::json(section, &traceparent)?);
    }
    Ok(())
}

/// The context for work on an object, or on an open task.
pub fn traceparent(state: &Snapshot, object_key: &str) -> Option<String> {
    let of_task = |task: &str| state.read::<String>(&key::section(task, SECTION)).ok().flatten();
    if is_task(object_key) {
        let is_open = state.get(&key::section(object_key, "open")).is_some();
        return if is_open { of_task(object_key) } else { None };
    }

    // A task's name is a UUIDv7, so the newest task comes last.
    let waiting = state.indexed(key::WAITS_ON, object_key, "");
    waiting.iter().rev().map(Key::object_key).filter(|key| is_task(key)).find_map(of_task)
}

fn is_task(key: &str) -> bool {
    key.starts_with("task/")
}
