//! The route table: one row per resource kind, built from its descriptor. REST paths, the OpenAPI
//! document and the GraphQL schema are all generated from it.

use std::fmt;

use novacron_control::DeleteOptions;
use novacron_control::kind::{Controlled, Visitor, visit};
use novacron_model::kind::KindId;
pub use novacron_model::kind::{Allows, Body, Schemas, Verb, VerbResponse, collect};
use novacron_model::request::DeletePreview;
use novacron_model::{NameRule, Scope};
use novacron_store::Snapshot;
use serde_json::Value;
use utoipa::ToSchema;

use crate::auth::Caller;
use crate::authz::visibility;
use crate::cluster::join_tokens;
use crate::identity::tokens;
use crate::monitoring::alerting;
use crate::resource::idempotency::Claim;
use crate::resource::{Deleted, IfMatch, Operations, RenderedObject, Target, Typed, Written};
use crate::state::Api;
use crate::{backup, problem};

/// One resource.
#[derive(Clone, Copy)]
pub struct Row {
    pub id: KindId,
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
        mut body: Value,
        claim: Option<Claim>,
    ) -> problem::ApiResult<Written> {
        self.id.use_released_names(&mut body)?;
        visibility::authorize_create(api, caller, self, &body)?;
        alerting::prepare_draft(api, caller, self, project, &mut body)?;
        crate::autoscaling::check_queries(api, self.id, &body)?;

        match self.id {
            KindId::Token => tokens::create(api, caller, body, claim).await,
            KindId::JoinToken => join_tokens::create_token(api, caller, body, claim).await,
            KindId::Site => crate::site::create(api, caller, project, body, claim).await,
            KindId::BackupKey => backup::keys::create(api, caller, project, body, claim).await,
            KindId::BackupPolicy => {
                backup::keys::ensure_default_for_policy(api, caller, project, &body).await?;
                self.ops.create(api, caller, project, body, claim).await
            }
            KindId::Backup => {
                backup::keys::ensure_default(api, caller, project, &body).await?;
                self.ops.create(api, caller, project, body, claim).await
            }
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
        let patch = &mut patch.clone();
        self.id.use_released_names(patch)?;
        crate::autoscaling::check_queries(api, self.id, patch)?;
        alerting::check_queries(api, self, patch)?;
        self.ops.patch(api, caller, target, patch, if_match).await
    }

    /// Whether a creation can be a dry run. Tokens and sites are not created by admission alone.
    pub fn can_preview_create(&self) -> bool {
        !matches!(self.id, KindId::Token | KindId::JoinToken | KindId::Site)
    }

    pub async fn preview_create(
        &self,
        api: &Api,
        caller: &Caller,
        project: Option<&str>,
        body: Value,
    ) -> problem::ApiResult<RenderedObject> {
        self.preview_create_on(api, api.store.snapshot(), caller, project, body).await
    }

    /// Previews a creation on `state`, which may be the result of another dry run.
    pub async fn preview_create_on(
        &self,
        api: &Api,
        state: Snapshot,
        caller: &Caller,
        project: Option<&str>,
        mut body: Value,
    ) -> problem::ApiResult<RenderedObject> {
        self.id.use_released_names(&mut body)?;
        visibility::authorize_create(api, caller, self, &body)?;
        alerting::prepare_draft(api, caller, self, project, &mut body)?;
        crate::autoscaling::check_queries(api, self.id, &body)?;

        if self.id == KindId::BackupKey {
            return backup::keys::preview_create(api, &state, caller, project, &body);
        }
        let state = backup::keys::state_for_dry_run(api, state, caller, self.id, project, &body)?;
        self.ops.preview_create(api, &state, caller, project, body).await
    }

    pub fn preview_patch(
        &self,
        api: &Api,
        caller: &Caller,
        target: Target<'_>,
        patch: &Value,
        if_match: &IfMatch,
    ) -> problem::ApiResult<RenderedObject> {
        visibility::authorize_object(api, caller, self, "update", target)?;
        let patch = &mut patch.clone();
        self.id.use_released_names(patch)?;
        crate::autoscaling::check_queries(api, self.id, patch)?;
        alerting::check_queries(api, self, patch)?;
        self.ops.preview_patch(api, caller, target, patch, if_match)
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
        options: DeleteOptions,
    ) -> problem::ApiResult<DeletePreview> {
        visibility::authorize_object(api, caller, self, "delete", target)?;
        self.ops.preview_delete(api, caller, target, options)
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.plural)
    }
}

/// Every resource, in the order of the documentation.
pub fn rows() -> [Row; KindId::ALL.len()] {
    std::array::from_fn(|index| visit::<Row>(KindId::ALL[index]))
}

/// The row of a kind.
///
/// # Panics
/// When there is no such kind: callers pass `Kind::KIND`.
pub fn row_of(kind: &str) -> Row {
    match KindId::from_name(kind) {
        Some(kind) => visit::<Row>(kind),
        None => unreachable!("no kind is called {kind}"),
    }
}

impl Visitor for Row {
    type Output = Self;

    fn visit<K: Controlled>() -> Self {
        Self {
            id: K::DESCRIPTOR.id,
            kind: K::KIND,
            plural: K::PLURAL,
            scope: K::SCOPE,
            names: K::NAMES,
            allows: K::DESCRIPTOR.allows,
            verbs: K::DESCRIPTOR.verbs,
            spec: || K::Spec::name().into_owned(),
            status: || K::Status::name().into_owned(),
            schemas: |all| {
                collect::<K::Spec>(all);
                collect::<K::Status>(all);
            },
            ops: Typed::<K>::OPERATIONS,
        }
    }
}
