//! The operations of one kind.

use std::any::Any;
use std::marker::PhantomData;

use async_trait::async_trait;
use novacron_control::{DeleteOptions, Request, Resource, reference};
use novacron_model::meta::check_name;
use novacron_model::request::{DeletePreview, Draft};
use novacron_model::storage::catalogue::{CatalogueEntry, is_entry};
use novacron_model::{Code, Error, NameRule, Object, Provider, Task, key};
use novacron_store::{Record, Snapshot, object};
use serde_json::Value;
use uuid::Uuid;

use super::idempotency::{self, Claim};
use super::{
    Deleted, IfMatch, Operations, RenderedObject, Target, Written, body, commit, dry_run, mask,
    patch, secrets,
};
use crate::audit::AuditedAction;
use crate::auth::Caller;
use crate::entropy;
use crate::identity::providers;
use crate::problem::{ApiError, ApiResult};
use crate::state::Api;

/// Implements `Operations` for kind `K`.
pub struct Typed<K>(PhantomData<fn() -> K>);

impl<K: Resource> Typed<K> {
    pub const OPERATIONS: &'static dyn Operations = &Self(PhantomData);
}

#[async_trait]
impl<K: Resource> Operations for Typed<K> {
    fn prefix(&self, project: Option<Uuid>) -> String {
        key::prefix::<K>(project)
    }

    fn check_name(&self, name: &str) -> ApiResult<()> {
        check_name::<K>(name).map_err(|error| ApiError::malformed(error.at("name")))
    }

    fn show(
        &self,
        api: &Api,
        state: &Snapshot,
        records: &[&Record],
    ) -> ApiResult<Option<RenderedObject>> {
        object::assemble::<K>(records)?.map(|object| render(api, state, object)).transpose()
    }

    async fn create(
        &self,
        api: &Api,
        caller: &Caller,
        project: Option<&str>,
        mut body: Value,
        idempotency: Option<Claim>,
    ) -> ApiResult<Written> {
        let name = draft_name::<K>(&mut body)?;
        let entries = catalogue_if_named(api, &body).await;
        create_from::<K>(api, caller, project, idempotency, name, |request| {
            admit_draft::<K>(request, &body, entries.as_deref())
        })
        .await
    }

    async fn preview_create(
        &self,
        api: &Api,
        state: &Snapshot,
        caller: &Caller,
        project: Option<&str>,
        mut body: Value,
    ) -> ApiResult<RenderedObject> {
        let name = draft_name::<K>(&mut body)?;
        let entries = catalogue_if_named(api, &body).await;
        let target = Target { project, name: &name };
        dry_run::preview::<K>(api, state, caller, "create", target, &mut |request| {
            admit_draft::<K>(request, &body, entries.as_deref())
        })
    }

    fn preview_patch(
        &self,
        api: &Api,
        caller: &Caller,
        target: Target<'_>,
        wanted: &Value,
        if_match: &IfMatch,
    ) -> ApiResult<RenderedObject> {
        self.check_name(target.name)?;
        dry_run::preview::<K>(
            api,
            &api.store.snapshot(),
            caller,
            "update",
            target,
            &mut |request| {
                let old = expect::<K>(request, target.name)?;
                if_match.check(&old)?;
                // This dry run is not audited, so it must not show whether a secret is the stored one.
                Ok(K::update(request, &old, patch::apply(&old, wanted)?)?)
            },
        )
    }

    async fn patch(
        &self,
        api: &Api,
        caller: &Caller,
        target: Target<'_>,
        wanted: &Value,
        if_match: &IfMatch,
    ) -> ApiResult<Written> {
        self.check_name(target.name)?;

        let audited = AuditedAction::on::<K>("update", target.name);
        let task = commit::commit(api, caller, audited, target.project, &mut |request| {
            let old = expect::<K>(request, target.name)?;
            if_match.check(&old)?;
            let new = patch::apply(&old, wanted)?;
            Ok(secrets::admit_update(api, request, &old, new)?)
        })
        .await?;

        let state = api.store.snapshot();
        let scope = super::scope_uid(&state, target.project)?;
        let rendered = render(api, &state, object::expect::<K>(&state, scope, target.name)?)?;
        Ok(Written { rendered, task })
    }

