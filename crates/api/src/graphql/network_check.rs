//! The connectivity check.

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, TypeRef};
use novacron_model::network::check::NetworkCheckRequest;
use novacron_model::network::security_group::IpProtocol;
use novacron_model::{Error, Kind, Scope, Vm};

use super::inputs::{argument, number, project_argument, project_of, required_argument, text};
use super::{api, caller, failed};
use crate::rest::network_check;
use crate::route_table;

pub(super) fn field() -> Field {
    let field = Field::new("networkCheck", TypeRef::named_nn("NetworkCheck"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            let project = project_of(&ctx, &route_table::row_of(Vm::KIND))?;
            let protocol = text(&ctx, "protocol")?.map(|text| text.parse::<IpProtocol>());
            let byte = |name: &str| -> async_graphql::Result<Option<u8>> {
                let invalid = || Error::invalid(name, format!("{name} must be at most 255"));
                let value = number(&ctx, name)?.map(u8::try_from).transpose();
                value.map_err(|_| failed(invalid().into()))
            };
            let request = NetworkCheckRequest {
                from: text(&ctx, "from")?.unwrap_or_default(),
                to: text(&ctx, "to")?.unwrap_or_default(),
                protocol: protocol.transpose().map_err(|error| failed(error.into()))?,
                // The check rejects port zero.
                port: number(&ctx, "port")?.map(|port| u16::try_from(port).unwrap_or(0)),
                protocol_number: byte("protocolNumber")?,
                icmp_type: byte("icmpType")?,
            };
            let result = network_check::check(api(&ctx)?, project.as_deref(), &request);
            Ok(Some(FieldValue::owned_any(serde_json::to_value(result.map_err(failed)?)?)))
        })
    })
    .argument(required_argument("from", TypeRef::STRING))
    .argument(required_argument("to", TypeRef::STRING))
    .argument(argument("protocol", TypeRef::STRING))
    .argument(argument("port", TypeRef::INT))
    .argument(argument("protocolNumber", TypeRef::INT))
    .argument(argument("icmpType", TypeRef::INT));
    project_argument(Scope::Project).into_iter().fold(field, Field::argument)
}
