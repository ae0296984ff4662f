//! GraphQL: a schema generated from the route table and the OpenAPI components, backed by the same
//! functions as REST. Queries and mutations use `POST /graphql`; subscriptions use
//! `graphql-transport-ws` on `GET /graphql`.
//!
//! Field names are the JSON names in camel case. Values without a fixed shape (labels, secrets,
//! image sources) use the scalar `JSON`; 64-bit integers use the scalar `Long`.

mod account;
mod autoscaling;
mod history;
mod import;
mod inputs;
mod keys;
mod limits;
mod metrics;
mod mutation;
mod network_check;
mod placement;
mod predictions;
mod query;
mod subscription;
mod tiering;
mod traces;
mod traffic;
mod types;

use std::sync::Arc;

use async_graphql::dynamic::{FieldValue, Schema, SchemaBuilder, SchemaError};
use async_graphql::http::ALL_WEBSOCKET_PROTOCOLS;
use async_graphql::{ErrorExtensions, Request};
use async_graphql_axum::{GraphQLProtocol, GraphQLWebSocket};
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::{Extension, State, WebSocketUpgrade};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use novacron_model::tenancy::project;
use novacron_model::{Code, Error};

use crate::auth::{Caller, stream_expiry};
use crate::authz::{self, requirements};
use crate::problem::{ApiError, ApiResult};
use crate::resource::RenderedObject;
use crate::rest::context::RequestContext;
use crate::rest::payload::Payload;
use crate::state::Api;
use crate::trace;

pub(crate) use types::camel;

/// The introspection query of common tools is 15 levels deep.
const DEPTH_MAX: usize = 16;
const COMPLEXITY_MAX: usize = 1000;
const DIRECTIVES_MAX: usize = 8;

/// The GraphQL routes; the schema is built once.
pub fn routes(api: &Arc<Api>) -> Router<Arc<Api>> {
    match schema(api.clone()) {
        Ok(schema) => {
            Router::new().route("/graphql", post(execute).get(subscribe)).layer(Extension(schema))
        }
        Err(error) => {
            tracing::error!(%error, "the GraphQL schema is invalid; /graphql is disabled");
            Router::new()
        }
    }
}

/// Builds the schema. It fails only on a programming error, which the tests would catch.
pub fn schema(api: Arc<Api>) -> Result<Schema, SchemaError> {
    let types = types::Types::new();
    let builder = Schema::build("Query", Some("Mutation"), Some("Subscription"));
    let result_types = subscription::change_types().into_iter().chain(mutation::created_types());
    let builder = result_types.fold(builder, SchemaBuilder::register);
    types
        .register(builder)
        .register(query::root(&types))
        .register(mutation::root(&types))
        .register(subscription::root(&types))
        .data(api)
        .limit_depth(DEPTH_MAX)
        .limit_complexity(COMPLEXITY_MAX)
        .limit_directives(DIRECTIVES_MAX)
        .extension(limits::Limits)
        .finish()
}

async fn execute(
    Extension(schema): Extension<Schema>,
    call: RequestContext,
    body: Payload,
) -> ApiResult<Response> {
    call.params(&[])?;
    let body = body.required()?;
    if body.is_array() {
        let error = Error::new(Code::Invalid, "batched queries are not supported");
        return Err(ApiError::malformed(error.hint("send one query per request")));
    }
    let request: Request = serde_json::from_value(body).map_err(|error| {
        ApiError::malformed(Error::new(Code::Invalid, format!("not a GraphQL request: {error}")))
    })?;
    let response = schema.execute(request.data(call.caller)).await;
    Ok(Json(response).into_response())
}

async fn subscribe(
    State(api): State<Arc<Api>>,
    Extension(schema): Extension<Schema>,
    call: RequestContext,
    protocol: Result<GraphQLProtocol, StatusCode>,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> ApiResult<Response> {
    let (Ok(protocol), Ok(upgrade)) = (protocol, upgrade) else {
        let error = Error::new(Code::Invalid, "send queries with POST, subscribe by WebSocket");
        return Err(ApiError::new(StatusCode::UPGRADE_REQUIRED, error));
    };
    let (caller, id) = (call.caller, trace::current().unwrap_or_default());
    let serve = move |socket| async move {
        let mut data = async_graphql::Data::default();
        data.insert(caller.clone());
        let connection = GraphQLWebSocket::new(socket, schema, protocol).with_data(data);
        tokio::select! {
            () = trace::resume(id, api.clone(), connection.serve()) => {}
            _ = stream_expiry::ended(api, caller) => {}
        }
    };
    Ok(upgrade.protocols(ALL_WEBSOCKET_PROTOCOLS).max_message_size(1 << 20).on_upgrade(serve))
}

/// An object as the value of a field.
fn object_value(object: &RenderedObject) -> async_graphql::Result<Option<FieldValue<'static>>> {
    Ok(Some(FieldValue::owned_any(object.value().map_err(failed)?)))
}

/// Converts a REST result to a field value.
fn json_value(
    result: ApiResult<impl serde::Serialize>,
) -> async_graphql::Result<Option<FieldValue<'static>>> {
    Ok(Some(FieldValue::owned_any(serde_json::to_value(result.map_err(failed)?)?)))
}

/// Converts an API error to a GraphQL error, with the problem's fields as extensions.
fn failed(api_error: ApiError) -> async_graphql::Error {
    let ApiError { status, error, .. } = api_error;
    async_graphql::Error::new(error.message.clone()).extend_with(|_, extensions| {
        extensions.set("status", status.as_u16());
        let code = serde_json::to_value(error.code).ok();
        let code = code.as_ref().and_then(|code| code.as_str());
        extensions.set("code", code.unwrap_or_default());
        if let Some(field) = &error.field {
            extensions.set("field", field.as_str());
        }
        if let Some(hint) = &error.hint {
            extensions.set("hint", hint.as_str());
        }
    })
}

/// Authorizes the field being resolved and returns the caller.
fn caller<'a>(
    ctx: &async_graphql::dynamic::ResolverContext<'a>,
) -> async_graphql::Result<&'a Caller> {
    let caller = ctx.ctx.data::<Caller>()?;
    let field = ctx.ctx.field().name();
    let named = inputs::text(ctx, "project")?;
    // Without a project, these fields cover all projects; others use the default project.
    let of_all = matches!(field, "events" | "usage") || field.ends_with("History");
    let project = named.as_deref().or((!of_all).then_some(project::DEFAULT));
    authz::authorize(api(ctx)?, caller, requirements::of_field(field), project).map_err(failed)?;
    Ok(caller)
}

fn api<'a>(
    ctx: &async_graphql::dynamic::ResolverContext<'a>,
) -> async_graphql::Result<&'a Arc<Api>> {
    ctx.data::<Arc<Api>>()
}