    async fn delete(
        &self,
        api: &Api,
        caller: &Caller,
        target: Target<'_>,
        options: DeleteOptions,
        if_match: &IfMatch,
    ) -> ApiResult<Deleted> {
        self.check_name(target.name)?;

        let audited = AuditedAction::on::<K>("delete", target.name);
        let task = commit::commit(api, caller, audited, target.project, &mut |request| {
            let old = expect::<K>(request, target.name)?;
            if_match.check(&old)?;
            Ok(K::delete(request, &old, options)?)
        })
        .await?;
        Ok(task.map_or(Deleted::Gone, Deleted::Task))
    }

    fn preview_delete(
        &self,
        api: &Api,
        caller: &Caller,
        target: Target<'_>,
        options: DeleteOptions,
    ) -> ApiResult<DeletePreview> {
        self.check_name(target.name)?;
        let state = api.store.snapshot();
        let scope = super::scope_uid(&state, target.project)?;
        let object = object::expect::<K>(&state, scope, target.name)?;

        let audited = AuditedAction::on::<K>("delete", target.name);
        let admission = commit::run_admission(
            api,
            &api.store.snapshot(),
            caller,
            audited,
            target.project,
            &mut |request| {
                let old = expect::<K>(request, target.name)?;
                Ok(K::delete(request, &old, options)?)
            },
        );
        let refusal = admission.err().map(|refused| refused.error);

        let mut preview = K::preview_delete(&state, &object);
        preview.warnings.extend(reference::describe_effects(&state, &object));
        Ok(DeletePreview { refusal, ..preview })
    }
}

/// Validates the form of a draft and returns its name, which it sets if the server chooses it.
fn draft_name<K: Resource>(body: &mut Value) -> ApiResult<String> {
    mask::refuse_sealed(body)?;
    if K::NAMES == NameRule::Uid && body["meta"].is_object() && body["meta"]["name"].is_null() {
        body["meta"]["name"] = entropy::fresh_uid().to_string().into();
    }
    Ok(body::strict::<Draft<K>>(body)?.meta.name)
}

fn admit_draft<K: Resource>(
    request: &mut Request<'_>,
    body: &Value,
    entries: Option<&[CatalogueEntry]>,
) -> ApiResult<novacron_control::Admitted> {
    request.published.entries = entries.map(<[_]>::to_vec);
    let mut filled = body.clone();
    K::fill_draft(request, &mut filled)?;
    Ok(K::create(request, body::strict(&filled)?)?)
}

/// The catalogue, if the body names one of its entries. If it cannot be read, the importing node
/// reports the error.
async fn catalogue_if_named(api: &Api, body: &Value) -> Option<Vec<CatalogueEntry>> {
    let spec = &body["spec"];
    let disks = spec["disks"].as_array().into_iter().flatten().map(|disk| &disk["image"]);
    let mut names = disks.chain([&spec["image"]]).filter_map(Value::as_str);
    if !names.any(is_entry) {
        return None;
    }
    api.agents.catalogue().await.ok().map(|catalogue| catalogue.items)
}

