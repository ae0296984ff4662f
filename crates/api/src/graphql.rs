//! GraphQL: a schema generated from the route table, the operations and the OpenAPI components,
//! backed by the same functions as REST. Queries and mutations use `POST /graphql`; subscriptions
//! use `graphql-transport-ws` on `GET /graphql`.
//!
//! Field names are the JSON names in camel case. Values without a fixed shape (labels, secrets,
//! image sources) use the scalar `JSON`; 64-bit integers use the scalar `Long`.

mod inputs;
mod limits;
mod mutation;
mod operations;
mod query;
mod subscription;
mod types;

use std::sync::Arc;

use async_graphql::dynamic::{FieldValue, Schema, SchemaBuilder, SchemaError};
use async_graphql::http::ALL_WEBSOCKET_PROTOCOLS;
use async_graphql::{ErrorExtensions, Request};
use async_graphql_axum::{GraphQLProtocol, GraphQLWebSocket};
use axum::Json;
use axum::extract::WebSocketUpgrade;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use novacron_base::task::spawn_blocking;
use novacron_model::tenancy::project;
use novacron_model::{Code, Error};
use tokio::sync::OnceCell;

use crate::auth::{Caller, stream_expiry};
use crate::authz;
use crate::authz::requirements::Access::Authenticated;
use crate::operation::{Operation, registry};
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

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        Operation::post("/graphql", Authenticated).served_by(execute),
        Operation::get("/graphql", Authenticated).ignores_params().served_by(subscribe),
    ]
}

/// The schema is built at its first use, because most nodes never need it.
async fn schema() -> ApiResult<&'static Schema> {
    static SCHEMA: OnceCell<Schema> = OnceCell::const_new();
    let build = async || {
        let built = spawn_blocking(build_schema).await;
        built.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    };
    let invalid = |error| Error::internal(format!("the GraphQL schema is invalid: {error}"));
    Ok(SCHEMA.get_or_try_init(build).await.map_err(invalid)?)
}

/// Fails only on a programming error, which the tests would catch.
fn build_schema() -> Result<Schema, SchemaError> {
    let types = types::Types::new();
    let builder = Schema::build("Query", Some("Mutation"), Some("Subscription"));
    let result_types = subscription::change_types().into_iter().chain(mutation::created_types());
    let builder = result_types.fold(builder, SchemaBuilder::register);

    types
        .register(builder)
        .register(query::root(&types))
        .register(mutation::root(&types))
        .register(subscription::root(&types))
        .limit_depth(DEPTH_MAX)
        .limit_complexity(COMPLEXITY_MAX)
        .limit_directives(DIRECTIVES_MAX)
        .extension(limits::Limits)
        .finish()
}

async fn execute(call: RequestContext, body: Payload) -> ApiResult<Response> {
    let body = body.required()?;
    if body.is_array() {
        let error = Error::new(Code::Invalid, "batched queries are not supported");
        return Err(ApiError::malformed(error.hint("send one query per request")));
    }
    let request: Request = serde_json::from_value(body).map_err(|error| {
        ApiError::malformed(Error::new(Code::Invalid, format!("not a GraphQL request: {error}")))
    })?;

    let response = schema().await?.execute(request.data(call.caller).data(call.api)).await;
    Ok(Json(response).into_response())
}

async fn subscribe(
    call: RequestContext,
    protocol: Result<GraphQLProtocol, StatusCode>,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> ApiResult<Response> {
    let (Ok(protocol), Ok(upgrade)) = (protocol, upgrade) else {
        let error = Error::new(Code::Invalid, "send queries with POST, subscribe by WebSocket");
        return Err(ApiError::new(StatusCode::UPGRADE_REQUIRED, error));
    };

    let RequestContext { api, caller, .. } = call;
    let trace_id = trace::current().unwrap_or_default();
    let schema = schema().await?.clone();

    let serve = move |socket| async move {
        let mut data = async_graphql::Data::default();
        data.insert(caller.clone());
        data.insert(api.clone());
        let connection = GraphQLWebSocket::new(socket, schema, protocol).with_data(data);
        tokio::select! {
            () = trace::resume(trace_id, api.clone(), connection.serve()) => {}
            _ = stream_expiry::ended(api, caller) => {}
        }
    };

    Ok(upgrade.protocols(ALL_WEBSOCKET_PROTOCOLS).max_message_size(1 << 20).on_upgrade(serve))
}

/// An object as the value of a field.
fn object_value(object: &RenderedObject) -> async_graphql::Result<Option<FieldValue<'static>>> {
    Ok(Some(FieldValue::owned_any(object.value().map_err(failed)?)))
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
    let operation = registry::by_field(ctx.ctx.field().name());

    let named = inputs::text(ctx, "project")?;
    let spans_projects = operation.is_some_and(|operation| operation.graphql.spans_projects);
    let default_project = if spans_projects { None } else { Some(project::DEFAULT) };
    let project = named.as_deref().or(default_project);

    let name = inputs::text(ctx, "name")?.unwrap_or_default();
    let target = crate::resource::Target { project, name: &name };
    let requirement = match operation {
        Some(operation)
            if authz::own_tasks::reads_own_task(api(ctx)?, caller, operation, target) =>
        {
            Some(authz::requirements::Requirement::Authenticated)
        }
        _ => operation.and_then(|operation| operation.requirement),
    };
    authz::authorize(api(ctx)?, caller, requirement, project).map_err(failed)?;
    Ok(caller)
}

fn api<'a>(
    ctx: &async_graphql::dynamic::ResolverContext<'a>,
) -> async_graphql::Result<&'a Arc<Api>> {
    ctx.data::<Arc<Api>>()
}
