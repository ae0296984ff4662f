//! The `key=value` syntax of options, for QEMU versions that do not accept JSON there.

use serde_json::Value;

use super::escape_commas;

/// Formats a flat JSON object. A list of `{"str": …}` items repeats its key.
pub(super) fn key_values(object: &Value) -> String {
    let Some(fields) = object.as_object() else { return String::new() };

    let mut pairs = Vec::new();
    for (key, value) in fields {
        let values = match value {
            Value::Array(list) => list.as_slice(),
            scalar => std::slice::from_ref(scalar),
        };
        for value in values {
            let text = match value.get("str").unwrap_or(value) {
                Value::String(text) => escape_commas(text),
                Value::Bool(true) => "on".to_owned(),
                Value::Bool(false) => "off".to_owned(),
                other => other.to_string(),
            };
            pairs.push(format!("{key}={text}"));
        }
    }
    pairs.join(",")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_repeat_their_key_and_commas_are_escaped() {
        let netdev = json!({"a": [{"str": "x"}, {"str": "y,z"}], "b": [], "c": true, "d": 2});
        assert_eq!(key_values(&netdev), "a=x,a=y,,z,c=on,d=2");
    }
}
