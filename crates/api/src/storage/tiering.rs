//! The heat of volumes and the tiering plan.

use novacron_analytics::tiering::{self, Context};
use novacron_control::storage::tiering::{check, check_step};
use novacron_model::Volume;
use novacron_model::meta::check_name;
use novacron_model::storage::tiering::report::{TieringReport, VolumeHeat};

use crate::authz::requirements::Access::{InProject, System};
use crate::entropy;
use crate::operation::{Operation, Param};
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;

pub(crate) fn operations() -> Vec<Operation> {
    let summary = "Shows the use of each tier and the next moves of each tiering policy.";
    let step = "The length of a step; by default that of the volume's policy, or `1h`.";

    vec![
        Operation::get("/v1/cluster/tiering-plan", System("tiering-policy:read"))
            .doc("tiering-policies", "get_tiering_plan", summary)
            .describe("Nothing is moved or stored.")
            .problems(&[406, 504])
            .returns(200, "The tiers and the plans.", plan)
            .graphql_query("tieringPlan"),
        Operation::get("/v1/projects/{project}/volumes/{name}/heat", InProject("volume:read"))
            .doc("volumes", "get_volume_heat", "Shows a volume's past and predicted I/O.")
            .param(Param::duration("step", step))
            .problems(&[404, 406, 422, 504])
            .returns(200, "The operations in up to 504 steps.", heat)
            .graphql_query("volumeHeat"),
    ]
}

async fn plan(call: RequestContext) -> ApiResult<TieringReport> {
    let context = Context {
        metrics: &*call.api.config.metrics,
        cache: &call.api.io_history,
        state: &call.api.store.snapshot(),
        check,
        now: entropy::now(),
    };
    Ok(tiering::report(context).await?)
}

async fn heat(call: RequestContext) -> ApiResult<VolumeHeat> {
    let step = call.params.duration("step")?;
    if let Some(step) = step {
        check_step(step, "step")?;
    }
    check_name::<Volume>(&call.name)?;

    let state = call.api.store.snapshot();
    let volume = call.target().find::<Volume>(&state)?;
    Ok(tiering::heat(&*call.api.config.metrics, &state, volume, step, entropy::now()).await?)
}
