//! The request context for handlers: everything except the body.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path, RawPathParams};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use novacron_control::Resource;
use novacron_model::{Code, Error, Object};

use crate::auth::Caller;
use crate::operation::params::Params;
use crate::operation::registry;
use crate::problem::{ApiError, ApiResult};
use crate::resource::idempotency::Claim;
use crate::resource::{IfMatch, Target};
use crate::state::Api;

pub struct RequestContext {
    pub api: Arc<Api>,
    pub caller: Caller,
    pub project: Option<String>,
    /// Empty where the path has none.
    pub name: String,
    pub params: Params,
    /// The path and the headers are empty for a GraphQL field.
    pub path: String,
    pub headers: HeaderMap,
}

impl RequestContext {
    pub fn project(&self) -> Option<&str> {
        self.project.as_deref()
    }

    pub fn target(&self) -> Target<'_> {
        Target { project: self.project(), name: &self.name }
    }

    /// The object that the request names.
    pub fn find<K: Resource>(&self) -> ApiResult<Object<K>> {
        self.target().find(&self.api.store.snapshot())
    }

    /// Rejects clients that do not accept `media`.
    pub fn accepts(&self, media: &str) -> ApiResult<()> {
        let mut lines = self.headers.get_all(header::ACCEPT).iter().peekable();
        let media_type = media.split('/').next().unwrap_or_default();
        let matches = |range: &str| {
            let range = range.split(';').next().unwrap_or_default().trim();
            range == media || range == "*/*" || range.strip_suffix("/*") == Some(media_type)
        };

        let is_accepted = lines.peek().is_none()
            || lines
                .filter_map(|line| line.to_str().ok())
                .flat_map(|line| line.split(','))
                .any(matches);
        if is_accepted {
            return Ok(());
        }

        let error = Error::invalid("Accept", format!("this is served as {media} only"));
        Err(ApiError::new(axum::http::StatusCode::NOT_ACCEPTABLE, error))
    }

    /// Parses `If-Match`. A value that is not an object's `ETag` matches nothing (RFC 9110, section
    /// 13.1.1).
    pub fn if_match(&self) -> IfMatch {
        let mut revisions = Vec::new();
        let mut lines = self.headers.get_all(header::IF_MATCH).iter().peekable();
        if lines.peek().is_none() {
            return IfMatch::Any;
        }

        for tag in lines.filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(',')) {
            if tag.trim() == "*" {
                return IfMatch::Any;
            }
            let digits = tag.trim().strip_prefix('"').and_then(|tag| tag.strip_suffix('"'));
            revisions.extend(digits.and_then(|text| text.parse::<u64>().ok()));
        }
        IfMatch::Revision(revisions)
    }

    /// The `Idempotency-Key`, bound to this request's path and body.
    pub fn claim(&self, body: &serde_json::Value) -> ApiResult<Option<Claim>> {
        let Some(key) = self.headers.get("idempotency-key") else { return Ok(None) };
        let key = key.to_str().ok().filter(|key| {
            matches!(key.len(), 1..=128) && key.bytes().all(|byte| byte.is_ascii_graphic())
        });
        let key = key.ok_or_else(|| {
            let error = Error::invalid("Idempotency-Key", "a key is 1 to 128 visible characters");
            ApiError::malformed(error.hint("use a UUID, for example"))
        })?;
        Ok(Some(Claim::new(&self.caller.actor, key, &self.path, body)))
    }
}

/// The object that a path names, for middleware.
pub fn target_of(params: &RawPathParams) -> Target<'_> {
    let find = |wanted| params.iter().find(|(name, _)| *name == wanted).map(|(_, value)| value);
    Target { project: find("project"), name: find("name").unwrap_or_default() }
}

/// Whether a read requests the latest state instead of this node's replica.
fn is_consistent(query: Option<&str>) -> bool {
    let mut pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    pairs.any(|(name, value)| name == "consistent" && value != "false")
}

impl FromRequestParts<Arc<Api>> for RequestContext {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> ApiResult<Self> {
        let path_params: Result<Path<HashMap<String, String>>, PathRejection> =
            Path::from_request_parts(parts, api).await;
        let Path(mut path_params) = path_params
            .map_err(|_| ApiError::malformed(Error::new(Code::Invalid, "the path is not UTF-8")))?;

        let caller = parts.extensions.get::<Caller>().cloned();
        let caller = caller.ok_or_else(ApiError::unauthenticated)?;

        let params = match registry::of_request(&parts.method, &parts.extensions) {
            Some(operation) if !operation.ignores_params => {
                Params::from_query(parts.uri.query().unwrap_or_default(), &operation.params)?
            }
            _ => Params::default(),
        };

        if is_consistent(parts.uri.query()) && !api.config.cluster.catch_up().await {
            let error =
                Error::unavailable("a consistent read is not possible: the cluster has no leader");
            return Err(error.hint("omit `consistent` to read this node's replica").into());
        }

        Ok(Self {
            api: api.clone(),
            caller,
            project: path_params.remove("project"),
            name: path_params.remove("name").unwrap_or_default(),
            path: parts.uri.path().to_owned(),
            headers: parts.headers.clone(),
            params,
        })
    }
}
