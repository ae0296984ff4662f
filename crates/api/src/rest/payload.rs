//! JSON request bodies, limited in size and time. The required content type forces a CORS preflight
//! on cross-origin requests.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, StatusCode, header};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use novacron_model::{Code, Error, json, text};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::auth::Caller;
use crate::problem::{ApiError, ApiResult};
use crate::resource::body;
use crate::state::Api;

const BYTES_MAX: usize = 1 << 20;
/// The limit for unauthenticated clients, which only need to send sign-in data.
const ANONYMOUS_BYTES_MAX: usize = 4 << 10;
/// Extra bytes to read and discard from an oversized body: a client that is still sending when the
/// connection closes never sees the response.
const DROPPED_MAX: usize = 16 << 20;
const TIME_MAX: Duration = Duration::from_secs(30);

/// A body as JSON; `None` when there is none.
pub struct Payload(Option<Value>);

impl Payload {
    pub fn required(self) -> ApiResult<Value> {
        self.0.ok_or_else(|| {
            ApiError::malformed(Error::new(Code::Invalid, "the request needs a JSON body"))
        })
    }

    /// Decodes the body strictly.
    pub fn into<T: DeserializeOwned>(self) -> ApiResult<T> {
        body::strict(&self.required()?)
    }

    /// The body, or an empty object where there is none.
    pub fn or_empty(self) -> Value {
        self.0.unwrap_or_else(|| Value::Object(serde_json::Map::new()))
    }

    pub fn is_absent(&self) -> bool {
        self.0.is_none()
    }
}

impl FromRequest<Arc<Api>> for Payload {
    type Rejection = ApiError;

    async fn from_request(request: Request, _api: &Arc<Api>) -> ApiResult<Self> {
        let authenticated = request.extensions().get::<Caller>().is_some();
        let (parts, body) = request.into_parts();
        let max = if authenticated { BYTES_MAX } else { ANONYMOUS_BYTES_MAX };
        let dropped = if authenticated { DROPPED_MAX } else { ANONYMOUS_BYTES_MAX };

        let bytes = match tokio::time::timeout(TIME_MAX, read(body, max, dropped)).await {
            Ok(Ok(Some(bytes))) => bytes,
            Ok(Ok(None)) => return Err(too_large(max)),
            Ok(Err(_)) => {
                let error = Error::new(Code::Invalid, "the body could not be read to its end");
                return Err(ApiError::malformed(error));
            }
            Err(_) => {
                let error = Error::new(Code::Timeout, "the body took too long to arrive");
                return Err(ApiError::new(StatusCode::REQUEST_TIMEOUT, error));
            }
        };
        if bytes.is_empty() {
            return Ok(Self(None));
        }

        check_type(&parts.headers)?;
        let malformed = |message: String| ApiError::malformed(Error::new(Code::Invalid, message));
        let text = text::decode(&bytes).map_err(|error| malformed(format!("the body {error}")))?;
        let mut value = json::parse(&text).map_err(|error| {
            let problem = if error.is_data() { "has a" } else { "is not JSON:" };
            malformed(format!("the body {problem} {error}"))
        })?;
        body::whole_numbers(&mut value);
        Ok(Self(Some(value)))
    }
}

/// Reads at most `max` bytes. For a larger body, discards up to `dropped` more and returns `None`.
async fn read(mut body: Body, max: usize, dropped: usize) -> Result<Option<Bytes>, axum::Error> {
    let mut bytes = BytesMut::new();
    let mut size = 0;
    while size <= max + dropped
        && let Some(frame) = body.frame().await
    {
        let Ok(data) = frame?.into_data() else { continue };
        size += data.len();
        if size <= max {
            bytes.extend_from_slice(&data);
        }
    }
    Ok((size <= max).then(|| bytes.freeze()))
}

fn too_large(max: usize) -> ApiError {
    let message = format!("the body is larger than {} KiB", max >> 10);
    Error::new(Code::TooLarge, message).into()
}

fn check_type(headers: &HeaderMap) -> ApiResult<()> {
    let given = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media = given.unwrap_or_default().split(';').next().unwrap_or_default().trim();
    let known = ["application/json", "application/merge-patch+json"];
    if known.iter().any(|supported| media.eq_ignore_ascii_case(supported)) {
        return Ok(());
    }

    let error = Error::invalid("Content-Type", "the body must be JSON");
    let error = error.hint("send Content-Type: application/json");
    Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, error))
}
