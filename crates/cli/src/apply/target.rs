//! Applies one document: creates the object or patches it.

use http::header::IF_MATCH;
use novacron_model::Meta;
use novacron_model::kind::KindId;
use novacron_model::request::DraftMeta;
use serde_json::{Value, json};

use super::document::Document;
use super::{merge, special};
use crate::client::path::collection_of;
use crate::client::{ApiRequest, ApiResponse, segment};
use crate::decode::object_meta;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::partial::field;
use crate::session::Session;
use crate::verbs::edit::{difference, editable};
use crate::verbs::{ListArgs, list};

/// A document and the session of its project.
pub struct Target<'a> {
    pub session: &'a Session,
    pub document: &'a Document,
    pub dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Created,
    Changed,
    Unchanged,
}

/// The result of applying an object, or its expected result in a dry run.
pub struct Outcome {
    pub action: Action,
    /// `null` for a new object.
    pub before: Value,
    /// `null` after a dry run that the server could not perform.
    pub after: Value,
    pub task: Option<String>,
}

impl Outcome {
    fn unchecked(action: Action) -> Self {
        Self { action, before: Value::Null, after: Value::Null, task: None }
    }

    fn unchanged(object: Value) -> Self {
        Self { action: Action::Unchanged, before: object.clone(), after: object, task: None }
    }
}

impl Target<'_> {
    pub async fn apply(&self) -> Result<Outcome> {
        if !self.document.name.is_empty()
            && let Some(stored) = read(self.session, &self.path()).await?
        {
            return self.update(stored).await;
        }
        match self.find_equal().await? {
            Some(object) => Ok(Outcome::unchanged(object)),
            None => self.create().await,
        }
    }

    /// The outcome of a dry run that the server cannot check.
    pub async fn unchecked(&self) -> Result<Outcome> {
        let exists =
            !self.document.name.is_empty() && read(self.session, &self.path()).await?.is_some();
        Ok(Outcome::unchecked(if exists { Action::Changed } else { Action::Created }))
    }

    fn collection(&self) -> String {
        collection_of(self.document.kind, &self.session.project)
    }

    fn path(&self) -> String {
        format!("{}/{}", self.collection(), segment(&self.document.name))
    }

    fn query(&self) -> &'static str {
        if self.dry_run { "?dry_run=true" } else { "" }
    }

    /// For a document without a name, finds an object that has its spec and no other values.
    async fn find_equal(&self) -> Result<Option<Value>> {
        if !self.document.name.is_empty() {
            return Ok(None);
        }
        let given = &self.document.body["spec"];
        let is_equal = |object: &Value| {
            let mut fields = object["spec"].as_object().into_iter().flatten();
            merge::contains(&object["spec"], given)
                && fields.all(|(name, value)| value.is_null() || given.get(name).is_some())
        };
        let collection = self.collection();
        let all = ListArgs::default();
        Ok(list::objects(self.session, &collection, &all, is_equal).await?.pop())
    }

    async fn create(&self) -> Result<Outcome> {
        let Document { kind, name, body, .. } = self.document;
        if !kind.descriptor().allows.create {
            return Err(Failure::new(NOT_FOUND, "it does not exist and cannot be created"));
        }

        let mut draft = without_nulls(body);
        if !name.is_empty() {
            field!(DraftMeta, name).set(&mut draft["meta"], name);
        }
        special::before_create(self, &mut draft["spec"]).await?;

        let request = ApiRequest::post(self.collection() + self.query(), &draft);
        match self.session.client.call(request).await {
            Ok(ApiResponse { value, task, .. }) => {
                Ok(Outcome { action: Action::Created, before: Value::Null, after: value, task })
            }
            Err(failure) if failure.field.as_deref() == Some("dry_run") => {
                Ok(Outcome::unchecked(Action::Created))
            }
            Err(failure) => Err(failure),
        }
    }

    async fn update(&self, stored: ApiResponse) -> Result<Outcome> {
        let before = editable(&stored.value);
        let mut given = self.document.body.clone();
        special::before_update(self, &mut given["spec"], &before["spec"]).await?;

        let mut wanted = merge::overlay(&before, &given);
        let stored_uid = field!(Meta, uid).get(object_meta(&stored.value));
        if self.document.uid.as_ref() == Some(stored_uid) {
            // The document was printed from this object, so a missing field was deleted from it.
            wanted = editable(&self.document.body);
        }

        let patch = difference(&before, &wanted);
        if patch == json!({}) {
            return Ok(Outcome::unchanged(stored.value));
        }
        check_updatable(self.document.kind)?;

        let mut request = ApiRequest::patch(self.path() + self.query(), &patch);
        if let Some(etag) = stored.etag {
            request = request.header(IF_MATCH, etag);
        }
        let ApiResponse { value: after, task, .. } = self.session.client.call(request).await?;

        // The patch may only spell a value differently, such as `4GiB` for a number of bytes.
        let is_changed = editable(&after) != before || merge::replaces_secret(&before, &patch);
        let action = if is_changed { Action::Changed } else { Action::Unchanged };
        Ok(Outcome { action, before: stored.value, after, task })
    }
}

/// Reads an object; `None` if it does not exist.
pub async fn read(session: &Session, path: &str) -> Result<Option<ApiResponse>> {
    match session.client.call(ApiRequest::get(path)).await {
        Err(failure) if failure.exit == NOT_FOUND => Ok(None),
        response => response.map(Some),
    }
}

fn check_updatable(kind: KindId) -> Result<()> {
    if kind.descriptor().allows.update {
        return Ok(());
    }
    Err(Failure::usage("it differs from the file and cannot be changed")
        .hint("delete it, then apply the file again"))
}

/// `null` means that a field is not set.
fn without_nulls(value: &Value) -> Value {
    let Value::Object(fields) = value else { return value.clone() };
    let kept = fields.iter().filter(|(_, value)| !value.is_null());
    Value::Object(kept.map(|(name, value)| (name.clone(), without_nulls(value))).collect())
}
