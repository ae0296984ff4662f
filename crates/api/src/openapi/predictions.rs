//! Anomalies, forecasts, capacity planning and recommendations.

use novacron_model::compute::balance::Rebalancer;
use novacron_model::kind::{Schemas, collect};
use novacron_model::monitoring::anomaly::{AnomalyList, Detection, DetectionRequest};
use novacron_model::monitoring::forecast::{CapacityPlan, Forecast, ForecastRequest};
use novacron_model::monitoring::recommendation::RecommendationList;
use serde_json::{Map, Value, json};

use super::operation::Operation;

pub(super) fn add(paths: &mut Map<String, Value>) {
    let text = json!({ "type": "string" });
    Operation::new("metrics", "get_anomalies", "Lists the anomalies of the last 30 days.")
        .describe("The result holds only the subjects and causes that the caller may read.")
        .query("project", &text, "Only the anomalies of this project.")
        .json_response(200, "The anomalies.", "AnomalyList")
        .problems(&[404, 406])
        .at(paths, "get", "/v1/anomalies");
    Operation::new("metrics", "detect_anomalies", "Scores the samples of a supplied series.")
        .json_body(true, "DetectionRequest")
        .json_response(200, "The scores and the anomalies.", "Detection")
        .problems(&[422])
        .at(paths, "post", "/v1/anomalies/detect");
    Operation::new("metrics", "get_forecast", "Forecasts a stored or supplied series.")
        .describe("Nothing is stored. A stored series must be one that the caller may read.")
        .json_body(true, "ForecastRequest")
        .json_response(200, "The forecast.", "Forecast")
        .problems(&[404, 422, 504])
        .at(paths, "post", "/v1/forecasts");
    Operation::new("metrics", "get_capacity_plan", "Shows when pools, CPU and memory run out.")
        .query("window", &text, "The history whose growth is extrapolated; `14d` by default.")
        .json_response(200, "The outlook of each resource.", "CapacityPlan")
        .problems(&[406, 422, 504])
        .at(paths, "get", "/v1/cluster/capacity-plan");
    Operation::new("vms", "get_recommendations", "Classifies and sizes the VMs of a project.")
        .describe("To apply a recommendation, patch the VM's `cpus` and `memory`.")
        .query("window", &text, "The history to size for; `7d` by default.")
        .json_response(200, "The recommendations.", "RecommendationList")
        .problems(&[404, 406, 422, 504])
        .at(paths, "get", "/v1/projects/{project}/recommendations");
}

pub(super) fn collect_schemas(found: &mut Schemas) {
    collect::<AnomalyList>(found);
    collect::<DetectionRequest>(found);
    collect::<Detection>(found);
    collect::<ForecastRequest>(found);
    collect::<Forecast>(found);
    collect::<CapacityPlan>(found);
    collect::<RecommendationList>(found);
    collect::<Rebalancer>(found);
}
