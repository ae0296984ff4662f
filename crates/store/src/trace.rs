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
    let opened = txn.puts.iter().filter(|put| is_task(put.key.as_str()));
    let sections: Vec<Key> = opened
        .filter(|put| put.key.section() == Some("open") && state.get(put.key.as_str()).is_none())
        .map(|put| Key::from(key::section(put.key.object_key(), SECTION)))
        .collect();
    for section in sections {
        txn.puts.push(Put::json(section, &traceparent)?);
    }
    Ok(())
}

/// The context for work on an object, or on an open task.
pub fn traceparent(state: &Snapshot, object_key: &str) -> Option<String> {
    let of_task = |task: &str| state.read::<String>(&key::section(task, SECTION)).ok().flatten();
    if is_task(object_key) {
        return state.get(&key::section(object_key, "open")).and_then(|_| of_task(object_key));
    }
    let waiting = state.indexed(key::WAITS_ON, object_key, "");
    waiting.iter().rev().map(Key::object_key).filter(|key| is_task(key)).find_map(of_task)
}

fn is_task(key: &str) -> bool {
    key.starts_with("task/")
}
