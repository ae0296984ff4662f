//! Converts values to and from Terraform's `MessagePack` form, which is read by its type.

use novacron_client::failure::{Failure, Result};
use rmpv::Value as Packed;
use serde_json::Value;

use super::messages::DynamicValue;
use crate::schema::Type;
use crate::value::{is_unknown, unknown};

pub fn decode(ty: &Type, value: Option<&DynamicValue>) -> Result<Value> {
    let Some(value) = value.filter(|value| !value.msgpack.is_empty()) else {
        return Ok(Value::Null);
    };

    let packed = rmpv::decode::read_value(&mut value.msgpack.as_slice());
    let invalid = |error| Failure::failed(format!("Terraform sent an invalid value: {error}"));
    Ok(unpack(ty, packed.map_err(invalid)?))
}

/// Adds the attributes that `value` lacks as null, and drops those that the type lacks.
pub fn encode(ty: &Type, value: &Value) -> DynamicValue {
    let mut msgpack = Vec::new();
    // Writing to a vector cannot fail.
    let _ = rmpv::encode::write_value(&mut msgpack, &pack(ty, value));
    DynamicValue { msgpack }
}

fn unpack(ty: &Type, packed: Packed) -> Value {
    match packed {
        Packed::Ext(..) => unknown(),
        Packed::Boolean(flag) => flag.into(),
        Packed::Integer(number) => number.as_i64().map_or(number.as_u64().into(), Value::from),
        Packed::F32(number) => f64::from(number).into(),
        Packed::F64(number) => number.into(),
        // A number that no float holds exactly, such as 0.1, is sent as text.
        Packed::String(text) if matches!(ty, Type::Number) => {
            text.as_str().and_then(|text| text.parse::<f64>().ok()).into()
        }
        Packed::String(text) => text.into_str().into(),
        Packed::Array(items) => items.into_iter().map(|item| unpack(ty.member(""), item)).collect(),
        Packed::Map(entries) => {
            let unpack_entry = |(key, value): (Packed, Packed)| {
                let key = key.as_str().unwrap_or_default().to_owned();
                let value = unpack(ty.member(&key), value);
                (key, value)
            };
            entries.into_iter().map(unpack_entry).collect()
        }
        Packed::Nil | Packed::Binary(_) => Value::Null,
    }
}

fn pack(ty: &Type, value: &Value) -> Packed {
    let entry = |key: &str| (Packed::from(key), pack(ty.member(key), &value[key]));
    match (ty, value) {
        _ if is_unknown(value) => Packed::Ext(0, vec![0]),
        (Type::Object(attributes), Value::Object(_)) => {
            Packed::Map(attributes.iter().map(|attribute| entry(&attribute.name)).collect())
        }
        (Type::Map(_), Value::Object(entries)) => {
            Packed::Map(entries.keys().map(|key| entry(key)).collect())
        }
        (Type::List(item), Value::Array(items)) => {
            Packed::Array(items.iter().map(|value| pack(item, value)).collect())
        }
        (Type::Bool, Value::Bool(flag)) => (*flag).into(),
        (Type::Number, Value::Number(number)) => {
            number.as_i64().map_or_else(|| number.to_string().into(), Packed::from)
        }
        (Type::Text(_), Value::String(text)) => text.as_str().into(),
        _ => Packed::Nil,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fractions_and_unknown_values_survive() {
        let ty = Type::List(Box::new(Type::Number));
        let value = json!([0.1, -3, null, unknown()]);
        assert_eq!(decode(&ty, Some(&encode(&ty, &value))).unwrap(), value);
    }
}
