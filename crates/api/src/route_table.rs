//! The route table: one line per resource. REST paths, the OpenAPI document and the GraphQL schema
//! are all made from it.

use std::fmt;

use novacron_control::{DeleteOptions, Resource};
use novacron_model::identity::session::ResetPassword;
use novacron_model::request::{
    AttachRequest, CloneRequest, DeletePreview, DetachRequest, DrainRequest, MigrateRequest,
    RestoreRequest, StopRequest,
};
use novacron_model::{
    Grant, Group, Image, JoinToken, Kind, Member, NameRule, Network, Node, Organization, Pool,
    Project, Provider, Quota, Role, Scope, Snapshot, Task, Token, User, Vm, Volume,
};
use serde_json::Value;
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::auth::{Caller, join_tokens, tokens};
use crate::authz::visibility;
use crate::problem;
use crate::resource::idempotency::Claim;
use crate::resource::{Deleted, IfMatch, Operations, Target, Typed, Written};
use crate::state::Api;

/// Named schemas, as utoipa collects them.
pub type Schemas = Vec<(String, RefOr<Schema>)>;

/// The operations that a kind allows in addition to reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allows {
    pub create: bool,
    pub update: bool,
    pub delete: bool,
}

const ALL: Allows = Allows { create: true, update: true, delete: true };
const EDIT: Allows = Allows { create: false, update: true, delete: false };
const ISSUE: Allows = Allows { create: true, update: false, delete: true };
const KEEP: Allows = Allows { create: false, update: true, delete: true };
const PRUNE: Allows = Allows { create: false, update: false, delete: true };

/// `POST …/{name}/{verb}`.
#[derive(Debug, Clone, Copy)]
pub struct Verb {
    pub name: &'static str,
    /// One sentence for the documentation.
    pub summary: &'static str,
    /// The body's schema; `None`: no body.
    pub body: Option<Body>,
    pub answer: VerbResponse,
}

/// The type of a verb's body.
#[derive(Debug, Clone, Copy)]
pub struct Body {
    pub name: fn() -> String,
    pub schemas: fn(&mut Schemas),
    /// It has fields without a default.
    pub required: bool,
}

/// The response type of a verb.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerbResponse {
    /// 202 and the task that carries it out.
    Task,
    /// 200 and the object as it is now.
    Object,
    /// 201 and a single-use link.
    Link,
}

/// One resource.
#[derive(Clone, Copy)]
pub struct Row {
    pub kind: &'static str,
    pub plural: &'static str,
    pub scope: Scope,
    pub names: NameRule,
    pub allows: Allows,
    pub verbs: &'static [Verb],
    pub spec: fn() -> String,
    pub status: fn() -> String,
    pub schemas: fn(&mut Schemas),
    pub ops: &'static dyn Operations,
}

impl Row {
    /// Creates an object. Tokens are made with a secret, everything else by admission alone.
    pub async fn create(
        &self,
        api: &Api,
        caller: &Caller,
        project: Option<&str>,
        body: Value,
        claim: Option<Claim>,
    ) -> problem::ApiResult<Written> {
        visibility::authorize_create(api, caller, self, &body)?;
        match self.kind {
            Token::KIND => tokens::create(api, caller, body, claim).await,
            JoinToken::KIND => join_tokens::create_token(api, caller, body, claim).await,
            _ => self.ops.create(api, caller, project, body, claim).await,
        }
    }

    pub async fn patch(
        &self,
        api: &Api,
        caller: &Caller,
        target: Target<'_>,
        patch: &Value,
        if_match: &IfMatch,
    ) -> problem::ApiResult<Written> {
        visibility::authorize_object(api, caller, self, "update", target)?;
        self.ops.patch(api, caller, target, patch, if_match).await
    }

    pub async fn delete(
        &self,
        api: &Api,
        caller: &Caller,
        target: Target<'_>,
        options: DeleteOptions,
        if_match: &IfMatch,
    ) -> problem::ApiResult<Deleted> {
        visibility::authorize_object(api, caller, self, "delete", target)?;
        self.ops.delete(api, caller, target, options, if_match).await
    }

    pub fn preview_delete(
        &self,
        api: &Api,
        caller: &Caller,
        target: Target<'_>,
    ) -> problem::ApiResult<DeletePreview> {
        visibility::authorize_object(api, caller, self, "delete", target)?;
        self.ops.preview_delete(api, target)
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.plural)
    }
}

