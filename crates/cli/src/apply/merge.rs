//! Combines a document with the stored object. Fields that the document omits keep their values, so
//! the server's defaults do not count as changes.

use novacron_model::Secret;
use serde_json::{Value, json};

/// `stored` with the fields of `given`. `null` removes a field.
pub fn overlay(stored: &Value, given: &Value) -> Value {
    match (stored, given) {
        (Value::Object(stored), Value::Object(given)) => {
            let mut merged = stored.clone();
            for (name, value) in given {
                if value.is_null() {
                    merged.remove(name);
                } else {
                    let old = stored.get(name).unwrap_or(&Value::Null);
                    merged.insert(name.clone(), overlay(old, value));
                }
            }
            Value::Object(merged)
        }
        (Value::Array(stored), Value::Array(given)) => {
            given.iter().enumerate().map(|(n, item)| overlay_item(stored, n, item)).collect()
        }
        _ => given.clone(),
    }
}

/// A named list item is merged with the stored item of that name. An unnamed one has no identity,
/// so it must not inherit from a different item that was in its place.
fn overlay_item(stored: &[Value], position: usize, given: &Value) -> Value {
    let old = match given.get("name") {
        Some(name) => stored.iter().find(|old| old.get("name") == Some(name)),
        None => stored.get(position).filter(|old| contains(old, given)),
    };
    old.map_or_else(|| given.clone(), |old| overlay(old, given))
}

/// Whether `stored` already has every value in `given`.
pub fn contains(stored: &Value, given: &Value) -> bool {
    overlay(stored, given) == *stored
}

/// Whether `patch` replaces a secret. Secrets cannot be read back, so no diff shows the change.
pub fn replaces_secret(stored: &Value, patch: &Value) -> bool {
    match patch {
        Value::String(_) => *stored == json!(Secret::Set { set: true }),
        Value::Object(fields) => {
            fields.iter().any(|(name, value)| replaces_secret(&stored[name], value))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_defaults_are_not_changes() {
        let port = json!({"address": "0.0.0.0", "host": 1, "guest": 2});
        let stored = json!({"cpus": 1, "nics": [{"network": "default", "ports": [port]}]});
        assert!(contains(&stored, &json!({"nics": [{"ports": [{"host": 1, "guest": 2}]}]})));
        let other = json!([{"ports": [{"host": 3, "guest": 2}]}]);
        let merged = overlay(&stored, &json!({"cpus": null, "nics": other}));
        assert_eq!(merged, json!({"nics": other}), "another port does not inherit the address");
    }

    #[test]
    fn only_plain_text_replaces_a_secret() {
        let stored = json!({"a": {"password": {"set": true}, "user": "x"}});
        assert!(replaces_secret(&stored, &json!({"a": {"password": "new"}})));
        assert!(!replaces_secret(&stored, &json!({"a": {"user": "y"}})));
    }
}
