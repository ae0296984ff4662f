//! Dry runs of creations and updates: admission runs as usual, but nothing is committed.

use std::any::Any;

use novacron_control::compute::scheduler;
use novacron_control::{Admitted, Resource, commit_error};
use novacron_model::{Object, Vm, key};
use novacron_store::Snapshot;

use super::{RenderedObject, Target, commit, typed};
use crate::audit::AuditedAction;
use crate::auth::Caller;
use crate::problem::ApiResult;
use crate::state::Api;

/// Returns the object as `admit` would store it, without its status. A new VM has the placement
/// that the scheduler would give it now.
pub fn preview<K: Resource>(
    api: &Api,
    state: &Snapshot,
    caller: &Caller,
    verb: &str,
    target: Target<'_>,
    admit: &mut commit::Admit<'_>,
) -> ApiResult<RenderedObject> {
    let audited = AuditedAction::on::<K>(verb, target.name);
    let mut rendered = None;
    commit::run_admission(api, state, caller, audited, target.project, &mut |request| {
        let admitted = admit(request)?;

        let scope = request.project.map(|project| project.meta.uid);
        let object_key = key::object::<K>(scope, target.name);
        let mut object = match written_object::<K>(&admitted, &object_key)? {
            Some(object) => object,
            None => novacron_store::object::expect(request.state, scope, target.name)?,
        };

        if let Some(vm) = (&mut object as &mut dyn Any).downcast_mut::<Object<Vm>>()
            && request.state.get(&object_key).is_none()
            && !vm.spec.driver.is_remote()
        {
            let after = request.state.after(&admitted.txn).map_err(|error| commit_error(&error))?;
            vm.status.placement = Some(scheduler::predict_placement(&after, vm)?);
        }

        rendered = Some(typed::render(api, request.state, object)?);
        Ok(admitted)
    })?;

    Ok(rendered.ok_or_else(commit::missing_result_error)?)
}

/// The object as an admission writes it; `None` if it stays unchanged.
pub fn written_object<K: Resource>(
    admitted: &Admitted,
    object_key: &str,
) -> ApiResult<Option<Object<K>>> {
    let written = admitted.txn.puts.iter().rev().find(|put| put.key.as_str() == object_key);
    let object = written.map(|put| serde_json::from_str::<Object<K>>(put.value.get())).transpose();
    Ok(object.map_err(|error| novacron_model::Error::internal(error.to_string()))?)
}
