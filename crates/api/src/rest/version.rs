//! Activation of a newer cluster version.

use axum::Json;
use axum::response::{IntoResponse, Response};
use novacron_control::Request;
use novacron_control::cluster::member::version;
use novacron_model::Scope;
use novacron_model::cluster::ClusterVersion;

use super::context::RequestContext;
use crate::audit::AuditedAction;
use crate::auth::Caller;
use crate::problem::ApiResult;
use crate::resource::commit;
use crate::state::Api;

pub async fn activate(call: RequestContext) -> ApiResult<Response> {
    call.params(&[])?;
    Ok(Json(activated(&call.api, &call.caller).await?).into_response())
}

/// Activates the newest version that all members support and returns the resulting status.
pub async fn activated(api: &Api, caller: &Caller) -> ApiResult<ClusterVersion> {
    let admit = |request: &mut Request<'_>| Ok(version::activate(request)?);
    let audited =
        AuditedAction { kind: "cluster", scope: Scope::Cluster, verb: "activate", name: "" };
    Ok(commit::admitted(api, caller, audited, None, admit).await?.0)
}
