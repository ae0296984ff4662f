//! Waits for a task using the watch stream, and survives daemon restarts.

use std::convert::Infallible;
use std::time::Duration;

use novacron_model::Seconds;
use serde_json::Value;
use tokio::time::Instant;

use super::{NOUN, Progress, described};
use crate::client::ApiRequest;
use crate::client::path::query;
use crate::client::sse::EventStream;
use crate::failure::{Failure, Result, TIMEOUT, reported};
use crate::output;
use crate::session::Session;
use crate::signals::Signals;

/// How long the daemon may be unreachable (during a restart, for example) before the wait fails.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the stream may be silent before the task is read again.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(500);

/// Waits for a task and returns it if it succeeds. A failed task, a timeout and Ctrl-C are errors.
pub async fn until_done(session: &Session, id: &str, timeout: Option<Seconds>) -> Result<Value> {
    let mut signals = Signals::watch()?;
    let progress = Progress::new("waiting");
    let patience = async {
        match timeout {
            Some(seconds) => tokio::time::sleep(Duration::from_secs(seconds.0)).await,
            None => std::future::pending().await,
        }
    };
    let back = format!("the task continues; resume waiting with `novacron task wait {id}`");
    tokio::select! {
        task = follow(session, id, progress) => into_result(task?),
        () = patience => {
            Err(Failure::new(TIMEOUT, "timed out waiting for the task").hint(back))
        }
        number = signals.next() => {
            output::note(format!("\nno longer waiting for task {id}: {back}"));
            Err(Failure::signalled(number))
        }
    }
}

pub fn ended(task: &Value) -> bool {
    !matches!(state(task), "" | "running")
}

fn state(task: &Value) -> &str {
    task.pointer("/status/state").and_then(Value::as_str).unwrap_or_default()
}

fn into_result(task: Value) -> Result<Value> {
    match state(&task) {
        "succeeded" => Ok(task),
        "cancelled" => Err(Failure::failed(format!("{}: cancelled", described(&task)))),
        _ => Err(why(&task)),
    }
}

fn why(task: &Value) -> Failure {
    let error = task.pointer("/status/outcome/error").unwrap_or(&Value::Null);
    reported(error, &format!("{} failed", described(task)))
}

/// Reads the task, then watches it, reconnecting after a broken connection.
async fn follow(session: &Session, id: &str, mut progress: Progress) -> Result<Value> {
    let mut away_since = None::<Instant>;
    loop {
        match watch(session, id, &mut progress).await {
            Ok(Some(task)) => return Ok(task),
            Ok(None) => away_since = None,
            Err(failure) if failure.is_unreachable() => {
                if away_since.get_or_insert_with(Instant::now).elapsed() > UNREACHABLE_TIMEOUT {
                    return Err(failure.hint(format!(
                        "the task may still be running; resume with `novacron task wait {id}`"
                    )));
                }
            }
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Shows a task's progress for as long as the future is polled. A task that finishes immediately
/// shows nothing.
pub async fn show(session: &Session, id: &str) -> Infallible {
    let mut shown = None;
    loop {
        tokio::time::sleep(RETRY).await;
        if let Ok(task) = session.read(&NOUN, id).await {
            let progress = shown.get_or_insert_with(|| Progress::new(described(&task)));
            update_progress(progress, task.pointer("/status/live"));
        }
    }
}

/// Watches the task until it finishes; `None` if the stream closes first.
async fn watch(session: &Session, id: &str, progress: &mut Progress) -> Result<Option<Value>> {
    let task = session.read(&NOUN, id).await?;
    if ended(&task) {
        return Ok(Some(task));
    }
    progress.rename(described(&task));
    update_progress(progress, task.pointer("/status/live"));
    // Start at the task's own revision: that skips older tasks but includes this one. The server
    // streams progress only for tasks that it has sent on the stream.
    let revision = task.pointer("/meta/revision").and_then(Value::as_u64).unwrap_or(0);
    let from = revision.saturating_sub(1).to_string();
    let pairs = [("project", session.project.as_str()), ("kinds", "tasks"), ("from", &from)];
    let body = session.client.stream(ApiRequest::get(format!("/v1/watch{}", query(pairs)))).await?;
    let mut events = EventStream::new(body);
    loop {
        let Ok(event) = tokio::time::timeout(POLL_INTERVAL, events.next()).await else {
            // An idle task sends no progress, but its status may say what it is waiting for.
            update_progress(progress, session.read(&NOUN, id).await?.pointer("/status/live"));
            continue;
        };
        let Some(event) = event? else { return Ok(None) };
        let data = match event.name.as_str() {
            "object" | "gone" | "live" => event.json()?,
            _ => continue,
        };
        match event.name.as_str() {
            "live" if data.get("task").and_then(Value::as_str) == Some(id) => {
                update_progress(progress, data.get("live"));
            }
            "object" if names(data.get("object"), id) => {
                let task = data.get("object").cloned().unwrap_or_default();
                if ended(&task) {
                    return Ok(Some(task));
                }
                update_progress(progress, task.pointer("/status/live"));
            }
            "gone" if data.get("name").and_then(Value::as_str) == Some(id) => {
                return Err(Failure::failed(format!("task {id} was removed before it ended")));
            }
            _ => {}
        }
    }
}

fn names(task: Option<&Value>, id: &str) -> bool {
    let name = task.and_then(|task| task.pointer("/meta/name")).and_then(Value::as_str);
    name == Some(id)
}

fn update_progress(progress: &mut Progress, live: Option<&Value>) {
    let Some(live) = live.filter(|live| live.is_object()) else { return };
    let number = |name: &str| live.get(name).and_then(Value::as_u64).unwrap_or(0);
    let step = live.get("step").and_then(Value::as_str).unwrap_or_default();
    progress.at(step, number("done"), number("total"));
}
