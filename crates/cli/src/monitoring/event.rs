//! `novacron events`: lists and follows events.

use clap::{Args, ValueEnum};
use novacron_model::Event;
use serde_json::Value;

use crate::client::path::query;
use crate::client::sse::EventStream;
use crate::client::{ApiRequest, segment};
use crate::decode::decode;
use crate::failure::{Failure, Result};
use crate::output;
use crate::partial::field;
use crate::session::Session;
use crate::table::{Column, seconds, text};
use crate::verbs::list::Page;

/// There is no object column, because the event text names the object.
pub const COLUMNS: &[Column<Event>] = &[
    Column::new("Time", |event| seconds(event.time)),
    Column::new("Level", |event| text(&event.level)),
    Column::new("Message", |event| text(&event.text)),
    Column::new("By", |event| text(&event.actor)),
];

#[derive(Debug, Clone, Args)]
pub struct EventsArgs {
    /// Keep printing new events
    #[arg(short, long)]
    follow: bool,
    /// Show only events of this object, such as vm/web
    #[arg(long, value_name = "KIND/NAME")]
    object: Option<String>,
    /// Show only events of this level or higher
    #[arg(long, value_enum)]
    level: Option<Level>,
    /// Include events outside the current project
    #[arg(long)]
    all: bool,
    /// Show at most this many past events
    #[arg(long, value_name = "N", default_value_t = 50)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Level {
    Info,
    Warning,
    Error,
}

impl Level {
    pub fn api_name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

pub async fn run(session: &Session, args: &EventsArgs) -> Result<()> {
    let limit = args.limit.to_string();
    let page = Page::fetch(session, &path(session, args, &[("limit", &limit)])).await?;

    // The API returns the newest event first; the CLI prints it last, like a log.
    let mut events = page.items;
    events.reverse();
    events.drain(..events.len().saturating_sub(args.limit.into()));

    if !args.follow {
        if session.is_table() && events.is_empty() {
            output::note("no events");
            return Ok(());
        }
        return session.print_list(COLUMNS, &events);
    }

    for event in &events {
        print(session, event)?;
    }
    let last_sequence = events.last().map_or(0, sequence);
    let from = page.revision.to_string();
    let path = path(session, args, &[("watch", "true"), ("from", &from)]);
    follow(session, &path, last_sequence).await
}

async fn follow(session: &Session, path: &str, mut last_sequence: u64) -> Result<()> {
    let mut stream = EventStream::new(session.client.stream(ApiRequest::get(path)).await?);
    while let Some(message) = stream.next().await? {
        let Ok(event) = message.json() else { continue };
        // Messages other than events have no sequence number and are skipped.
        if sequence(&event) > last_sequence {
            last_sequence = sequence(&event);
            print(session, &event)?;
        }
    }
    Err(Failure::unreachable("the server closed the event stream").hint("run the command again"))
}

fn path(session: &Session, args: &EventsArgs, more: &[(&str, &str)]) -> String {
    let collection = if args.all {
        "/v1/events".to_owned()
    } else {
        format!("/v1/projects/{}/events", segment(&session.project))
    };
    let object = args.object.iter().map(|object| ("object", object.as_str()));
    let level = args.level.iter().map(|level| ("level", level.api_name()));
    collection + &query(more.iter().copied().chain(object).chain(level))
}

fn sequence(event: &Value) -> u64 {
    field!(Event, sequence).decode(event).unwrap_or(0)
}

fn print(session: &Session, event: &Value) -> Result<()> {
    output::streamed(session.format, event, || {
        let line = match decode::<Event>(event) {
            Ok(Event { time, level, text: message, actor, .. }) => {
                format!("{}  {}  {message} (by {actor})", seconds(time), text(&level))
            }
            Err(_) => event.to_string(),
        };
        crate::client::text::one_line(&line)
    })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use novacron_model::Time;
    use serde_json::json;

    use super::*;

    #[test]
    fn events_are_a_line_each() {
        let event = json!({"sequence": 7, "time": "2026-01-31T12:00:00.123Z", "level": "info",
            "kind": "vm.started", 
            "text": "VM \"web\" started", "actor": "node n1"});
        expect![[r#"
            TIME                  LEVEL  MESSAGE           BY
            2026-01-31T12:00:00Z  info   VM "web" started  node n1"#]]
        .assert_eq(&crate::table::list_json(COLUMNS, &[event], Time(0)));
    }
}
