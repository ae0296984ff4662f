//! The simulation of scaling policies.

use serde_json::{Map, Value};

use super::operation::Operation;

pub(super) fn add(paths: &mut Map<String, Value>) {
    Operation::new("scaling-groups", "simulate_scaling", "Replays a scaling policy on past load.")
        .describe("Compares it with Kubernetes' HPA rule at equal VM-hours. Nothing is changed.")
        .json_body(true, "ScalingSimulationRequest")
        .json_response(200, "The result of the replay.", "ScalingSimulation")
        .problems(&[404, 406, 422])
        .at(paths, "post", "/v1/projects/{project}/scaling-simulations");
}
