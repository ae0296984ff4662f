//! Strict JSON decoding: unknown fields are rejected, and every error names the offending field.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Path, Segment};

use crate::error::{Code, Error, Result};
use crate::text::same_keyword;

/// How many enum values of one input are respelled. Each costs another pass over the input.
const RESPELLINGS_MAX: usize = 32;

/// Decodes untrusted input. Enum values may differ in case and in `-` for `_`.
pub fn decode<T: Serialize + DeserializeOwned>(mut sent: Value) -> Result<T> {
    let mut respelled = 0;
    let (value, unknown): (T, _) = loop {
        let mut track = serde_path_to_error::Track::new();
        let mut unknown = None;
        let tracked = serde_path_to_error::Deserializer::new(sent.clone(), &mut track);
        let decoded = serde_ignored::deserialize(tracked, |path| {
            unknown.get_or_insert_with(|| bracket_indexes(&clean_path(&path.to_string())));
        });
        let message = match decoded {
            Ok(value) => break (value, unknown),
            Err(error) => error.to_string(),
        };
        let path = track.path();
        if respelled == RESPELLINGS_MAX || respell(&mut sent, &path, &message).is_none() {
            return Err(field_error(&path.to_string(), &message));
        }
        respelled += 1;
    };
    let read = serde_json::to_value(&value).unwrap_or_default();
    if let Some((path, what)) = find_schema_violation(&sent, &read, "") {
        return Err(field_error(&path, what));
    }
    match unknown {
        None => Ok(value),
        Some(path) => Err(Error::invalid(path.clone(), format!("there is no field {path}"))
            .hint("/v1/openapi.json lists the fields")),
    }
}

/// Replaces the string at `path` with the variant that it spells differently. serde reveals an
/// enum's variants only in its error message.
fn respell(input: &mut Value, path: &Path, message: &str) -> Option<()> {
    let value = path.iter().try_fold(input, |value, segment| match segment {
        Segment::Seq { index } => value.get_mut(*index),
        Segment::Map { key } | Segment::Enum { variant: key } => value.get_mut(key.as_str()),
        Segment::Unknown => Some(value),
    })?;
    let given = value.as_str()?;
    let variants = message.strip_prefix(&format!("unknown variant `{given}`, expected"))?;
    let variant = variants.split('`').skip(1).step_by(2).find(|name| same_keyword(name, given))?;
    *value = variant.into();
    Some(())
}

/// Finds input that serde accepts but the OpenAPI schema does not: an array in place of an object,
/// or an integer wider than 63 bits.
fn find_schema_violation(sent: &Value, read: &Value, path: &str) -> Option<(String, &'static str)> {
    match (sent, read) {
        (Value::Array(_), Value::Object(_)) => {
            Some((path.to_owned(), "expected an object, found an array"))
        }
        (Value::Number(number), _) if number.is_u64() && !number.is_i64() => {
            Some((path.to_owned(), "the number is too large"))
        }
        (Value::Array(sent), Value::Array(read)) => {
            let mut pairs = sent.iter().zip(read).enumerate();
            pairs.find_map(|(n, (sent, read))| {
                find_schema_violation(sent, read, &format!("{path}[{n}]"))
            })
        }
        (Value::Object(sent), Value::Object(read)) => sent.iter().find_map(|(name, sent)| {
            let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
            find_schema_violation(sent, read.get(name).unwrap_or(&Value::Null), &path)
        }),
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

/// Removes the markers of optional values from a path and truncates it.
fn clean_path(path: &str) -> String {
    let parts = path.split('.').filter(|part| *part != "?" && !part.is_empty());
    let path = parts.collect::<Vec<_>>().join(".");
    path.chars().filter(|c| !c.is_control()).take(256).collect()
}

/// `disks.1.size` → `disks[1].size`.
fn bracket_indexes(path: &str) -> String {
    let mut out = String::new();
    for part in path.split('.') {
        if !out.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()) {
            out.extend(["[", part, "]"]);
            continue;
        }
        if !out.is_empty() {
            out.push('.');
        }
        out.push_str(part);
    }
    out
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
        assert_eq!(decode::<VmSpec>(typed).unwrap(), decode::<VmSpec>(plain).unwrap());
        let error = decode::<VmSpec>(json!({"firmware": "efi"})).unwrap_err();
        assert_eq!(error.field.as_deref(), Some("firmware"));
    }
}
