//! A builder for OpenAPI operations: parameters, bodies and responses.

use serde_json::{Map, Value, json};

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

/// Problems that any operation can return.
const ALWAYS: [u16; 5] = [400, 401, 403, 429, 503];

pub(super) fn problem_responses() -> Value {
    let items = PROBLEMS.map(|(_, name, description)| {
        let content = json!({ "application/problem+json": { "schema": schema_ref("Problem") } });
        (name.to_owned(), json!({ "description": description, "content": content }))
    });
    Value::Object(Map::from_iter(items))
}

pub(super) fn schema_ref(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// One operation under construction.
pub(super) struct Operation(Map<String, Value>);

impl Operation {
    pub fn new(tag: &str, id: &str, summary: &str) -> Self {
        let start = json!({
            "tags": [tag], "operationId": id, "summary": summary, "parameters": [], "responses": {},
        });
        let Value::Object(fields) = start else { unreachable!("an object literal") };
        Self(fields).problems(&ALWAYS)
    }

    pub fn open(mut self) -> Self {
        self.0.insert("security".to_owned(), json!([]));
        if let Some(responses) = self.0["responses"].as_object_mut() {
            responses.remove("401");
        }
        self
    }

    /// Marks the operation as deprecated in favour of the path `successor`.
    pub fn deprecated(mut self, successor: &str) -> Self {
        self.0.insert("deprecated".to_owned(), true.into());
        self.0.insert("summary".to_owned(), format!("Deprecated: use `{successor}`.").into());
        self
    }

    pub fn describe(mut self, text: &str) -> Self {
        self.0.insert("description".to_owned(), text.into());
        self
    }

    pub fn parameter(mut self, parameter: Value) -> Self {
        if let Some(list) = self.0["parameters"].as_array_mut() {
            list.push(parameter);
        }
        self
    }

    pub fn query(self, name: &str, schema: &Value, description: &str) -> Self {
        self.parameter(json!({
            "name": name, "in": "query", "description": description, "schema": schema,
        }))
    }

    pub fn header(self, name: &str, schema: &Value, description: &str) -> Self {
        self.parameter(json!({
            "name": name, "in": "header", "description": description, "schema": schema,
        }))
    }

    /// A body in one or more content types.
    pub fn body(mut self, required: bool, content: &[(&str, Value)]) -> Self {
        let body = json!({ "required": required, "content": content_map(content) });
        self.0.insert("requestBody".to_owned(), body);
        self.problems(&[413, 415])
    }

    pub fn json_body(self, required: bool, schema: &str) -> Self {
        self.body(required, &[("application/json", schema_ref(schema))])
    }

    pub fn response(self, status: u16, description: &str, content: &[(&str, Value)]) -> Self {
        self.response_with(status, description, content, &[])
    }

    pub fn response_with(
        mut self,
        status: u16,
        description: &str,
        content: &[(&str, Value)],
        headers: &[(&str, &str)],
    ) -> Self {
        let mut response = json!({ "description": description });
        if !content.is_empty() {
            response["content"] = content_map(content);
        }
        for (name, meaning) in headers {
            response["headers"][*name] = json!({
                "description": meaning, "schema": { "type": "string" },
            });
        }
        self.0["responses"][status.to_string()] = response;
        self
    }

    pub fn consistent(self) -> Self {
        self.query(
            "consistent",
            &json!({ "type": "boolean" }),
            "Read a state that includes all writes acknowledged so far.",
        )
    }

    pub fn json_response(self, status: u16, description: &str, schema: &str) -> Self {
        self.response(status, description, &[("application/json", schema_ref(schema))])
    }

    pub fn problems(mut self, statuses: &[u16]) -> Self {
        for (status, name, _) in PROBLEMS.iter().filter(|(code, ..)| statuses.contains(code)) {
            let reference = json!({ "$ref": format!("#/components/responses/{name}") });
            self.0["responses"][status.to_string()] = reference;
        }
        self
    }

    /// Adds the operation to `paths`.
    pub fn at(self, paths: &mut Map<String, Value>, method: &str, path: &str) {
        let entry = paths.entry(path).or_insert_with(|| json!({ "parameters": path_params(path) }));
        entry[method] = Value::Object(self.0);
    }
}

fn content_map(content: &[(&str, Value)]) -> Value {
    let items = content.iter().map(|(media, schema)| {
        let part = if schema.is_null() { json!({}) } else { json!({ "schema": schema }) };
        ((*media).to_owned(), part)
    });
    Value::Object(items.collect())
}

/// A DNS label, which is what most names are, as a regular expression without anchors.
pub(super) const LABEL: &str = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?";

/// The pattern of quota names.
pub(super) fn holder_pattern() -> String {
    format!("^(system|(organization|user)\\.{LABEL}|project\\.({LABEL}:)?{LABEL})$")
}

/// The parameters in a path's braces.
fn path_params(path: &str) -> Value {
    let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let items = names.map(|name| {
        let is_owned = path.contains("/snapshots/") || path.contains("/discovered-vms/");
        let label = LABEL;
        let project = format!("^({label}:)?{label}$");
        let schema = match name {
            "name" if path.contains("/tasks/") || path.contains("/grants/") => {
                json!({ "type": "string", "format": "uuid" })
            }
            "name" if path.contains("/tokens/") => {
                json!({ "type": "string", "pattern": format!("^{label}(\\.{label})?$") })
            }
            "project" => json!({ "type": "string", "pattern": project }),
            "name" if path.contains("/v1/projects/{name}") => {
                json!({ "type": "string", "pattern": project })
            }
            "name" if path.contains("/quotas/") => {
                json!({ "type": "string", "pattern": holder_pattern() })
            }
            "name" if is_owned => {
                json!({ "type": "string", "pattern": format!("^{label}\\.{label}$") })
            }
            _ => json!({ "type": "string", "pattern": format!("^{label}$") }),
        };
        json!({ "name": name, "in": "path", "required": true, "schema": schema })
    });
    items.collect()
}
