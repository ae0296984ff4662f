//! Dry runs of creations and updates: admission runs as usual, but nothing is committed.

use novacron_control::{Admitted, Request, Resource};
use novacron_model::{Object, key};

use super::{RenderedObject, Target, commit, typed};
use crate::audit::AuditedAction;
use crate::auth::Caller;
use crate::problem::ApiResult;
use crate::state::Api;

/// Returns the object as `admit` would store it, without its status.
pub fn preview<K: Resource>(
    api: &Api,
    caller: &Caller,
    verb: &str,
    target: Target<'_>,
    mut admit: impl FnMut(&mut Request<'_>) -> ApiResult<Admitted> + Send,
) -> ApiResult<RenderedObject> {
    let audited = AuditedAction::on::<K>(verb, target.name);
    let mut rendered = None;
    commit::run_admission(api, caller, audited, target.project, &mut |request| {
        let admitted = admit(request)?;
        let scope = request.project.map(|project| project.meta.uid);
        let object_key = key::object::<K>(scope, target.name);
        let written = admitted.txn.puts.iter().rev().find(|put| put.key.as_str() == object_key);
        let object: Object<K> = match written {
            Some(put) => serde_json::from_str(put.value.get())
                .map_err(|error| novacron_model::Error::internal(error.to_string()))?,
            None => novacron_store::object::expect(request.state, scope, target.name)?,
        };
        rendered = Some(typed::render(api, request.state, object)?);
        Ok(admitted)
    })?;
    Ok(rendered.ok_or_else(commit::missing_result_error)?)
}
