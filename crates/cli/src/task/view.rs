//! The parts of a task that waiting needs. Unlike `Object<Task>`, they also decode for an action or
//! an error code that only a newer server knows.

use novacron_model::task::{Live, TaskState};
use novacron_model::{Code, Meta, ObjectRef};
use serde::Deserialize;
use serde_json::Value;

use super::format_target;
use crate::decode::{decode, decode_field};
use crate::failure::{Failure, Result, reported};

pub struct TaskView {
    /// The task as the API sent it.
    pub json: Value,
    pub meta: Meta,
    spec: Spec,
    status: Status,
}

#[derive(Deserialize)]
struct Spec {
    action: String,
    target: ObjectRef,
}

#[derive(Deserialize)]
struct Status {
    state: TaskState,
    live: Option<Live>,
    outcome: Option<Outcome>,
}

#[derive(Deserialize)]
struct Outcome {
    error: Option<TaskError>,
}

#[derive(Deserialize)]
struct TaskError {
    code: Value,
    message: String,
    field: Option<String>,
    hint: Option<String>,
}

impl TaskView {
    pub fn new(json: Value) -> Result<Self> {
        Ok(Self {
            meta: decode_field(&json, "meta")?,
            spec: decode_field(&json, "spec")?,
            status: decode_field(&json, "status")?,
            json,
        })
    }

    pub fn is_finished(&self) -> bool {
        self.status.state != TaskState::Running
    }

    pub fn live(&self) -> Option<&Live> {
        self.status.live.as_ref()
    }

    /// `start VM "web"`
    pub fn description(&self) -> String {
        let verb = match self.spec.action.as_str() {
            "snapshot" => "take",
            "backup" => "create",
            "verify" | "prune" | "scan" | "sync" => "run",
            other => other,
        };
        format!("{verb} {}", format_target(&self.spec.target))
    }

    /// Returns a finished task if it succeeded, and otherwise its error.
    pub fn into_result(self) -> Result<Self> {
        let description = self.description();
        match self.status.state {
            TaskState::Succeeded => return Ok(self),
            TaskState::Cancelled => {
                return Err(Failure::failed(format!("{description}: cancelled")));
            }
            TaskState::Running | TaskState::Failed => {}
        }
        let error = self.status.outcome.and_then(|outcome| outcome.error);
        let Some(TaskError { code, message, field, hint }) = error else {
            return Err(Failure::failed(format!("{description} failed")));
        };
        let code = decode(&code).unwrap_or(Code::Internal);
        Err(reported(novacron_model::Error { code, message, field, hint }))
    }
}
