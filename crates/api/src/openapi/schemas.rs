//! OpenAPI components: the model's schemas, and the objects, drafts, merge patches and pages
//! derived from them.

use std::collections::BTreeSet;

use novacron_model::cluster::join_token::NewJoinToken;
use novacron_model::request::{DraftMeta, NewToken};
use novacron_model::site::NewSite;
use novacron_model::tenancy::quota::QuotaResource;
use novacron_model::tenancy::usage::MeterEntry;
use novacron_model::{AuditEntry, Event, JoinToken, Kind, Meta, NameRule, Site, Token};
use serde_json::{Map, Value, json};

use super::operation::{LABEL, holder_pattern};
use super::{descriptions, marks};
use crate::operation::param::ParamKind;
use crate::operation::{Content, registry};
use crate::problem::Problem;
use crate::route_table::{Row, Schemas, collect};

pub(super) type Components = Map<String, Value>;

const SPEC: &str = "The desired state.";

/// All named schemas of the document.
pub(crate) fn components(rows: &[Row]) -> Components {
    let mut all = model_schemas(rows);
    all.values_mut().for_each(descriptions::tidy);
    marks::add(&mut all, rows);

    for row in rows {
        add_object(&mut all, row);
    }
    for entry in ["Event", "AuditEntry", "MeterEntry"] {
        all.insert(format!("{entry}Page"), page(&schema_ref(entry)));
    }
    all.insert("Unreadable".to_owned(), unreadable());
    all.insert("Secret".to_owned(), secret());

    add_draft_patterns(&mut all);
    restrict_quota_keys(&mut all);
    for schema in all.values_mut() {
        bound_integers(schema);
    }
    let request_schemas = reachable_from_requests(&all);
    for name in request_schemas {
        forbid_unknown_fields(&mut all, &name);
    }
    all
}

