//! The heat of volumes and the tiering plan.

use novacron_model::kind::{Schemas, collect};
use novacron_model::storage::tiering::report::{TieringReport, VolumeHeat};
use serde_json::{Map, Value, json};

use super::operation::Operation;

pub(super) fn add(paths: &mut Map<String, Value>) {
    let summary = "Shows the use of each tier and the next moves of each tiering policy.";
    Operation::new("tiering-policies", "get_tiering_plan", summary)
        .describe("Nothing is moved or stored.")
        .json_response(200, "The tiers and the plans.", "TieringReport")
        .problems(&[406, 504])
        .at(paths, "get", "/v1/cluster/tiering-plan");
    let step = "The length of a step; by default that of the volume's policy, or `1h`.";
    Operation::new("volumes", "get_volume_heat", "Shows a volume's past and predicted I/O.")
        .query("step", &json!({ "type": "string" }), step)
        .json_response(200, "The operations in up to 504 steps.", "VolumeHeat")
        .problems(&[404, 406, 422, 504])
        .at(paths, "get", "/v1/projects/{project}/volumes/{name}/heat");
}

pub(super) fn collect_schemas(found: &mut Schemas) {
    collect::<TieringReport>(found);
    collect::<VolumeHeat>(found);
}
