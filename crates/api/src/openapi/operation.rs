//! Describes an operation in OpenAPI's terms.

use serde_json::{Map, Value, json};

use super::schemas::schema_ref;
use crate::operation::param::Place;
use crate::operation::{Content, Operation, Param, Success};

/// Problem statuses with their response's name and meaning.
const PROBLEMS: [(u16, &str, &str); 16] = [
    (400, "Malformed", "The request is malformed: not JSON, a wrong type, an unknown field."),
    (401, "Unauthenticated", "The session or token is missing or invalid."),
    (403, "Denied", "Permission denied."),
    (404, "NotFound", "The object or path does not exist."),
    (406, "NotAcceptable", "No content type that the client accepts."),
    (409, "Conflict", "The request conflicts with the current state, or exceeds a quota."),
    (412, "PreconditionFailed", "`If-Match` does not match the current revision."),
    (413, "TooLarge", "The body is too large."),
    (415, "UnsupportedMediaType", "The content type of the body is not supported."),
    (422, "Unprocessable", "Well-formed but invalid; `field` names the field."),
    (426, "UpgradeRequired", "This endpoint requires a WebSocket."),
    (429, "TooMany", "Rate limit exceeded; `Retry-After` gives the seconds to wait."),
    (501, "Unsupported", "This node or driver lacks the capability."),
    (503, "Unavailable", "Temporarily unavailable; try again."),
    (504, "Timeout", "The request timed out."),
    (507, "StorageFull", "The disk is full."),
];

/// Problems that any operation can return. One that is not public can also return 401.
const ALWAYS: [u16; 4] = [400, 403, 429, 503];

pub(super) fn problem_responses() -> Value {
    let items = PROBLEMS.map(|(_, name, description)| {
        let content = json!({ "application/problem+json": { "schema": schema_ref("Problem") } });
        (name.to_owned(), json!({ "description": description, "content": content }))
    });
    Value::Object(Map::from_iter(items))
}

/// Adds the operation to `paths`, unless it is undocumented.
pub(super) fn add(paths: &mut Map<String, Value>, operation: &Operation) {
    let Some(doc) = &operation.doc else { return };
    let mut entry = json!({
        "tags": [doc.tag],
        "operationId": doc.id,
        "summary": doc.summary,
        "parameters": operation.params.iter().filter_map(parameter).collect::<Value>(),
        "responses": responses(operation),
    });

    if let Some(description) = doc.description {
        entry["description"] = description.into();
    }
    if doc.is_deprecated {
        entry["deprecated"] = true.into();
    }
    if operation.is_public {
        entry["security"] = json!([]);
    }
    if let Some(body) = &operation.body {
        let content = content_map(&body.content);
        entry["requestBody"] = json!({ "required": body.is_required, "content": content });
    }

    let new_item = || json!({ "parameters": path_params(operation) });
    let item = paths.entry(&operation.path).or_insert_with(new_item);
    item[operation.method.as_str().to_lowercase()] = entry;
}

fn parameter(param: &Param) -> Option<Value> {
    let place = match param.place {
        Place::QueryAndArgument | Place::Query => "query",
        Place::Header => "header",
        Place::Argument => return None,
    };

    let mut parameter = json!({
        "name": param.name, "in": place, "description": param.description, "schema": param.schema(),
    });
    if param.is_required {
        parameter["required"] = true.into();
    }
    Some(parameter)
}

fn responses(operation: &Operation) -> Map<String, Value> {
    let mut all = Map::new();
    for (status, name, _) in PROBLEMS {
        let is_common = ALWAYS.contains(&status) || (status == 401 && !operation.is_public);
        if is_common || operation.problems.contains(&status) {
            let reference = json!({ "$ref": format!("#/components/responses/{name}") });
            all.insert(status.to_string(), reference);
        }
    }

    for success in &operation.responses {
        all.insert(success.status.to_string(), response(success));
    }
    all
}

fn response(success: &Success) -> Value {
    let mut response = json!({ "description": success.description });
    if !success.content.is_empty() {
        response["content"] = content_map(&success.content);
    }
    for (name, meaning) in &success.headers {
        response["headers"][*name] =
            json!({ "description": meaning, "schema": { "type": "string" } });
    }
    response
}

fn content_map(content: &Content) -> Value {
    let items = content
        .iter()
        .map(|(media, schema)| ((*media).to_owned(), json!({ "schema": schema.to_json() })));
    Value::Object(items.collect())
}

/// A DNS label, which is what most names are, as a regular expression without anchors.
pub(crate) const LABEL: &str = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?";

/// The pattern of quota names.
pub(super) fn holder_pattern() -> String {
    format!("^(system|(organization|user)\\.{LABEL}|project\\.({LABEL}:)?{LABEL})$")
}

/// The parameters in a path's braces.
fn path_params(operation: &Operation) -> Value {
    let path = &operation.path;
    let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let items = names.map(|name| {
        let schema = path_param_schema(operation, name);
        json!({ "name": name, "in": "path", "required": true, "schema": schema })
    });
    items.collect()
}

/// The schema of a path parameter. That of `name` follows the naming rule of the path's kind.
fn path_param_schema(operation: &Operation, name: &str) -> Value {
    let path = &operation.path;
    let is_owned = path.contains("/snapshots/") || path.contains("/discovered-vms/");
    let project = format!("^({LABEL}:)?{LABEL}$");

    let pattern = match name {
        "project" => project,
        "name" if let Some((_, pattern)) = operation.identifier => pattern.to_owned(),
        "name" if path.contains("/tasks/") || path.contains("/grants/") => {
            return json!({ "type": "string", "format": "uuid" });
        }
        "name" if path.contains("/tokens/") => format!("^{LABEL}(\\.{LABEL})?$"),
        "name" if path.contains("/v1/projects/{name}") => project,
        "name" if path.contains("/quotas/") => holder_pattern(),
        "name" if is_owned => format!("^{LABEL}\\.{LABEL}$"),
        _ => format!("^{LABEL}$"),
    };
    json!({ "type": "string", "pattern": pattern })
}
