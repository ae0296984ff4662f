//! The actions that the caller can take on a VM or volume now.

use novacron_access::{AccessScope, Permission};
use novacron_control::conflict::actions::{self, Authorize};
use novacron_control::{Request, Resource};
use novacron_model::available_action::AvailableActions;
use novacron_model::meta::check_name;
use novacron_model::{Code, Error, Object, Result};
use novacron_store::object;

use crate::authz::requirements::Access::InProject;
use crate::operation::Operation;
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::{authz, entropy};

pub(super) fn operations() -> Vec<Operation> {
    let result = "Each action, with the reason if it is not allowed.";
    vec![
        Operation::get("/v1/projects/{project}/vms/{name}/actions", InProject("vm:read"))
            .doc("vms", "get_vm_actions", "Shows which actions the caller can take on a VM now.")
            .problems(&[404, 406, 422])
            .returns(200, result, vm_actions)
            .graphql_query("vmActions"),
        Operation::get("/v1/projects/{project}/volumes/{name}/actions", InProject("volume:read"))
            .doc(
                "volumes",
                "get_volume_actions",
                "Shows which actions the caller can take on a volume now.",
            )
            .problems(&[404, 406, 422])
            .returns(200, result, volume_actions)
            .graphql_query("volumeActions"),
    ]
}

async fn vm_actions(call: RequestContext) -> ApiResult<AvailableActions> {
    list(&call, actions::for_vm)
}

async fn volume_actions(call: RequestContext) -> ApiResult<AvailableActions> {
    list(&call, actions::for_volume)
}

fn list<K: Resource>(
    call: &RequestContext,
    evaluate: impl Fn(&mut Request<'_>, &Object<K>, Authorize<'_>) -> Result<AvailableActions>,
) -> ApiResult<AvailableActions> {
    check_name::<K>(&call.name)?;
    let state = call.api.store.snapshot();
    let target = call.target().find::<K>(&state)?;
    let project_name = call.project().unwrap_or_default();
    let project = object::expect(&state, None, project_name)?;

    // This only queries permissions, so a missing one is not written to the audit log.
    let granted = authz::caller_permissions(&state, &call.caller);
    let authorize = |name: &str| {
        let permission = name.split_once(':').and_then(|(kind, verb)| Permission::find(kind, verb));
        let permission =
            permission.ok_or_else(|| Error::internal(format!("there is no permission {name}")))?;

        let Some(granted) = &granted else { return Ok(()) };
        let granted = granted.in_scope(AccessScope::Project(project_name));
        let mut needed = std::iter::once(permission).chain(permission.prerequisites());
        let Some(missing) = needed.find(|each| !granted.has(*each)) else { return Ok(()) };
        Err(Error::new(Code::Denied, format!("permission denied: this requires {missing}")))
    };

    let fresh_uid = &mut entropy::fresh_uid;
    let mut request =
        Request::for_controller(&call.caller.actor, &state, entropy::now(), &project, fresh_uid);
    Ok(evaluate(&mut request, &target, &authorize)?)
}
