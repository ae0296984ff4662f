//! Feeds as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use serde_json::json;

use super::feed::Feed;
use super::{FeedItem, Notice};
use crate::auth::{Caller, stream_expiry};
use crate::state::Api;

const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// The format of objects in `data`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Form {
    /// The object itself.
    Plain,
    /// `{kind, object}`: several kinds share the stream.
    Named,
}

/// Streams a feed until the client disconnects, the credential becomes invalid or the server shuts
/// down.
pub fn respond(
    api: Arc<Api>,
    caller: Caller,
    feed: Feed,
    form: Form,
    project: Option<String>,
) -> Response {
    let items = futures::stream::unfold(feed, |mut feed| async {
        let item = feed.next().await?;
        Some((item, feed))
    });
    let events =
        items.map(move |item| Ok::<_, Infallible>(to_event(item, &form, project.as_deref())));

    let ended = Box::pin(stream_expiry::ended(api, caller));
    Sse::new(events.take_until(ended))
        .keep_alive(KeepAlive::new().interval(KEEP_ALIVE))
        .into_response()
}

fn to_event(item: FeedItem, form: &Form, project: Option<&str>) -> Event {
    let (name, data) = parts(item.notice, form, project);
    let event = Event::default().event(name).data(data);
    match item.id {
        Some(id) => event.id(id.to_string()),
        None => event,
    }
}

fn parts(notice: Notice, form: &Form, project: Option<&str>) -> (&'static str, String) {
    match notice {
        Notice::Object { object, .. } if *form == Form::Plain => {
            ("object", object.json.to_string())
        }
        Notice::Object { kind, object } => {
            ("object", format!("{{\"kind\":\"{kind}\",\"object\":{}}}", object.json))
        }
        Notice::Gone { kind, name, uid } => {
            let mut gone = json!({ "kind": kind, "name": name });
            if let Some(project) = project {
                gone["project"] = project.into();
            }
            if let Some(uid) = uid {
                gone["uid"] = uid.to_string().into();
            }
            ("gone", gone.to_string())
        }
        Notice::Synced { revision } => ("synced", json!({ "revision": revision }).to_string()),
        Notice::Reset => ("reset", "{}".to_owned()),
        Notice::Event(event) => ("event", event.to_string()),
        Notice::Live { task, live } => ("live", json!({ "task": task, "live": live }).to_string()),
    }
}
