//! REST: the routes of all operations, and the parts of HTTP that their handlers share.

pub mod context;
pub mod payload;
pub mod streams;

use std::sync::Arc;

use axum::extract::{FromRequest, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, any, on};
use axum::{Json, Router};
use novacron_model::{Code, Error};
use serde_json::Value;

use crate::authz::requirements::CATCH_ALL_ROUTES;
use crate::operation::handler::Resolver;
use crate::operation::{JSON, Operation, registry};
use crate::problem::{ApiError, ApiResult};
use crate::state::Api;
use context::RequestContext;
use payload::Payload;

/// All routes but the console's.
pub fn routes() -> Router<Arc<Api>> {
    let mut routes = Router::new();
    for operation in registry::all() {
        if let Some(handler) = handler_of(operation) {
            routes = routes.route(&operation.path, handler);
        }
    }
    for route in CATCH_ALL_ROUTES {
        routes = routes.route(route, any(not_found));
    }
    routes.method_not_allowed_fallback(method_not_allowed)
}

fn handler_of(operation: &'static Operation) -> Option<MethodRouter<Arc<Api>>> {
    operation.rest_handler.clone().or_else(|| {
        let resolver = operation.resolver.as_ref()?;
        let handler = move |call, request| resolve(operation, resolver, call, request);
        Some(on(operation.method_filter(), handler))
    })
}

/// Serves a REST request with the resolver that it shares with GraphQL.
async fn resolve(
    operation: &Operation,
    resolver: &Resolver,
    call: RequestContext,
    request: Request,
) -> ApiResult<Response> {
    let input = match resolver.input {
        Some(_) => Payload::from_request(request, &call.api).await?.required()?,
        None => Value::Null,
    };
    if operation.problems.contains(&StatusCode::NOT_ACCEPTABLE.as_u16()) {
        call.accepts(JSON)?;
    }

    let output = resolver.run(call, input).await?;

    let status = StatusCode::from_u16(resolver.status).unwrap_or_default();
    let response = match resolver.output {
        Some(_) => (status, Json(output.to_json()?)).into_response(),
        None => status.into_response(),
    };
    Ok(if operation.is_cacheable { response } else { uncacheable(response) })
}

pub fn uncacheable(mut response: Response) -> Response {
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

async fn not_found() -> ApiError {
    Error::new(Code::NotFound, "there is nothing at this path")
        .hint("/v1/openapi.json lists the available paths")
        .into()
}

async fn method_not_allowed() -> ApiError {
    let error = Error::new(Code::Invalid, "this path does not take that method");
    ApiError::new(StatusCode::METHOD_NOT_ALLOWED, error.hint("see the Allow header"))
}
