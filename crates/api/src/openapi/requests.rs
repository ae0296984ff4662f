//! Requests may hold more than responses do: standard field names, sizes and durations as text,
//! and the text of secrets. A schema that both use gets a copy for requests, named `…Input`.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::marks::STANDARD_NAME;
use super::schemas::{
    Components, nested, reachable_from_requests, reachable_from_responses, references, schema_ref,
};

/// The schemas that requests may also give as text, with the text's format and an example.
const QUANTITIES: [(&str, &str, &str); 2] =
    [("Bytes", "novacron-size", "4GiB"), ("Seconds", "novacron-duration", "1h30m")];

/// Adds the request form of each schema that has one, and makes request bodies refer to it.
pub(super) fn add_input_schemas(all: &mut Components, paths: &mut Map<String, Value>) {
    let inputs = input_schemas(all);
    let shared = &inputs & &reachable_from_responses(all);

    for name in &inputs {
        let mut schema = all[name].clone();
        if let Some((_, format, example)) = QUANTITIES.iter().find(|row| row.0 == name) {
            let text = json!({ "type": "string", "format": format, "example": example });
            schema =
                json!({ "description": schema["description"], "oneOf": [schema_ref(name), text] });
        } else {
            add_request_properties(&mut schema);
            refer_to_inputs(&mut schema, &shared);
        }

        let input_name = if shared.contains(name) { format!("{name}Input") } else { name.clone() };
        all.insert(input_name, schema);
    }

    let operations = paths.values_mut().filter_map(Value::as_object_mut).flat_map(Map::values_mut);
    for body in operations.filter_map(|operation| operation.get_mut("requestBody")) {
        refer_to_inputs(body, &shared);
    }
}

/// The schemas of requests that have such a field, at any depth.
fn input_schemas(all: &Components) -> BTreeSet<String> {
    let sent = reachable_from_requests(all);
    let mut found: BTreeSet<_> = QUANTITIES.map(|row| row.0.to_owned()).into();

    // Each round adds the schemas that refer to one that was found before.
    loop {
        let differs = |name: &&String| {
            let mut used = Vec::new();
            references(&all[*name], &mut used);
            let mut properties = all[*name]["properties"].as_object().into_iter().flatten();
            used.iter().any(|name| found.contains(name) || name == "Secret")
                || properties.any(|(_, property)| property.get(STANDARD_NAME).is_some())
        };

        let more: Vec<_> = sent.difference(&found).filter(differs).cloned().collect();
        if more.is_empty() {
            return found;
        }
        found.extend(more);
    }
}

fn add_request_properties(schema: &mut Value) {
    let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) else {
        return;
    };

    // A generated client would send the default under one name and the user's value under the other.
    for property in properties.values_mut().filter_map(Value::as_object_mut) {
        property.remove("default");
    }

    for (released, mut property) in properties.clone() {
        let alternatives = property["anyOf"].as_array().into_iter().flatten();
        if alternatives.chain([&property]).any(|value| nested(value).as_deref() == Some("Secret")) {
            properties[&released]["writeOnly"] = true.into();
        }

        let standard = property.as_object_mut().and_then(|marks| marks.remove(STANDARD_NAME));
        if let Some(Value::String(standard)) = standard {
            property["x-released-name"] = released.into();
            properties.insert(standard, property);
        }
    }
}

fn refer_to_inputs(schema: &mut Value, shared: &BTreeSet<String>) {
    match schema {
        Value::Array(parts) => parts.iter_mut().for_each(|part| refer_to_inputs(part, shared)),
        Value::Object(fields) => {
            if let Some(Value::String(path)) = fields.get_mut("$ref")
                && path.rsplit('/').next().is_some_and(|name| shared.contains(name))
            {
                path.push_str("Input");
            }
            fields.values_mut().for_each(|part| refer_to_inputs(part, shared));
        }
        _ => {}
    }
}
