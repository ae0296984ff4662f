//! `novacron task …`, and the shared code that waits for a command's task and prints its result.

use clap::Subcommand;
use novacron_model::key::display_kind;
use novacron_model::{Bytes, Seconds, Task};
use serde_json::{Value, json};

use crate::args::WaitArgs;
use crate::client::{ApiRequest, ApiResponse};
use crate::failure::Result;
use crate::output;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, NONE, age, duration, seconds, text};
use crate::verbs::batch::BatchResult;
use crate::verbs::{ListArgs, list};

mod progress;
mod wait;

pub use progress::Progress;
pub use wait::show;

pub const NOUN: ResourceKind = ResourceKind::of::<Task>(&[
    Column::new("Task", |task, _| text(task, "/meta/name")),
    Column::new("State", |task, _| text(task, "/status/state")),
    Column::new("Action", |task, _| text(task, "/spec/action")),
    Column::new("Target", |task, _| target(task)),
    Column::new("Step", |task, _| step(task)),
    Column::new("Age", |task, now| age(task, "/meta/created", now)).right(),
    Column::detail("Duration", |task, _| took(task)),
    Column::detail("By", |task, _| text(task, "/meta/owner")),
    Column::detail("Method", |task, _| method(&task["status"]["migration"]["method"])),
    Column::detail("Expected", |task, _| of_migration(task, "forecast")),
    Column::detail("Measured", |task, _| of_migration(task, "measured")),
    Column::detail("Balance", |task, _| text(task, "/status/balance/summary")),
    Column::detail("Log", |task, _| log(task)),
    Column::detail("Error", |task, _| text(task, "/status/outcome/error/message")),
    Column::detail("Hint", |task, _| text(task, "/status/outcome/error/hint")),
]);

#[derive(Debug, Clone, Subcommand)]
pub enum TaskCommand {
    /// List tasks
    List {
        #[command(flatten)]
        list: ListArgs,
        /// Show only running tasks
        #[arg(long)]
        running: bool,
    },
    /// Show one task
    Show {
        /// ID of the task
        #[arg(value_name = "TASK")]
        id: String,
    },
    /// Wait for tasks to finish; fails if any of them fails
    Wait {
        /// IDs of the tasks
        #[arg(required = true, value_name = "TASK")]
        ids: Vec<String>,
        /// Stop waiting after this time (60s, 5m)
        #[arg(long, value_name = "DURATION",
            value_parser = crate::args::typed::<novacron_model::Seconds>)]
        timeout: Option<novacron_model::Seconds>,
    },
    /// Cancel a running task
    Cancel {
        /// ID of the task
        #[arg(value_name = "TASK")]
        id: String,
    },
}

pub async fn run(session: &Session, command: TaskCommand) -> Result<()> {
    match command {
        TaskCommand::List { list: args, running } => {
            let keep = |task: &Value| !running || !wait::ended(task);
            list::list(session, &NOUN, &args, keep).await
        }
        TaskCommand::Show { id } => {
            let task = session.read(&NOUN, &id).await?;
            session.show(&NOUN, &task)
        }
        TaskCommand::Wait { ids, timeout } => {
            let mut several = BatchResult::default();
            for id in &ids {
                if let Some(task) = several.take(wait::until_done(session, id, timeout).await)? {
                    session.report(&format!("{}: done", described(&task)), &task)?;
                }
            }
            several.end()
        }
        TaskCommand::Cancel { id } => {
            let path = format!("{}/cancel", NOUN.path(&session.project, &id));
            let answer = session.client.call(ApiRequest::post(path, &json!({}))).await?;
            session.report(&format!("cancellation of task {id} requested"), &answer.value)
        }
    }
}

