//! The parts of auto-scaling that admission cannot do: checking PromQL, and simulating a policy.

use novacron_base::task::spawn_blocking;
use novacron_control::autoscaling::replay;
use novacron_ml::Sample;
use novacron_ml::demand::DemandPredictor;
use novacron_model::autoscaling::simulation::{ScalingSimulation, ScalingSimulationRequest};
use novacron_model::monitoring::query::ResultType;
use novacron_model::{Code, Error, KindId, Seconds, Time};
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::authz::requirements::Access::InProject;
use crate::operation::Operation;
use crate::problem::ApiResult;
use crate::resource;
use crate::rest::context::RequestContext;
use crate::state::Api;

/// A simulation can use a core for several seconds, so they run one at a time.
static SIMULATIONS: Semaphore = Semaphore::const_new(1);

/// Rejects a draft or patch of a scaling group with an invalid query.
pub fn check_queries(api: &Api, kind: KindId, body: &Value) -> ApiResult<()> {
    if kind != KindId::ScalingGroup {
        return Ok(());
    }

    for list in ["targets", "steps"] {
        let Some(rules) = body["spec"]["policy"][list].as_array() else { continue };
        for (position, rule) in rules.iter().enumerate() {
            let Some(query) = rule["query"].as_str() else { continue };
            let field = format!("spec.policy.{list}[{position}].query");
            match api.config.metrics.validate(query) {
                Ok(ResultType::Matrix | ResultType::String) => {
                    let message = "the query must return a scalar or an instant vector";
                    return Err(Error::invalid(field, message).into());
                }
                Err(error) if error.code == Code::Invalid => return Err(error.at(field).into()),
                _ => {}
            }
        }
    }
    Ok(())
}

pub(crate) fn operations() -> Vec<Operation> {
    let path = "/v1/projects/{project}/scaling-simulations";
    vec![
        Operation::post(path, InProject("scaling-group:read"))
            .doc("scaling-groups", "simulate_scaling", "Replays a scaling policy on past load.")
            .describe(
                "Compares it with Kubernetes' HPA rule at equal VM-hours. Nothing is changed.",
            )
            .problems(&[404, 406, 422])
            .returns(200, "The result of the replay.", simulate)
            .graphql_query("simulateScaling"),
    ]
}

async fn simulate(
    call: RequestContext,
    request: ScalingSimulationRequest,
) -> ApiResult<ScalingSimulation> {
    resource::scope_uid(&call.api.store.snapshot(), call.project())?;
    replay::check_request(&request)?;

    let permit = SIMULATIONS.acquire().await.map_err(|error| Error::internal(error.to_string()))?;
    let simulation = spawn_blocking(move || {
        // The thread holds the permit, because it keeps running if the client disconnects.
        let _permit = permit;

        let millis = |seconds: Seconds| Time(0).plus(seconds).0;
        let step = millis(request.step);
        // A value is seen at its end, and a new member serves from the start of a later one.
        let lead = step + millis(Seconds(request.startup.0.next_multiple_of(request.step.0)));

        let mut predictor = DemandPredictor::new(step, request.policy.season.map(millis));
        let mut predict = |time: Time, load| predictor.observe(Sample::new(time.0, load), lead);
        replay::simulate(&request, &mut predict)
    });

    let failed = |error| Error::internal(format!("the simulation failed: {error}"));
    Ok(simulation.await.map_err(failed)??)
}