/// Every resource, in the order of the documentation.
pub fn rows() -> [Row; 19] {
    [
        row::<Organization>(ALL, &[]),
        row::<Project>(ALL, &[]),
        row::<Vm>(ALL, VM_VERBS),
        row::<Volume>(ALL, &[]),
        row::<Image>(ALL, &[]),
        row::<Network>(ALL, &[]),
        row::<Snapshot>(ALL, &[]),
        row::<Group>(ALL, &[]),
        row::<Task>(PRUNE, TASK_VERBS),
        row::<Node>(EDIT, NODE_VERBS),
        row::<Member>(KEEP, MEMBER_VERBS),
        row::<JoinToken>(ISSUE, &[]),
        row::<Pool>(ALL, &[]),
        row::<Token>(ALL, &[]),
        row::<User>(ALL, USER_VERBS),
        row::<Provider>(ALL, &[]),
        row::<Role>(ALL, &[]),
        row::<Grant>(ISSUE, &[]),
        row::<Quota>(ALL, &[]),
    ]
}

/// The row of a kind.
///
/// # Panics
/// When there is no such kind: callers pass `Kind::KIND`.
pub fn row_of(kind: &str) -> Row {
    match rows().into_iter().find(|row| row.kind == kind) {
        Some(row) => row,
        None => unreachable!("no kind is called {kind}"),
    }
}

const VM_VERBS: &[Verb] = &[
    verb("start", "Starts the VM.", None, VerbResponse::Task),
    verb(
        "stop",
        "Asks the guest to shut down.",
        Some(body::<StopRequest>(false)),
        VerbResponse::Task,
    ),
    verb(
        "restart",
        "Stops and starts the VM.",
        Some(body::<StopRequest>(false)),
        VerbResponse::Task,
    ),
    verb("reset", "Presses the reset button.", None, VerbResponse::Task),
    verb("pause", "Pauses the guest's CPUs.", None, VerbResponse::Task),
    verb("resume", "Resumes a paused guest.", None, VerbResponse::Task),
    verb("revert", "Discards the changes that are pending a restart.", None, VerbResponse::Object),
    verb("restore", "Restores a snapshot.", Some(body::<RestoreRequest>(true)), VerbResponse::Task),
    verb(
        "clone",
        "Clones the VM, with copies of its disks.",
        Some(body::<CloneRequest>(true)),
        VerbResponse::Task,
    ),
    verb(
        "migrate",
        "Migrates the VM to another node, live if it is running.",
        Some(body::<MigrateRequest>(false)),
        VerbResponse::Task,
    ),
    verb("attach", "Attaches a volume.", Some(body::<AttachRequest>(true)), VerbResponse::Task),
    verb("detach", "Detaches a volume.", Some(body::<DetachRequest>(true)), VerbResponse::Task),
];

const NODE_VERBS: &[Verb] = &[
    verb(
        "stop-guests",
        "Shuts down all guests until the next host boot, without changing their desired state.",
        Some(body::<StopRequest>(false)),
        VerbResponse::Object,
    ),
    verb(
        "start-guests",
        "Starts the guests that `stop-guests` stopped.",
        None,
        VerbResponse::Object,
    ),
    verb(
        "drain",
        "Migrates all VMs to other nodes and puts the node into maintenance.",
        Some(body::<DrainRequest>(false)),
        VerbResponse::Task,
    ),
    verb(
        "restore",
        "Ends maintenance and migrates the drained VMs back.",
        None,
        VerbResponse::Task,
    ),
    verb(
        "fence",
        "Confirms that a lost node is powered off, so that its VMs can start elsewhere.",
        None,
        VerbResponse::Object,
    ),
];

const MEMBER_VERBS: &[Verb] = &[
    verb("promote", "Makes the member a permanent voter.", None, VerbResponse::Object),
    verb("demote", "Makes the member a non-voter.", None, VerbResponse::Object),
];

const USER_VERBS: &[Verb] = &[
    verb(
        "reset-password",
        "Removes the user's password, ends their sessions, and returns a link to set a new one.",
        Some(body::<ResetPassword>(false)),
        VerbResponse::Link,
    ),
    verb("unlock", "Clears the user's sign-in lockout.", None, VerbResponse::Object),
];

const TASK_VERBS: &[Verb] = &[verb("cancel", "Cancels the task.", None, VerbResponse::Task)];

const fn verb(
    name: &'static str,
    summary: &'static str,
    body: Option<Body>,
    answer: VerbResponse,
) -> Verb {
    Verb { name, summary, body, answer }
}

const fn body<T: ToSchema>(required: bool) -> Body {
    Body { name: || T::name().into_owned(), schemas: collect::<T>, required }
}

fn row<K: Resource>(allows: Allows, verbs: &'static [Verb]) -> Row {
    Row {
        kind: K::KIND,
        plural: K::PLURAL,
        scope: K::SCOPE,
        names: K::NAMES,
        allows,
        verbs,
        spec: || K::Spec::name().into_owned(),
        status: || K::Status::name().into_owned(),
        schemas: |all| {
            collect::<K::Spec>(all);
            collect::<K::Status>(all);
        },
        ops: Typed::<K>::OPERATIONS,
    }
}

/// Adds a type's schema and those it refers to.
pub fn collect<T: ToSchema + PartialSchema>(all: &mut Schemas) {
    T::schemas(all);
    all.push((T::name().into_owned(), T::schema()));
}
