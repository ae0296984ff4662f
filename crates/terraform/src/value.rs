//! Values of attributes, as JSON with a marker for "known after apply", and their conversion to and
//! from the API's form.

use novacron_client::failure::{Failure, Result};
use serde_json::{Map, Value, json};

use crate::schema::{Attribute, Place, Type};

/// No attribute has this name, and Terraform's strings are sent as text, never as this object.
const UNKNOWN: &str = "\0unknown";
/// The prefix of the labels and annotations that NovaCron sets itself.
const RESERVED_PREFIX: &str = "novacron/";

pub fn unknown() -> Value {
    json!({ UNKNOWN: true })
}

pub fn is_unknown(value: &Value) -> bool {
    value.get(UNKNOWN).is_some()
}

/// Whether no part of it is unknown.
pub fn is_known(value: &Value) -> bool {
    let mut members =
        items(value).iter().chain(value.as_object().into_iter().flat_map(|map| map.values()));
    !is_unknown(value) && members.all(is_known)
}

/// The items of a list; none if it is null or unknown.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The text; empty if it is null or unknown.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The attributes or keys that any of the objects or maps has.
pub fn keys<'a>(values: &[&'a Value]) -> std::collections::BTreeSet<&'a str> {
    let known = values.iter().filter(|value| !is_unknown(value));
    known.filter_map(|value| value.as_object()).flat_map(Map::keys).map(String::as_str).collect()
}

/// Whether two values mean the same, whatever their spelling. An unknown value equals nothing.
pub fn is_same(ty: &Type, left: &Value, right: &Value) -> bool {
    match (ty, left, right) {
        _ if is_unknown(left) || is_unknown(right) => false,
        (Type::Text(spelling), Value::String(left), Value::String(right)) if left != right => {
            spelling.stored(left).is_ok_and(|left| Ok(left) == spelling.stored(right))
        }
        (_, Value::Number(left), Value::Number(right)) if left.is_f64() || right.is_f64() => {
            left.as_f64() == right.as_f64()
        }
        (Type::List(item), Value::Array(left), Value::Array(right)) => {
            left.len() == right.len()
                && left.iter().zip(right).all(|(left, right)| is_same(item, left, right))
        }
        (_, Value::Object(_), Value::Object(_)) => {
            keys(&[left, right]).iter().all(|key| is_same(ty.member(key), &left[key], &right[key]))
        }
        _ => left == right,
    }
}

/// The attributes of an object, or of a part of one, from the API. Secrets have a placeholder.
pub fn from_api(ty: &Type, value: &Value) -> Value {
    match (ty, value) {
        (_, Value::Null) => Value::Null,
        (Type::Text(spelling), _) => spelling.shown(value),
        (Type::List(item), _) => items(value).iter().map(|value| from_api(item, value)).collect(),
        (Type::Map(item), Value::Object(entries)) => {
            entries.iter().map(|(key, value)| (key.clone(), from_api(item, value))).collect()
        }
        (Type::Object(attributes), _) => attributes
            .iter()
            .map(|attribute| (attribute.name.clone(), attribute_from_api(attribute, value)))
            .collect(),
        _ => value.clone(),
    }
}

fn attribute_from_api(attribute: &Attribute, parent: &Value) -> Value {
    let holder = match attribute.place {
        Place::Field | Place::Creation => parent,
        Place::Meta => &parent["meta"],
        Place::Spec => &parent["spec"],
        Place::Provider => &Value::Null,
    };

    let mut value = from_api(&attribute.ty, &holder[&attribute.api_name]);
    if let (Place::Meta, Value::Object(entries)) = (attribute.place, &mut value) {
        entries.retain(|key, _| !key.starts_with(RESERVED_PREFIX));
        if entries.is_empty() {
            return Value::Null;
        }
    }
    value
}

/// The form for a request. What is null, unknown or read-only is left out.
pub fn to_api(ty: &Type, value: &Value) -> Value {
    match (ty, value) {
        _ if is_unknown(value) => Value::Null,
        (Type::Text(spelling), Value::String(text)) => spelling.sent(text),
        (Type::List(item), Value::Array(items)) => {
            items.iter().map(|value| to_api(item, value)).filter(|value| !value.is_null()).collect()
        }
        (_, Value::Object(entries)) => {
            let mut sent = json!({});
            for (key, value) in entries {
                let value = to_api(ty.member(key), value);
                if !value.is_null() {
                    insert(&mut sent, ty, key, value);
                }
            }
            sent
        }
        _ => value.clone(),
    }
}

/// Puts the attribute or map entry `key` of `ty` into a request, if requests carry it.
pub fn insert(request: &mut Value, ty: &Type, key: &str, value: Value) {
    match ty.attribute(key) {
        None => request[key] = value,
        Some(attribute) if !attribute.is_sent() => {}
        // The project is in the path.
        Some(Attribute { place: Place::Meta, .. }) if key == "project" => {}
        Some(Attribute { place: Place::Meta, api_name, .. }) => request["meta"][api_name] = value,
        Some(Attribute { place: Place::Spec, api_name, .. }) => request["spec"][api_name] = value,
        Some(Attribute { api_name, .. }) => request[api_name] = value,
    }
}

/// The value with every secret null.
pub fn without_secrets(ty: &Type, value: &Value) -> Value {
    match value {
        _ if ty.is_secret() => Value::Null,
        Value::Array(items) => {
            items.iter().map(|item| without_secrets(ty.member(""), item)).collect()
        }
        Value::Object(entries) => {
            let clean =
                |(key, value): (&String, _)| (key.clone(), without_secrets(ty.member(key), value));
            entries.iter().map(clean).collect()
        }
        _ => value.clone(),
    }
}

/// Finds a size, duration, time or keyword that the API would refuse. `path` is that of `value`.
pub fn check(ty: &Type, path: &str, value: &Value) -> Result<()> {
    match (ty, value) {
        (Type::Text(spelling), Value::String(text)) => spelling
            .stored(text)
            .map(drop)
            .map_err(|message| Failure { field: Some(path.to_owned()), ..Failure::usage(message) }),
        (Type::List(item), Value::Array(items)) => {
            let mut items = items.iter().enumerate();
            items.try_for_each(|(index, value)| check(item, &format!("{path}[{index}]"), value))
        }
        _ => keys(&[value])
            .into_iter()
            .try_for_each(|key| check(ty.member(key), &child_path(path, key), &value[key])),
    }
}

pub fn child_path(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}