pub(crate) fn schema_ref(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

fn described(schema: &str, description: &str) -> Value {
    let mut property = schema_ref(schema);
    property["description"] = description.into();
    property
}

/// `vm` → `Vm`, `join-token` → `JoinToken`.
pub(crate) fn object_name(kind: &str) -> String {
    let word = |word: &str| {
        let mut letters = word.chars();
        letters.next().map_or_else(String::new, |first| {
            first.to_uppercase().collect::<String>() + letters.as_str()
        })
    };
    kind.split('-').map(word).collect()
}

/// The response schema of a creation: the object, or the object with its secret.
pub(crate) fn created_name(kind: &str) -> String {
    let object = object_name(kind);
    match kind {
        Token::KIND | JoinToken::KIND | Site::KIND => format!("New{object}"),
        _ => object,
    }
}

pub(crate) fn patch_name(schema: &str) -> String {
    format!("{schema}Patch")
}

/// The schemas of the Rust types that kinds and operations use.
fn model_schemas(rows: &[Row]) -> Components {
    let mut found = Schemas::new();
    for row in rows {
        (row.schemas)(&mut found);
    }

    // The parts of derived components, and the errors.
    collect::<Meta>(&mut found);
    collect::<DraftMeta>(&mut found);
    collect::<Event>(&mut found);
    collect::<AuditEntry>(&mut found);
    collect::<MeterEntry>(&mut found);
    collect::<NewToken>(&mut found);
    collect::<NewJoinToken>(&mut found);
    collect::<NewSite>(&mut found);
    collect::<Problem>(&mut found);

    for operation in registry::all() {
        let sent = operation.body.iter().flat_map(|body| &body.content);
        let returned = operation.responses.iter().flat_map(|response| &response.content);
        for (_, schema) in sent.chain(returned) {
            schema.collect(&mut found);
        }
        for param in &operation.params {
            if let ParamKind::Typed(schema) = &param.kind {
                schema.collect(&mut found);
            }
        }
    }

    let converted = found.into_iter().map(|(name, schema)| {
        (name, serde_json::to_value(schema).unwrap_or_else(|_| json!({ "type": "object" })))
    });
    converted.collect()
}

/// Adds a kind's object and page, and its draft and patch if it can be created and updated.
fn add_object(all: &mut Components, row: &Row) {
    let name = object_name(row.kind);
    let spec = (row.spec)();
    let mut status = described(&(row.status)(), "The observed state.");
    status["readOnly"] = true.into();
    let object = json!({
        "type": "object",
        "required": ["meta", "spec", "status"],
        "properties": {
            "meta": described("Meta", "The object's identity, labels and annotations."),
            "spec": described(&spec, SPEC),
            "status": status,
        },
    });
    all.insert(name.clone(), object);
    all.insert(format!("{name}Page"), page_of_objects(&schema_ref(&name)));

    if row.allows.create {
        let draft = json!({
            "type": "object",
            "required": ["meta", "spec"],
            "properties": {
                "meta": described(draft_meta(row), "The new object's name, labels and annotations."),
                "spec": described(&spec, SPEC),
            },
        });
        all.insert(format!("{name}Draft"), draft);
    }

    if row.allows.update {
        let mut spec = patch_of(all, &spec);
        spec["description"] = "The changes to the desired state.".into();

        let map = json!({
            "description": "The entries to set. `null` removes one.",
            "type": ["object", "null"], "additionalProperties": { "type": ["string", "null"] },
        });
        let meta = json!({
            "type": "object",
            "description": "The changes to labels and annotations.",
            "properties": { "labels": map, "annotations": map },
            "additionalProperties": false,
        });

        let patch = json!({
            "type": "object", "properties": { "meta": meta, "spec": spec },
        });
        all.insert(patch_name(&name), patch);
    }
}

fn page(item: &Value) -> Value {
    json!({
        "type": "object",
        "required": ["items", "revision"],
        "properties": {
            "items": { "type": "array", "items": item, "description": "The entries of this page." },
            "next_page_token": {
                "type": "string",
                "description": "Pass as `page_token` for the next page; absent on the last.",
            },
            "revision": {
                "type": "integer",
                "minimum": 0,
                "description": "The store's revision that this page shows.",
            },
        },
    })
}

fn page_of_objects(item: &Value) -> Value {
    let mut page = page(item);
    page["properties"]["unreadable"] = json!({
        "type": "array",
        "items": schema_ref("Unreadable"),
        "description": "Objects of this page that this version cannot read.",
    });
    page
}

/// The schema of an object that this version cannot read.
fn unreadable() -> Value {
    json!({
        "type": "object",
        "required": ["name", "reason"],
        "properties": {
            "name": { "type": "string", "description": "The object's name." },
            "reason": { "type": "string", "description": "Why it cannot be read." },
        },
    })
}

/// The forms of a secret in the API; the sealed form is never exposed.
fn secret() -> Value {
    json!({
        "description": "Sent as text, shown as `{\"set\": true}`. Sending that back keeps it.",
        "oneOf": [
            { "type": "string" },
            {
                "type": "object",
                "required": ["set"],
                "properties": { "set": { "const": true, "description": "The secret has a value." } },
                "additionalProperties": false,
            },
        ],
    })
}

/// The schema of a draft's `meta`, which depends on the kind's naming rule.
fn draft_meta(row: &Row) -> &'static str {
    match row.names {
        NameRule::Owned => "OwnedDraftMeta",
        NameRule::Project => "ProjectDraftMeta",
        NameRule::QuotaSubject => "QuotaDraftMeta",
        NameRule::Uid => "UnnamedDraftMeta",
        NameRule::Label | NameRule::PerUser => "DraftMeta",
    }
}

