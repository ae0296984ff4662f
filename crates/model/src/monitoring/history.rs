//! History: searchable long-term storage for the entries of the store's streams.

use crate::meta::{Kind, Object, ObjectRef};
use crate::monitoring::audit::{self, AuditEntry, AuditResult};
use crate::monitoring::event::{self, Event, Level};
use crate::task::{self, Task, TaskState};
use crate::tenancy::project::Project;
use crate::tenancy::usage::{self, MeterEntry};
use crate::units::Time;

/// The streams that have a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stream {
    Audit,
    Events,
    /// Finished tasks, in their final state.
    Tasks,
    /// Hourly resource usage of each project.
    Metering,
}

impl Stream {
    pub const ALL: [Self; 4] = [Self::Audit, Self::Events, Self::Tasks, Self::Metering];

    /// The stream's name in the store and in URL paths.
    pub fn name(self) -> &'static str {
        match self {
            Self::Audit => audit::STREAM,
            Self::Events => event::STREAM,
            Self::Tasks => task::STREAM,
            Self::Metering => usage::STREAM,
        }
    }
}

/// The searchable attributes of an entry, common to all streams.
#[derive(Debug, Clone, PartialEq)]
pub struct EntryAttributes {
    pub time: Time,
    /// Denied requests and cancelled tasks are warnings.
    pub level: Level,
    pub actor: String,
    /// `vm.create` for a request and its task, `vm.created` for an event.
    pub action: String,
    pub object: Option<ObjectRef>,
}

impl EntryAttributes {
    /// Extracts the attributes; they are empty for an entry that this version cannot parse.
    pub fn of(stream: Stream, entry: &str) -> Self {
        let attributes = match stream {
            Stream::Audit => serde_json::from_str(entry).map(of_audit),
            Stream::Events => serde_json::from_str(entry).map(of_event),
            Stream::Tasks => serde_json::from_str(entry).map(|task| of_task(&task)),
            Stream::Metering => serde_json::from_str(entry).map(of_meter),
        };
        attributes.unwrap_or_else(|_| Self {
            time: Time(0),
            level: Level::Info,
            actor: String::new(),
            action: String::new(),
            object: None,
        })
    }
}

fn of_audit(entry: AuditEntry) -> EntryAttributes {
    let AuditEntry { time, actor, action, object, result, .. } = entry;
    let level = match result {
        AuditResult::Done => Level::Info,
        AuditResult::Denied => Level::Warning,
    };
    EntryAttributes { time, level, actor, action, object }
}

fn of_event(event: Event) -> EntryAttributes {
    let Event { time, level, kind: action, object, actor, .. } = event;
    EntryAttributes { time, level, actor, action, object }
}

fn of_task(task: &Object<Task>) -> EntryAttributes {
    let target = &task.spec.target;
    let outcome = &task.status.outcome;
    let action = serde_json::to_value(task.spec.action).unwrap_or_default();
    let level = match outcome.as_ref().map(|outcome| outcome.state) {
        Some(TaskState::Failed) => Level::Error,
        Some(TaskState::Cancelled) => Level::Warning,
        _ => Level::Info,
    };

    EntryAttributes {
        time: outcome.as_ref().map_or(task.meta.created, |outcome| outcome.finished),
        level,
        actor: task.meta.owner.clone(),
        action: format!("{}.{}", target.kind, action.as_str().unwrap_or_default()),
        object: Some(target.clone()),
    }
}

fn of_meter(MeterEntry { time, project, uid, .. }: MeterEntry) -> EntryAttributes {
    let kind = Project::KIND.to_owned();
    let name = project.to_string();
    let object = Some(ObjectRef { kind, project: Some(project), name, uid });
    let actor = "control".to_owned();
    let action = "project.metered".to_owned();
    EntryAttributes { time, level: Level::Info, actor, action, object }
}

/// Selects entries; an absent field matches everything.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Filter {
    /// About objects of this project.
    pub project: Option<String>,
    /// (kind, name)
    pub object: Option<(String, String)>,
    pub actor: Option<String>,
    pub action: Option<String>,
    /// This level or above.
    pub level: Option<Level>,
    /// Start time, inclusive.
    pub since: Option<Time>,
    /// End time, exclusive.
    pub until: Option<Time>,
}

impl Filter {
    pub fn matches(&self, attributes: &EntryAttributes) -> bool {
        let subject = attributes.object.as_ref();
        let accepts = |wanted: &Option<String>, actual: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted == actual)
        };
        let of_project = self.project.as_ref().is_none_or(|wanted| {
            subject
                .and_then(|subject| subject.project.as_ref())
                .is_some_and(|actual| actual.as_str() == wanted)
        });
        let of_object = self.object.as_ref().is_none_or(|(kind, name)| {
            subject.is_some_and(|subject| subject.kind == *kind && subject.name == *name)
        });

        of_project
            && of_object
            && accepts(&self.actor, &attributes.actor)
            && accepts(&self.action, &attributes.action)
            && self.level.is_none_or(|level| attributes.level >= level)
            && self.since.is_none_or(|since| attributes.time >= since)
            && self.until.is_none_or(|until| attributes.time < until)
    }
}
