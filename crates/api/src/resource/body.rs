//! Strict decoding of JSON request bodies.

use novacron_model::strict;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::problem::{ApiError, ApiResult};

/// Decodes a request body.
pub fn strict<T: DeserializeOwned>(body: &Value) -> ApiResult<T> {
    strict::decode(body).map_err(ApiError::malformed)
}

/// Decodes a patched object. The request was well-formed, so errors are semantic (422).
pub fn strict_merged<T: DeserializeOwned>(merged: &Value) -> ApiResult<T> {
    strict::decode(merged).map_err(ApiError::from)
}

/// Converts whole floats to integers: in JSON `2.0` equals `2`, and some clients send it.
pub fn whole_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(whole_numbers),
        Value::Object(fields) => fields.values_mut().for_each(whole_numbers),
        Value::Number(number) if number.is_f64() => {
            // Up to 2^53 every integer has its own float.
            let float = number.as_f64().filter(|float| float.fract() == 0.0 && float.abs() < 9e15);
            if let Some(whole) = float.and_then(|float| format!("{float:.0}").parse::<i64>().ok()) {
                *value = whole.into();
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use novacron_model::Vm;
    use novacron_model::request::Draft;
    use serde_json::json;

    use super::*;

    fn field_at_fault(body: &Value) -> Option<String> {
        strict::<Draft<Vm>>(body).err().and_then(|api_error| api_error.error.field)
    }

    #[test]
    fn errors_name_the_field() {
        let meta = json!({ "name": "web" });
        let with = |spec: Value| field_at_fault(&json!({ "meta": meta, "spec": spec }));
        assert_eq!(with(json!({})), None);
        assert_eq!(with(json!({ "cpus": "two" })).as_deref(), Some("spec.cpus"));
        assert_eq!(with(json!({ "cpu": 2 })).as_deref(), Some("spec.cpu"));
        assert_eq!(
            with(json!({ "disks": [{ "name": "a" }, { "name": "b", "sise": 1 }] })).as_deref(),
            Some("spec.disks[1].sise")
        );
        assert_eq!(with(json!({ "disks": [{}] })).as_deref(), Some("spec.disks[0].name"));
        assert_eq!(
            with(json!({ "cloud_init": { "hostnam": "x" } })).as_deref(),
            Some("spec.cloud_init.hostnam")
        );
        assert_eq!(with(json!({ "disks": [["root"]] })).as_deref(), Some("spec.disks[0]"));
        assert_eq!(with(json!({ "cloud_init": [] })).as_deref(), Some("spec.cloud_init"));
        assert_eq!(with(json!([])).as_deref(), Some("spec"));
        assert_eq!(with(json!({ "image": "../x" })).as_deref(), Some("spec.image"));
        assert_eq!(field_at_fault(&json!({ "meta": meta })).as_deref(), Some("spec"));
    }

    #[test]
    fn a_large_whole_float_keeps_its_value() {
        let mut value = serde_json::from_str("[3938720821728262.0, 8999999999999999.0]").unwrap();
        whole_numbers(&mut value);
        assert_eq!(value, json!([3_938_720_821_728_262_u64, 8_999_999_999_999_999_u64]));
    }
}