/// Waits for the response's task, then prints `sentence`. With JSON or YAML output it prints the
/// target object (`of`) instead, or else the task.
pub async fn wait_and_report(
    session: &Session,
    answer: ApiResponse,
    args: &WaitArgs,
    sentence: &str,
    of: Option<(&ResourceKind, &str)>,
) -> Result<()> {
    let Some(id) = answer.task else {
        return session.report(sentence, &answer.value);
    };
    if args.no_wait {
        if session.is_table() {
            return output::line(id);
        }
        return session.report("", &session.read(&NOUN, &id).await?);
    }
    let task = wait::until_done(session, &id, args.timeout).await?;
    match of {
        Some((noun, name)) if !session.is_table() => {
            session.report(sentence, &session.read(noun, name).await?)
        }
        _ => session.report(sentence, &task),
    }
}

/// Waits for a task and returns it if it succeeds.
pub async fn done(session: &Session, id: &str, timeout: Option<Seconds>) -> Result<Value> {
    wait::until_done(session, id, timeout).await
}

/// Waits for the response's task without printing a result.
pub async fn finish(session: &Session, answer: ApiResponse) -> Result<()> {
    match answer.task {
        Some(id) => wait::until_done(session, &id, None).await.map(drop),
        None => Ok(()),
    }
}

/// `start VM "web"`
fn described(task: &Value) -> String {
    let action = text(task, "/spec/action");
    let verb = if action == "snapshot" { "take" } else { &*action };
    format!("{verb} {}", target(task))
}

fn target(task: &Value) -> String {
    let kind = text(task, "/spec/target/kind");
    format!("{} \"{}\"", display_kind(&kind), text(task, "/spec/target/name"))
}

/// Formats the current step and its progress.
fn step(task: &Value) -> String {
    let step = text(task, "/status/live/step");
    let number = |pointer: &str| task.pointer(pointer).and_then(Value::as_u64).unwrap_or(0);
    let (done, total) = (number("/status/live/done"), number("/status/live/total"));
    if total == 0 || step == NONE {
        return step;
    }
    format!("{step} {} %", u128::from(done) * 100 / u128::from(total))
}

/// Formats the task's log with timestamps.
fn log(task: &Value) -> String {
    let log = |pointer: &str| {
        task.pointer(pointer).and_then(Value::as_array).filter(|lines| !lines.is_empty())
    };
    let lines = log("/status/log").or_else(|| log("/status/live/log"));
    let lines = lines.into_iter().flatten();
    let shown: Vec<String> = lines
        .map(|line| format!("{}  {}", seconds(&text(line, "/time")), text(line, "/text")))
        .collect();
    shown.join("\n")
}

/// `pre-copy on 4 channels, compressed`
fn method(method: &Value) -> String {
    let compressed = if method["compressed"] == true { ", compressed" } else { "" };
    match method["channels"].as_u64() {
        None => NONE.to_owned(),
        _ if method["post_copy"] == true => "post-copy".to_owned(),
        Some(0 | 1) => format!("pre-copy{compressed}"),
        Some(channels) => format!("pre-copy on {channels} channels{compressed}"),
    }
}

fn of_migration(task: &Value, which: &str) -> String {
    let found = task.pointer(&format!("/status/migration/{which}"));
    found.filter(|it| it.is_object()).map_or(NONE.to_owned(), format_migration_stats)
}

/// Formats migration statistics: `182 MiB in 2.1 s, downtime 41 ms`. Downtime is omitted if it is
/// zero, as for a stopped VM.
pub fn format_migration_stats(passage: &Value) -> String {
    let number = |name: &str| passage[name].as_u64().unwrap_or(0);
    let (bytes, total) = (Bytes(number("bytes")), number("total_ms"));
    let tenths = total.div_ceil(100);
    let took = format!("{bytes} in {}.{} s", tenths / 10, tenths % 10);
    match number("downtime_ms") {
        0 => took,
        still => format!("{took}, downtime {still} ms"),
    }
}

fn took(task: &Value) -> String {
    let time =
        |pointer: &str| task.pointer(pointer)?.as_str()?.parse::<novacron_model::Time>().ok();
    match (time("/meta/created"), time("/status/outcome/finished")) {
        (Some(created), Some(finished)) => duration(finished.since(created)),
        _ => NONE.to_owned(),
    }
}