/// Restricts the keys of quota limits to the known resources.
fn restrict_quota_keys(all: &mut Components) {
    let counted = json!({ "enum": QuotaResource::ALL.map(QuotaResource::as_str) });
    for schema in ["QuotaSpec", "QuotaSpecPatch"] {
        let Some(spec) = all.get_mut(schema) else { continue };
        for limits in ["hard", "soft"] {
            let field = &mut spec["properties"][limits];
            // In a patch, removable fields are nullable.
            let field = if field["anyOf"].is_array() { &mut field["anyOf"][0] } else { field };
            field["propertyNames"] = counted.clone();
        }
    }
}

/// Adds the patterns for names and labels, which the Rust types leave to validation.
fn add_draft_patterns(all: &mut Components) {
    let Some(mut meta) = all.get("DraftMeta").cloned() else { return };
    let label = "[A-Za-z0-9._-]";
    meta["properties"]["labels"] = json!({
        "type": "object",
        "description": meta["properties"]["labels"]["description"],
        "maxProperties": 64,
        "propertyNames": { "pattern": format!("^({label}{{0,63}}/)?{label}{{1,63}}$") },
        "additionalProperties": { "type": "string", "pattern": format!("^{label}{{0,63}}$") },
    });

    let mut unnamed = meta.clone();
    unnamed["properties"]["name"] = json!({
        "type": ["string", "null"], "format": "uuid", "description": "Chosen by the server.",
    });
    unnamed["required"] = json!([]);
    all.insert("UnnamedDraftMeta".to_owned(), unnamed);

    for (schema, pattern) in [
        ("DraftMeta", format!("^{LABEL}$")),
        ("OwnedDraftMeta", format!("^{LABEL}\\.{LABEL}$")),
        ("ProjectDraftMeta", format!("^({LABEL}:)?{LABEL}$")),
        ("QuotaDraftMeta", holder_pattern()),
    ] {
        meta["properties"]["name"]["pattern"] = pattern.into();
        all.insert(schema.to_owned(), meta.clone());
    }
}

/// The merge patch of a named schema: no field is required, and null removes a field.
fn patch_of(all: &mut Components, name: &str) -> Value {
    let patch = patch_name(name);
    if all.contains_key(&patch) {
        return schema_ref(&patch);
    }
    let Some(mut schema) = all.get(name).cloned() else { return json!({}) };
    let Some(properties) = schema.get("properties").and_then(Value::as_object).cloned() else {
        return schema_ref(name);
    };

    let required = required_of(&schema);
    let mut changed = Map::new();
    for (field, mut property) in properties {
        let annotations = take_annotations(&mut property);
        // A generated client would send the default, and so reset the field.
        if let Some(keys) = property.as_object_mut() {
            keys.remove("default");
        }

        let property = match nested(&property) {
            Some(inner) => patch_of(all, &inner),
            None => with_removable_entries(property),
        };
        let mut property = if required.contains(&field) { property } else { nullable(&property) };

        for (key, value) in annotations {
            property[key] = value;
        }
        changed.insert(field, property);
    }

    schema["properties"] = Value::Object(changed);
    if let Some(fields) = schema.as_object_mut() {
        fields.remove("required");
    }
    all.insert(patch.clone(), schema);
    schema_ref(&patch)
}

/// Removes and returns a property's description and marks.
fn take_annotations(property: &mut Value) -> Components {
    let is_annotation =
        |key: &str| matches!(key, "description" | "readOnly") || key.starts_with("x-");
    let Value::Object(keys) = property else { return Map::new() };
    let (annotations, rest) =
        std::mem::take(keys).into_iter().partition(|(key, _)| is_annotation(key));
    *keys = rest;
    annotations
}

/// In a merge patch, null removes an entry of a map.
fn with_removable_entries(mut property: Value) -> Value {
    if let Some(kind) = property.pointer_mut("/additionalProperties/type") {
        *kind = json!([kind.take(), "null"]);
    }
    property
}

fn required_of(schema: &Value) -> BTreeSet<String> {
    let names = schema.get("required").and_then(Value::as_array).into_iter().flatten();
    names.filter_map(|name| name.as_str().map(str::to_owned)).collect()
}