/// Creates an object by an admission, once per idempotency key.
pub async fn create_from<K: Resource>(
    api: &Api,
    caller: &Caller,
    project: Option<&str>,
    idempotency: Option<Claim>,
    name: String,
    mut admit: impl FnMut(&mut Request<'_>) -> ApiResult<novacron_control::Admitted> + Send,
) -> ApiResult<Written> {
    let audited = AuditedAction::on::<K>("create", &name);
    let key_in = |scope| key::object::<K>(scope, &name);
    let (object_key, task) =
        commit_once(api, caller, audited, project, idempotency, &key_in, &mut admit).await?;

    let state = api.store.snapshot();
    let object = object::by_key::<K>(&state, &object_key)?
        .ok_or_else(|| Error::conflict("the object was created and has since been deleted"))?;
    Ok(Written { rendered: render(api, &state, object)?, task })
}

/// Commits a creation unless its idempotency key has one, and returns the object's key and task.
/// `key_in` gives the new object's key in a project.
async fn commit_once(
    api: &Api,
    caller: &Caller,
    audited: AuditedAction<'_>,
    project: Option<&str>,
    idempotency: Option<Claim>,
    key_in: &(dyn Fn(Option<Uuid>) -> String + Sync),
    admit: &mut commit::Admit<'_>,
) -> ApiResult<(String, Option<Uuid>)> {
    let (earlier, task) = commit::admitted(api, caller, audited, project, |request| {
        if let Some(claim) = &idempotency
            && let Some(earlier) = idempotency::earlier(request.state, claim, request.now)?
        {
            return Ok((commit::nothing(), Some(earlier)));
        }

        // The key is recorded in the same transaction, so a retry cannot create a second object.
        let mut admitted = admit(request)?;
        if let Some(claim) = &idempotency {
            let object_key = key_in(request.project.map(|project| project.meta.uid));
            let record = idempotency::record(claim, &object_key, &admitted, request.now);
            idempotency::remember(request.state, claim, &record, &mut admitted.txn)?;
        }
        Ok((admitted, None))
    })
    .await?;

    Ok(match earlier {
        Some(earlier) => (earlier.object_key, earlier.task),
        None => (key_in(super::scope_uid(&api.store.snapshot(), project)?), task),
    })
}

fn expect<K: Resource>(request: &Request<'_>, name: &str) -> ApiResult<Object<K>> {
    let scope = request.project.map(|project| project.meta.uid);
    Ok(object::expect::<K>(request.state, scope, name)?)
}

/// Serializes an object for a response, with its derived fields and with its secrets masked.
pub(super) fn render<K: Resource>(
    api: &Api,
    state: &Snapshot,
    mut object: Object<K>,
) -> ApiResult<RenderedObject> {
    K::complete(state, &mut object);
    if let Some(vm) = (&mut object as &mut dyn Any).downcast_mut::<Object<novacron_model::Vm>>()
        && api.agents.frozen_guests().contains(&vm.meta.uid)
    {
        novacron_control::compute::vm::observed::mark_frozen(vm);
    }
    if let Some(task) = (&mut object as &mut dyn Any).downcast_mut::<Object<Task>>()
        && task.status.outcome.is_none()
    {
        task.status.live = crate::task::progress(api, &task.spec);
    }
    if let Some(provider) = (&mut object as &mut dyn Any).downcast_mut::<Object<Provider>>()
        && provider.spec.ldap.is_none()
    {
        provider.status.redirect_uri = providers::redirect_uri(api, provider.name());
    }

    let json = super::to_json(&object)?;
    let mut rendered = RenderedObject { meta: object.meta, json };
    if mask::may_hold_sealed(rendered.json.get()) {
        let mut value = rendered.value()?;
        mask::mask(&mut value["spec"]);
        rendered.json = super::to_json(&value)?;
    }
    Ok(rendered)
}

impl IfMatch {
    /// Refuses unless the object's spec was last written at an accepted revision.
    pub fn check<K: Resource>(&self, object: &Object<K>) -> ApiResult<()> {
        let revision = object.meta.revision;
        match self {
            Self::Any => Ok(()),
            Self::Revision(wanted) if wanted.contains(&revision) => Ok(()),
            Self::Revision(_) => {
                let kind = key::display_kind(K::KIND);
                let text = format!(
                    "{kind} \"{}\" has changed: its ETag is \"{revision}\" now",
                    object.name()
                );
                let error = Error::new(Code::PreconditionFailed, text);
                Err(error.hint("read it again, then repeat the change").into())
            }
        }
    }
}
