//! Helpers for the agent's writes to the store: its own status sections and their events.
//!
//! Every write requires that the object's spec record still exists, so that a late report cannot
//! recreate part of a deleted object.

use novacron_model::monitoring::event::{Event, Level};
use novacron_model::task::LOG_LINES;
use novacron_model::{Kind, Object, Result, Task, key};
use novacron_store::{CommitError, Key, Precondition, ReadExt, Snapshot, Txn, events, object};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::log_span::TASK_PREFIX;
use crate::node::Node;

/// A transaction that writes one section of an object.
pub(crate) fn section<T: Serialize + DeserializeOwned>(
    state: &Snapshot,
    key: &Key,
    name: &str,
    value: &T,
) -> Result<Txn> {
    let mut txn = Txn::new().require(Precondition::Present(key.clone()));
    object::put_section(&mut txn, state, key.as_str(), name, value, Vec::new())?;
    Ok(txn)
}

/// A precondition that a record has not changed since `state`.
pub(crate) fn unchanged(state: &Snapshot, key: &str) -> Precondition {
    match state.get(key) {
        Some(record) => Precondition::At(record.key.clone(), record.revision),
        None => Precondition::Absent(Key::new(key)),
    }
}

/// A transaction that reports a deleted object as cleaned up on this node.
pub(crate) fn cleaned(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    target: Uuid,
    own_section: &str,
) -> Result<Txn> {
    let mut txn = section(state, key, key::CLEANED, &serde_json::json!({}))?;
    txn.frees = true;

    let own = key::section(key.as_str(), own_section);
    if state.get(&own).is_some() {
        txn = txn.delete(own);
    }

    add_log(&mut txn, node, state, key, target)?;
    Ok(txn)
}

/// Whether [`cleaned`] has already been committed.
pub(crate) fn is_cleaned(state: &Snapshot, key: &Key) -> bool {
    state.get(&key::section(key.as_str(), key::CLEANED)).is_some()
}

/// Adds an event about `object`.
pub(crate) fn add_event<K: Kind>(
    txn: &mut Txn,
    node: &Node,
    object: &Object<K>,
    level: Level,
    kind: &str,
    text: String,
) -> Result<()> {
    let event = Event {
        sequence: 0,
        time: node.now(),
        level,
        kind: kind.to_owned(),
        object: Some(object.reference()),
        text,
        actor: format!("node {}", node.config.node),
    };
    events::append(txn, &event)
}

/// Adds writes to `txn` that append the progress log of the object `target` to each task that waits
/// on it. `key` is that object's key. The caller clears the progress tracker once `txn` is stored.
pub(crate) fn add_log(
    txn: &mut Txn,
    node: &Node,
    state: &Snapshot,
    key: &Key,
    target: Uuid,
) -> Result<()> {
    let log = node.progress.log(target);
    if log.is_empty() {
        return Ok(());
    }

    // Other kinds wait on objects too.
    let waiters = state.indexed(key::WAITS_ON, key.as_str(), "");
    for waiter in waiters.iter().filter(|waiter| waiter.as_str().starts_with(TASK_PREFIX)) {
        let task_key = Key::new(waiter.object_key());
        // A task that cannot be read must not fail the report. One that waits on this key on behalf
        // of another object does not get the log.
        let Some(task) = object::by_key::<Task>(state, task_key.as_str()).skip_undecodable() else {
            continue;
        };
        if task.spec.target.uid != target {
            continue;
        }

        // Lines from before the task was created belong to another task.
        let mut lines = task.status.log;
        lines.extend(log.iter().filter(|line| line.time >= task.meta.created).cloned());
        let excess = lines.len().saturating_sub(LOG_LINES);
        lines.drain(..excess);

        // The write must not recreate part of a task that was deleted meanwhile.
        txn.preconditions.push(Precondition::Present(task_key.clone()));
        object::put_section(txn, state, task_key.as_str(), "log", &lines, Vec::new())?;
    }
    Ok(())
}

/// Logs why a report was rejected. A failed precondition is routine and logged at debug level.
pub(crate) fn warn(key: &Key, error: &CommitError) {
    if matches!(error, CommitError::Precondition { .. }) {
        tracing::debug!(%key, %error, "report was stale");
    } else {
        tracing::warn!(%key, %error, "report not stored; trying again");
    }
}
