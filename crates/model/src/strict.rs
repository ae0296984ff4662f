//! Strict JSON decoding: unknown fields are rejected, and every error names the offending field.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{Code, Error, Result};
use crate::json;

/// Decodes untrusted input. Enum values may differ in case and in `-` for `_`.
pub fn decode<T: DeserializeOwned>(sent: &Value) -> Result<T> {
    let decoded = json::read(sent).map_err(|error| field_error(&error.path, &error.message))?;
    check_against_schema(sent, decoded.unknown_field.as_deref())?;
    Ok(decoded.value)
}

/// Refuses input that serde accepts but the OpenAPI schema does not.
fn check_against_schema(sent: &Value, unknown_field: Option<&str>) -> Result<()> {
    if let Some(path) = find_wide_integer(sent) {
        return Err(field_error(path.trim_start_matches('.'), "the number is too large"));
    }
    let Some(path) = unknown_field.map(clean_path) else { return Ok(()) };
    Err(Error::invalid(path.clone(), format!("there is no field {path}"))
        .hint("/v1/openapi.json lists the fields"))
}

/// The path of an integer that is wider than 63 bits, with a dot before each field name.
fn find_wide_integer(value: &Value) -> Option<String> {
    match value {
        Value::Number(number) if number.is_u64() && !number.is_i64() => Some(String::new()),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(index, item)| Some(format!("[{index}]{}", find_wide_integer(item)?))),
        Value::Object(fields) => fields
            .iter()
            .find_map(|(name, field)| Some(format!(".{name}{}", find_wide_integer(field)?))),
        _ => None,
    }
}

fn field_error(path: &str, message: &str) -> Error {
    let path = clean_path(path);
    let missing = message.strip_prefix("missing field `").and_then(|rest| rest.split('`').next());
    let field = match (path.as_str(), missing) {
        ("", Some(missing)) => missing.to_owned(),
        (path, Some(missing)) => format!("{path}.{missing}"),
        (path, None) => path.to_owned(),
    };
    if field.is_empty() {
        return Error::new(Code::Invalid, message);
    }
    Error::invalid(field.clone(), format!("{field}: {message}"))
}

/// Removes control characters from a path and truncates it.
fn clean_path(path: &str) -> String {
    path.chars().filter(|c| !c.is_control()).take(256).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::compute::vm::VmSpec;

    #[test]
    fn enum_values_and_sizes_are_read_as_people_write_them() {
        let typed = json!({"firmware": "UEFI-Secure", "restart": "on-failure", "memory": "4Gi",
            "disks": [{"name": "root", "bus": "SATA"}], "notes": "UEFI"});
        let plain = json!({"firmware": "uefi_secure", "restart": "on_failure",
            "memory": 1_u64 << 32, "disks": [{"name": "root", "bus": "sata"}], "notes": "UEFI"});
        assert_eq!(decode::<VmSpec>(&typed).unwrap(), decode::<VmSpec>(&plain).unwrap());
        let error = decode::<VmSpec>(&json!({"firmware": "efi"})).unwrap_err();
        assert_eq!(error.field.as_deref(), Some("firmware"));
    }

    #[test]
    fn an_integer_that_is_wider_than_63_bits_is_refused() {
        let sent = json!({"disks": [{"name": "root", "size": 1_u64 << 63}]});
        let error = decode::<VmSpec>(&sent).unwrap_err();
        assert_eq!(error.message, "disks[0].size: the number is too large");
    }
}
