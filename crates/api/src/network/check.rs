//! The connectivity check.

use axum::Json;
use novacron_model::Error;
use novacron_model::network::check::{NetworkCheck, NetworkCheckRequest};
use novacron_model::network::security_group::IpProtocol;

use crate::authz::requirements::Access::InProject;
use crate::operation::{JSON, Operation, Param};
use crate::problem::ApiResult;
use crate::resource::scope_uid;
use crate::rest::context::RequestContext;

pub(crate) fn operations() -> Vec<Operation> {
    let side = |name| Param::text(name, "A VM's name or an IP address.").required();
    let protocol = "Defaults to tcp with a port, ip with a number, or else icmp.";
    let icmp_type = "The type of ICMP or ICMPv6. Defaults to an echo request.";
    let summary = "Shows whether a new connection passes, and which rule decides.";

    vec![
        Operation::get("/v1/projects/{project}/network-check", InProject("security-group:read"))
            .doc("networks", "get_network_check", summary)
            .describe("Evaluates the stored configuration; no packet is sent.")
            .params([side("from"), side("to")])
            .param(Param::choice("protocol", &["tcp", "udp", "icmp", "ip"], protocol))
            .param(Param::integer("port", 1..=65_535, "The destination port."))
            .param(Param::integer("protocol_number", 0..=255, "The IP protocol, for protocol ip."))
            .param(Param::integer("icmp_type", 0..=255, icmp_type))
            .problems(&[404, 406, 422])
            .returns(200, "The verdict.", check)
            .served_by(check_query)
            .graphql_query("networkCheck"),
    ]
}

/// An unknown protocol is malformed (400) in a query string, and invalid (422) in GraphQL.
async fn check_query(call: RequestContext) -> ApiResult<Json<NetworkCheck>> {
    call.accepts(JSON)?;
    call.params.variant::<IpProtocol>("protocol")?;
    check(call).await.map(Json)
}

async fn check(call: RequestContext) -> ApiResult<NetworkCheck> {
    let params = &call.params;
    let text = |name: &str| params.text(name).unwrap_or_default().to_owned();
    let protocol = params.text("protocol").map(str::parse).transpose();
    let request = NetworkCheckRequest {
        from: text("from"),
        to: text("to"),
        protocol: protocol?,
        port: params.number("port"),
        protocol_number: params.number("protocol_number"),
        icmp_type: params.number("icmp_type"),
    };

    let state = call.api.store.snapshot();
    let project = scope_uid(&state, call.project())?;
    let project = project.ok_or_else(|| Error::invalid("project", "a check needs a project"))?;
    Ok(novacron_control::network::check::check(&state, project, &request)?)
}
