//! The cluster's members, version, settings, data key and CA.

use axum::http::Method;
use novacron_control::Request;
use novacron_control::cluster::member::version;
use novacron_control::cluster::settings;
use novacron_model::cluster::ClusterVersion;
use novacron_model::cluster::ca::CaStatus;
use novacron_model::cluster::keyring::KeyStatus;
use novacron_model::cluster::settings::{ClusterSettings, ClusterSettingsPatch};
use novacron_model::{ClusterView, Scope};

use super::{ca_rotation, keys};
use crate::audit::AuditedAction;
use crate::authz::requirements::Access::System;
use crate::operation::Operation;
use crate::problem::ApiResult;
use crate::resource::commit;
use crate::rest::context::RequestContext;

pub(crate) fn operations() -> Vec<Operation> {
    let key = "Shows the id of the active data key and when it was activated.";
    let rotation = "Re-encrypts all secrets with a new key and ends all sessions.";

    vec![
        Operation::get("/v1/cluster", System("cluster:read"))
            .doc("members", "get_cluster", "Shows the cluster's members, leader and quorum.")
            .describe(
                "The responding node's current view. `summary` describes the failure tolerance and \
                 the recommended action.",
            )
            .problems(&[406])
            .returns(200, "The cluster.", view)
            .graphql_query("cluster"),
        Operation::post("/v1/cluster/activate", System("cluster:activate"))
            .doc("members", "activate_cluster", "Activates the newest cluster version.")
            .describe(
                "Fails until every member supports it. Older binaries can no longer take part.",
            )
            .problems(&[409])
            .returns(200, "The version is active.", activate)
            .graphql_mutation("activateCluster"),
        Operation::get("/v1/cluster/settings", System("cluster:read"))
            .doc("members", "get_cluster_settings", "Shows the settings of the whole cluster.")
            .problems(&[406])
            .returns(200, "The settings.", show_settings)
            .graphql_query("clusterSettings"),
        Operation::new(Method::PATCH, "/v1/cluster/settings", System("cluster:update"))
            .doc("members", "patch_cluster_settings", "Changes settings of the whole cluster.")
            .problems(&[409, 422])
            .returns(200, "The new settings.", patch_settings)
            .graphql_mutation("patchClusterSettings"),
        Operation::get("/v1/cluster/key", System("cluster:read"))
            .doc("system", "get_data_key", key)
            .problems(&[406])
            .returns(200, "The key's status, without key material.", data_key)
            .graphql_query("dataKey"),
        Operation::post("/v1/cluster/key/rotate", System("system:rotate-key"))
            .doc("system", "rotate_data_key", rotation)
            .describe("Every member with a replica must be reachable. API tokens stay valid.")
            .problems(&[409])
            .returns(200, "The new key is in use.", rotate_data_key)
            .graphql_mutation("rotateDataKey"),
        Operation::get("/v1/cluster/ca", System("cluster:read"))
            .doc("system", "get_cluster_ca", "Shows the cluster CA and its last rotation.")
            .problems(&[406, 501])
            .returns(200, "The CA's status.", show_ca)
            .graphql_query("clusterCa"),
        Operation::post("/v1/cluster/ca/rotate", System("system:rotate-key"))
            .doc("system", "rotate_cluster_ca", "Replaces the cluster CA, and then the data key.")
            .describe("Every member must be reachable. Sessions and join tokens end.")
            .problems(&[409, 501])
            .returns(200, "Members trust only the new CA.", rotate_ca)
            .graphql_mutation("rotateClusterCa"),
    ]
}

async fn view(call: RequestContext) -> ApiResult<ClusterView> {
    Ok(call.api.config.cluster.view().await)
}

/// Activates the newest version that all members support.
async fn activate(call: RequestContext) -> ApiResult<ClusterVersion> {
    let admit = |request: &mut Request<'_>| Ok(version::activate(request)?);
    let audited =
        AuditedAction { kind: "cluster", scope: Scope::Cluster, verb: "activate", name: "" };
    Ok(commit::admitted(&call.api, &call.caller, audited, None, admit).await?.0)
}

async fn show_settings(call: RequestContext) -> ApiResult<ClusterSettings> {
    Ok(settings::try_read(&call.api.store.snapshot())?)
}

async fn patch_settings(
    call: RequestContext,
    patch: ClusterSettingsPatch,
) -> ApiResult<ClusterSettings> {
    let admit = |request: &mut Request<'_>| Ok(settings::update(request, patch.clone())?);
    let audited =
        AuditedAction { kind: "cluster", scope: Scope::Cluster, verb: "update", name: "" };
    Ok(commit::admitted(&call.api, &call.caller, audited, None, admit).await?.0)
}

async fn show_ca(call: RequestContext) -> ApiResult<CaStatus> {
    ca_rotation::status(&call.api)
}

async fn rotate_ca(call: RequestContext) -> ApiResult<CaStatus> {
    ca_rotation::rotate(call.api, call.caller).await
}

async fn data_key(call: RequestContext) -> ApiResult<KeyStatus> {
    keys::status(&call.api)
}

async fn rotate_data_key(call: RequestContext) -> ApiResult<KeyStatus> {
    keys::rotate(&call.api, &call.caller).await
}
