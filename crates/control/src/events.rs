//! Records events for the actions of users and controllers, in the same transaction as the action.

use novacron_model::{Event, Level, ObjectRef, Result, Time};
use novacron_store::{Txn, events};

/// The actor of events that planners cause.
pub const CONTROL: &str = "control";
pub const SCHEDULER: &str = "scheduler";
/// The actor of scheduled snapshots. No user or token can have this name.
pub const SCHEDULE: &str = "schedule";

/// The fields of an event for [`note`], except the time.
pub(crate) struct EventDraft<'a> {
    pub actor: &'a str,
    pub level: Level,
    pub kind: &'a str,
    pub object: Option<ObjectRef>,
    pub text: String,
}

pub(crate) fn note(txn: &mut Txn, now: Time, note: EventDraft<'_>) -> Result<()> {
    let event = Event {
        sequence: 0,
        time: now,
        level: note.level,
        kind: note.kind.to_owned(),
        object: note.object,
        text: note.text,
        actor: note.actor.to_owned(),
    };
    events::append(txn, &event)
}

/// Formats an object for messages: `VM "web"`.
pub(crate) fn display_ref(object: &ObjectRef) -> String {
    if object.is_cluster() {
        return "the cluster".to_owned();
    }
    format!("{} \"{}\"", novacron_model::key::display_kind(&object.kind), object.name)
}
