//! Resolvers: typed handlers behind one signature, which REST and GraphQL both call.

use std::sync::Arc;

use futures::future::BoxFuture;
use novacron_model::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::Schema;
use crate::problem::ApiResult;
use crate::resource::{body, to_json};
use crate::rest::context::RequestContext;

/// An `async fn` that takes the request's context, and optionally its decoded body. `Marker` tells
/// the two forms apart.
pub trait JsonHandler<Marker>: Send + Sync + 'static {
    type Output: Serialize + Send + 'static;

    fn input() -> Option<Schema>;

    fn handle(
        &self,
        call: RequestContext,
        input: Value,
    ) -> ApiResult<impl Future<Output = ApiResult<Self::Output>> + Send + 'static>;
}

impl<F, R, O> JsonHandler<()> for F
where
    F: Fn(RequestContext) -> R + Send + Sync + 'static,
    R: Future<Output = ApiResult<O>> + Send + 'static,
    O: Serialize + Send + 'static,
{
    type Output = O;

    fn input() -> Option<Schema> {
        None
    }

    fn handle(
        &self,
        call: RequestContext,
        _input: Value,
    ) -> ApiResult<impl Future<Output = ApiResult<O>> + Send + 'static> {
        Ok(self(call))
    }
}

impl<F, I, R, O> JsonHandler<(I,)> for F
where
    F: Fn(RequestContext, I) -> R + Send + Sync + 'static,
    I: DeserializeOwned + ToSchema + 'static,
    R: Future<Output = ApiResult<O>> + Send + 'static,
    O: Serialize + Send + 'static,
{
    type Output = O;

    fn input() -> Option<Schema> {
        Some(Schema::of::<I>())
    }

    fn handle(
        &self,
        call: RequestContext,
        input: Value,
    ) -> ApiResult<impl Future<Output = ApiResult<O>> + Send + 'static> {
        Ok(self(call, body::strict(&input)?))
    }
}

/// A handler's result, whatever its type.
pub(crate) trait Output: Send {
    fn to_json(&self) -> ApiResult<Box<RawValue>>;
    fn to_value(&self) -> ApiResult<Value>;
}

impl<T: Serialize + Send> Output for T {
    fn to_json(&self) -> ApiResult<Box<RawValue>> {
        to_json(self)
    }

    fn to_value(&self) -> ApiResult<Value> {
        serde_json::to_value(self).map_err(|error| Error::internal(error.to_string()).into())
    }
}

type Pending = BoxFuture<'static, ApiResult<Box<dyn Output>>>;

#[derive(Clone)]
pub(crate) struct Resolver {
    pub input: Option<Schema>,
    pub output: Option<Schema>,
    /// The HTTP status of a result.
    pub status: u16,
    start: Arc<dyn Fn(RequestContext, Value) -> ApiResult<Pending> + Send + Sync>,
}

impl Resolver {
    pub fn new<M, H: JsonHandler<M>>(handler: H, status: u16, output: Option<Schema>) -> Self {
        let start = move |call, input| -> ApiResult<Pending> {
            let result = handler.handle(call, input)?;
            Ok(Box::pin(async move { Ok(Box::new(result.await?) as Box<dyn Output>) }))
        };
        Self { input: H::input(), output, status, start: Arc::new(start) }
    }

    /// `input` is ignored unless the handler takes a body.
    pub async fn run(&self, call: RequestContext, input: Value) -> ApiResult<Box<dyn Output>> {
        (self.start)(call, input)?.await
    }
}
