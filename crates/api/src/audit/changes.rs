//! Computes the field-by-field diff of an object for an audit entry.

use novacron_model::monitoring::audit::AuditChange;
use serde_json::{Map, Value};

use super::Stored;
use crate::entropy;
use crate::resource::mask;

/// Maximum number of fields, and of other objects, listed in one entry.
pub const MOST: usize = 64;

/// Budget for values in one entry, in bytes of JSON. Values beyond it are recorded as size and
/// hash.
const MAX_BYTES: usize = 8 << 10;

/// Diffs two versions of an object. When deletion starts, all its fields are recorded as removed.
pub fn between(before: Option<&Stored>, after: Option<&Stored>) -> Vec<AuditChange> {
    let stays = |after: &&Stored| !after.is_going() || before.is_some_and(Stored::is_going);
    let after = after.filter(stays);
    let mut found = Vec::new();
    compare("spec", before.map(|it| &it.spec), after.map(|it| &it.spec), &mut found);
    for part in ["labels", "annotations"] {
        let old = before.and_then(|before| before.meta.get(part));
        let new = after.and_then(|after| after.meta.get(part));
        compare(&format!("meta.{part}"), old, new, &mut found);
    }
    found.truncate(MOST);
    let mut room = MAX_BYTES;
    for change in &mut found {
        for value in [&mut change.before, &mut change.after].into_iter().flatten() {
            fit(value, &mut room);
        }
    }
    found
}

/// Compares two objects field by field, as deep as both have the field.
fn compare(
    path: &str,
    before: Option<&Value>,
    after: Option<&Value>,
    found: &mut Vec<AuditChange>,
) {
    let (before, after) = (before.and_then(Value::as_object), after.and_then(Value::as_object));
    let names = after.into_iter().flat_map(Map::keys);
    let gone = before.into_iter().flat_map(Map::keys);
    let gone = gone.filter(|name| after.is_none_or(|after| !after.contains_key(*name)));
    for name in names.chain(gone) {
        let old = before.and_then(|before| before.get(name));
        let new = after.and_then(|after| after.get(name));
        let path = format!("{path}.{name}");
        match (old, new) {
            _ if old == new => {}
            (None, Some(value)) | (Some(value), None) if says_nothing(value) => {}
            (Some(Value::Object(_)), Some(Value::Object(_)))
                if !old.into_iter().chain(new).any(mask::is_sealed) =>
            {
                compare(&path, old, new, found);
            }
            _ if SENSITIVE_FIELDS.contains(&&**name) => {
                let told = |value: Option<&Value>| value?.as_str().map(digest);
                found.push(AuditChange { field: path, before: told(old), after: told(new) });
            }
            _ => found.push(AuditChange { field: path, before: shown(old), after: shown(new) }),
        }
    }
}

fn shown(value: Option<&Value>) -> Option<Value> {
    let mut value = value?.clone();
    mask::mask(&mut value);
    hide(&mut value);
    Some(value)
}

/// The cloud-init fields that often contain passwords and keys.
pub const SENSITIVE_FIELDS: [&str; 3] = ["user_data", "meta_data", "network_config"];

/// Replaces these fields with their length and hash.
fn hide(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match value {
                    Value::String(text) if SENSITIVE_FIELDS.contains(&&**name) => {
                        *value = digest(text);
                    }
                    _ => hide(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(hide),
        _ => {}
    }
}

fn digest(text: &str) -> Value {
    format!("({} bytes, SHA-256 {})", text.len(), entropy::sha256_hex(text)).into()
}

/// Whether a value is empty or false, as most default fields of a new object are.
fn says_nothing(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}

fn fit(value: &mut Value, room: &mut usize) {
    let text = value.to_string();
    if let Some(left) = room.checked_sub(text.len()) {
        *room = left;
    } else {
        *value = digest(&text);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stored(spec: Value) -> Stored {
        Stored { meta: json!({"name": "web"}), spec }
    }

    fn told(before: Option<&Stored>, after: Option<&Stored>) -> Value {
        serde_json::to_value(between(before, after)).unwrap()
    }

    #[test]
    fn only_what_differs_is_told() {
        let old =
            stored(json!({"cpus": 2, "numa": {"policy": "strict", "pinned": false}, "a": [1]}));
        let new = stored(json!({"cpus": 4, "numa": {"policy": "strict", "pinned": true}, "b": ""}));
        let expected = json!([
            {"field": "spec.cpus", "before": 2, "after": 4},
            {"field": "spec.numa.pinned", "before": false, "after": true},
            {"field": "spec.a", "before": [1]},
        ]);
        assert_eq!(told(Some(&old), Some(&new)), expected);
        assert_eq!(told(Some(&old), Some(&old)), json!([]));
    }

    #[test]
    fn a_new_object_tells_what_was_said_and_one_that_goes_what_it_was() {
        let web = stored(json!({"cpus": 2, "image": null, "disks": [], "protected": false}));
        let cpus = |when: &str| json!([{"field": "spec.cpus", when: 2}]);
        assert_eq!(told(None, Some(&web)), cpus("after"));
        assert_eq!(told(Some(&web), None), cpus("before"));
        let mut goes = web.clone();
        goes.meta["deleting"] = "1970-01-01T00:00:00Z".into();
        assert_eq!(told(Some(&web), Some(&goes)), cpus("before"));
    }

    #[test]
    fn secrets_are_told_as_set_wherever_they_stand() {
        let spec = |text: &str| {
            let sealed = json!({"sealed": text});
            stored(json!({"key": sealed, "users": [{"password": sealed}], "in": {"deep": sealed}}))
        };
        let (old, new) = (spec("abc"), spec("def"));
        for (before, after) in [(Some(&old), Some(&new)), (None, Some(&new)), (Some(&old), None)] {
            let told = told(before, after);
            assert_eq!(told.as_array().map(Vec::len), Some(3), "{told}");
            let text = told.to_string();
            assert!(!text.contains("abc") && !text.contains("def"), "{text}");
            assert!(text.contains("{\"set\":true}"), "{text}");
        }
    }

    #[test]
    fn what_a_guest_is_told_is_never_told_on() {
        let spec = |text: &str| stored(json!({"cloud_init": {"user_data": text}}));
        let (old, new) = (spec("passwd: abc"), spec("passwd: def"));
        for (before, after) in [(Some(&old), Some(&new)), (None, Some(&new)), (Some(&old), None)] {
            let text = told(before, after).to_string();
            assert!(text.contains("11 bytes") && !text.contains("passwd"), "{text}");
        }
    }

    #[test]
    fn what_is_too_long_is_told_by_its_hash() {
        let long = stored(json!({"a": "x".repeat(MAX_BYTES), "b": "short"}));
        let told = told(None, Some(&long));
        assert!(told[0]["after"].as_str().unwrap().starts_with("(8194 bytes, SHA-256 "), "{told}");
        assert_eq!(told[1]["after"], "short");
    }
}
