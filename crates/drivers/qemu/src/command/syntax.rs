//! The `key=value` syntax of options, for QEMU versions that do not accept JSON there.

use serde_json::Value;

use super::escape_commas;

/// Formats a flat JSON object. A list of `{"str": …}` items repeats its key.
pub(super) fn key_values(object: &Value) -> String {
    let mut pairs = Vec::new();
    for (key, value) in object.as_object().into_iter().flatten() {
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        for value in values {
            let text = match value.get("str").unwrap_or(value) {
                Value::String(text) => escape_commas(text),
                Value::Bool(on) => if *on { "on" } else { "off" }.to_owned(),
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
