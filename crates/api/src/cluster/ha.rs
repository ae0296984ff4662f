//! The state of high availability, and its suspension.

use novacron_control::Request;
use novacron_control::cluster::ha_suspension;
use novacron_model::Scope;
use novacron_model::cluster::ha::{HaStatus, SuspendHaRequest};

use crate::audit::AuditedAction;
use crate::authz::requirements::Access::System;
use crate::operation::Operation;
use crate::problem::ApiResult;
use crate::resource::commit;
use crate::rest::context::RequestContext;

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/v1/cluster/ha", System("cluster:read"))
            .doc("members", "get_cluster_ha", "Shows the HA timeout and any suspension of HA.")
            .problems(&[406])
            .returns(200, "The state of HA.", show)
            .graphql_query("clusterHa"),
        Operation::post("/v1/cluster/ha/suspend", System("cluster:update"))
            .doc("members", "suspend_cluster_ha", "Suspends HA for planned work on the network.")
            .describe(
                "No VM fails over, and HA guests keep running without contact with the cluster. \
                 Begin the work once `unprotected_nodes` is empty.",
            )
            .problems(&[409, 422])
            .returns(200, "The suspension is stored.", suspend)
            .graphql_mutation("suspendClusterHa"),
        Operation::post("/v1/cluster/ha/resume", System("cluster:update"))
            .doc("members", "resume_cluster_ha", "Ends all suspensions of HA.")
            .problems(&[409])
            .returns(200, "Nodes give up their extended leases.", resume)
            .graphql_mutation("resumeClusterHa"),
    ]
}

async fn show(call: RequestContext) -> ApiResult<HaStatus> {
    Ok(ha_suspension::status(&call.api.store.snapshot())?)
}

async fn suspend(call: RequestContext, body: SuspendHaRequest) -> ApiResult<HaStatus> {
    let admit = |request: &mut Request<'_>| Ok((ha_suspension::suspend(request, body)?, ()));
    commit::admitted(&call.api, &call.caller, audited("suspend-ha"), None, admit).await?;
    show(call).await
}

async fn resume(call: RequestContext) -> ApiResult<HaStatus> {
    let admit = |request: &mut Request<'_>| Ok((ha_suspension::resume(request)?, ()));
    commit::admitted(&call.api, &call.caller, audited("resume-ha"), None, admit).await?;
    show(call).await
}

fn audited(verb: &'static str) -> AuditedAction<'static> {
    AuditedAction { kind: "cluster", scope: Scope::Cluster, verb, name: "" }
}
