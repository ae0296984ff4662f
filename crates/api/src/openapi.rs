//! The OpenAPI 3.1 document, generated from the operations and the model's types.

mod descriptions;
pub(crate) mod marks;
mod operation;
mod requests;
pub(crate) mod schemas;
mod unions;

use serde_json::{Map, Value, json};

use crate::operation::registry;
use crate::route_table::{self, Row};

pub(crate) use operation::LABEL;

/// The document as a value.
pub fn document() -> Value {
    let rows = route_table::rows();
    let mut paths = Map::new();
    for definition in registry::all() {
        operation::add(&mut paths, definition);
    }

    let mut components = schemas::components(&rows);
    requests::add_input_schemas(&mut components, &mut paths);
    unions::name_inner_objects(&mut components);

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "NovaCron",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Virtual machines on a cluster of Linux machines.",
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": "/" }],
        "security": [{ "token": [] }, { "session": [] }],
        "tags": tags(&rows),
        "paths": paths,
        "components": {
            "schemas": components,
            "responses": operation::problem_responses(),
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer" },
                "session": { "type": "apiKey", "in": "cookie", "name": crate::SESSION_COOKIE },
            },
        },
    })
}

/// The document as indented JSON.
pub fn openapi() -> String {
    serde_json::to_string_pretty(&document()).unwrap_or_default()
}

fn tags(rows: &[Row]) -> Value {
    let kinds = rows.iter().map(|row| json!({ "name": row.plural }));
    kinds
        .chain(
            ["guests", "metrics", "figures", "events", "history", "sessions", "system"]
                .map(|name| json!({ "name": name })),
        )
        .collect()
}
