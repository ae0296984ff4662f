//! The OpenAPI 3.1 document, generated from the route table and the model's types.
//!
//! [`schemas`] builds the components and [`paths`] the operations common to all kinds. [`guest`],
//! [`metrics`], [`history`], [`placement`], [`sessions`] and [`rest`] add the others.

mod autoscaling;
mod guest;
pub(crate) mod history;
mod import;
mod metrics;
mod network_check;
mod operation;
mod paths;
mod placement;
mod predictions;
mod rest;
pub(crate) mod schemas;
mod sessions;
mod tiering;
mod traces;
mod traffic;

use serde_json::{Map, Value, json};

use crate::route_table::{self, Row};

/// The document as a value.
pub fn document() -> Value {
    let rows = route_table::rows();
    let mut all = Map::new();
    for row in &rows {
        paths::add(&mut all, row);
    }
    guest::add(&mut all);
    metrics::add(&mut all);
    history::add(&mut all);
    placement::add(&mut all);
    network_check::add(&mut all);
    predictions::add(&mut all);
    tiering::add(&mut all);
    autoscaling::add(&mut all);
    import::add(&mut all);
    rest::add(&mut all);
    sessions::add(&mut all);
    traces::add(&mut all);
    traffic::add(&mut all);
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
        "paths": all,
        "components": {
            "schemas": schemas::components(&rows),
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
