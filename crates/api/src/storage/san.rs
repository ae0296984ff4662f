//! The discovery of an iSCSI array's targets and LUNs.

use novacron_base::task::spawn;
use novacron_control::storage::pool::check_san_discovery;
use novacron_model::storage::pool::{SanDiscovery, SanDiscoveryRequest};
use novacron_model::{Error, Secret};

use crate::authz::requirements::Access::System;
use crate::operation::Operation;
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        Operation::post("/v1/san/discover", System("pool:create"))
            .doc("pools", "discover_luns", "Lists the targets and LUNs of an iSCSI array.")
            .describe("The node that serves the request logs in to them, and out again.")
            .audited("pool.discover")
            .problems(&[422, 501])
            .returns(200, "The LUNs that the array offers to that node.", discover)
            .graphql_mutation("discoverLuns"),
    ]
}

async fn discover(call: RequestContext, body: SanDiscoveryRequest) -> ApiResult<SanDiscovery> {
    let portals = check_san_discovery(&body)?;
    let chap = match (body.chap_user, body.chap_password) {
        (Some(user), Some(Secret::Plain(password))) => Some([user, password]),
        _ => None,
    };

    let config = &call.api.config;
    let discover_luns = match config.discover_luns {
        Some(discover_luns) if !config.simulated => discover_luns,
        _ => return Err(Error::unsupported("this node has no iSCSI initiator").into()),
    };

    // A client that gives up must not leave a session or a record of a target on the host.
    let discovery = spawn(discover_luns(portals, chap)).await;
    Ok(discovery.map_err(|error| Error::internal(error.to_string()))?)
}
