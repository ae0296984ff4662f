//! Verbs: the operations on an object other than create, read, update and delete.

use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::request::RenameRequest;

/// Named schemas, as utoipa collects them.
pub type Schemas = Vec<(String, RefOr<Schema>)>;

/// `POST …/{name}/{verb}`.
#[derive(Debug, Clone, Copy)]
pub struct Verb {
    pub name: &'static str,
    /// One sentence for the documentation.
    pub summary: &'static str,
    /// The body's schema; `None`: no body.
    pub body: Option<Body>,
    pub response: VerbResponse,
}

impl Verb {
    pub const RENAME: Self = Self::new(
        "rename",
        "Changes the name, and every reference to it. The UID stays the same.",
        Some(Body::required::<RenameRequest>()),
        VerbResponse::Object,
    );

    pub const fn new(
        name: &'static str,
        summary: &'static str,
        body: Option<Body>,
        response: VerbResponse,
    ) -> Self {
        Self { name, summary, body, response }
    }
}

/// The type of a verb's body.
#[derive(Debug, Clone, Copy)]
pub struct Body {
    pub name: fn() -> String,
    pub schemas: fn(&mut Schemas),
    /// It has fields without a default.
    pub required: bool,
}

impl Body {
    pub const fn required<T: ToSchema>() -> Self {
        Self { name: || T::name().into_owned(), schemas: collect::<T>, required: true }
    }

    pub const fn optional<T: ToSchema>() -> Self {
        Self { required: false, ..Self::required::<T>() }
    }
}

/// The response type of a verb.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerbResponse {
    /// 202 and the task that performs the verb.
    Task,
    /// 200 and the updated object.
    Object,
    /// 201 and a single-use link.
    Link,
    /// 200 and a backup key in plain text.
    BackupKey,
    /// 200 and what a backup policy keeps.
    PrunePreview,
}

/// Adds a type's schema and those it refers to.
pub fn collect<T: ToSchema + PartialSchema>(all: &mut Schemas) {
    T::schemas(all);
    all.push((T::name().into_owned(), T::schema()));
}