/// The name of the schema that a possibly nullable property refers to.
pub(crate) fn nested(property: &Value) -> Option<String> {
    let direct = property.get("$ref").and_then(Value::as_str);
    let parts =
        ["oneOf", "anyOf", "allOf"].into_iter().find_map(|key| property.get(key)?.as_array());
    let inner = || {
        let mut others = parts?.iter().filter(|part| part["type"] != "null");
        let only = others.next()?;
        others.next().is_none().then(|| only.get("$ref")?.as_str()).flatten()
    };

    let name = direct.or_else(inner)?;
    Some(name.rsplit('/').next().unwrap_or(name).to_owned())
}

fn nullable(property: &Value) -> Value {
    json!({ "anyOf": [property, { "type": "null" }] })
}

/// Gives every integer an explicit maximum; the API accepts at most 64 bits.
fn bound_integers(schema: &mut Value) {
    match schema {
        Value::Array(parts) => parts.iter_mut().for_each(bound_integers),
        Value::Object(fields) => {
            let integer = match fields.get("type") {
                Some(Value::String(name)) => name == "integer",
                Some(Value::Array(names)) => names.iter().any(|name| name == "integer"),
                _ => false,
            };
            if integer && !fields.contains_key("maximum") {
                let format = fields.get("format").and_then(Value::as_str).unwrap_or("int64");
                let unsigned = fields.contains_key("minimum");
                let maximum = match (format, unsigned) {
                    ("int32", true) => i64::from(u32::MAX),
                    ("int32", false) => i64::from(i32::MAX),
                    _ => i64::MAX,
                };
                fields.insert("maximum".to_owned(), maximum.into());
            }

            fields.values_mut().for_each(bound_integers);
        }
        _ => {}
    }
}

/// Names of the schemas that clients send.
pub(crate) fn reachable_from_requests(all: &Components) -> BTreeSet<String> {
    let bodies = registry::all().iter().filter_map(|operation| operation.body.as_ref());
    reachable(all, bodies.map(|body| &body.content))
}

pub(super) fn reachable_from_responses(all: &Components) -> BTreeSet<String> {
    let responses = registry::all().iter().flat_map(|operation| &operation.responses);
    reachable(all, responses.map(|response| &response.content))
}

fn reachable<'a>(all: &Components, from: impl Iterator<Item = &'a Content>) -> BTreeSet<String> {
    let names = from.flatten().filter_map(|(_, schema)| schema.name());
    let mut pending: Vec<String> = names.map(str::to_owned).collect();

    let mut seen = BTreeSet::new();
    while let Some(name) = pending.pop() {
        if let Some(schema) = all.get(&name)
            && seen.insert(name)
        {
            references(schema, &mut pending);
        }
    }
    seen
}

pub(super) fn references(schema: &Value, found: &mut Vec<String>) {
    match schema {
        Value::Array(parts) => parts.iter().for_each(|part| references(part, found)),
        Value::Object(fields) => {
            if let Some(Value::String(path)) = fields.get("$ref") {
                found.extend(path.rsplit('/').next().map(str::to_owned));
            }
            fields.values().for_each(|part| references(part, found));
        }
        _ => {}
    }
}

/// Forbids additional properties in a request schema, because the API rejects unknown fields.
fn forbid_unknown_fields(all: &mut Components, name: &str) {
    fn walk(schema: &mut Value) {
        match schema {
            Value::Array(parts) => parts.iter_mut().for_each(walk),
            Value::Object(fields) => {
                let object = fields.contains_key("properties")
                    || fields.get("type").is_some_and(|name| name == "object");
                if object && !fields.contains_key("additionalProperties") {
                    fields.insert("additionalProperties".to_owned(), false.into());
                }
                fields.values_mut().for_each(walk);
            }
            _ => {}
        }
    }

    if let Some(schema) = all.get_mut(name) {
        walk(schema);
    }
}
