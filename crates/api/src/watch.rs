//! Watches: a [`feed::Feed`] follows the store and reports changes; [`sse`] writes them as
//! server-sent events. GraphQL subscriptions read the same feeds.
//!
//! ```text
//!  listing ─▶ synced ─▶ changes ──Compacted──▶ reset ─▶ listing …
//! ```

pub mod feed;
pub mod listing;
pub mod sse;

use novacron_store::Revision;
use serde_json::Value;

use crate::resource::RenderedObject;

/// A message from a feed.
#[derive(Debug, Clone)]
pub enum Notice {
    /// The current state of an object.
    Object { kind: &'static str, object: RenderedObject },
    /// An object is gone, or has left the selection.
    Gone { kind: &'static str, name: String, uid: Option<uuid::Uuid> },
    /// The listing is complete.
    Synced { revision: Revision },
    /// The revision was compacted: discard all state; a new listing follows.
    Reset,
    /// A new event.
    Event(Value),
    /// Progress of a running task.
    Live { task: String, live: Value },
}

/// A notice, with a revision to resume after if everything up to it has been delivered.
#[derive(Debug, Clone)]
pub struct FeedItem {
    pub notice: Notice,
    pub id: Option<Revision>,
}
