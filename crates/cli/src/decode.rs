//! Decodes API responses into the `model` types.
//!
//! A response stays JSON until a command reads it, so `-o json`, `-o yaml` and `edit` keep the
//! fields that this version does not know, and work even if the response does not decode.

use novacron_model::{Meta, Object, Vm, json};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::failure::{Failure, Result};
use crate::partial::field;

/// Decodes a response. Unknown fields are ignored; an unknown enum value is an error.
pub fn decode<T: DeserializeOwned>(value: &Value) -> Result<T> {
    json::read(value).map(|decoded| decoded.value).map_err(|error| undecodable(&error.message))
}

fn undecodable(reason: &str) -> Failure {
    Failure::failed(format!("cannot decode the server's response: {reason}"))
        .hint("the server may be newer than this client; compare them with `novacron version`")
}

/// The metadata of an object of any kind, even one that does not decode.
pub fn object_meta(object: &Value) -> &Value {
    // All kinds have the same metadata.
    field!(Object<Vm>, meta).get(object)
}

/// The name of an object of any kind, even one that does not decode.
pub fn object_name(object: &Value) -> Option<&str> {
    field!(Meta, name).get(object_meta(object)).as_str()
}

/// Decodes an object for a test, adding the metadata that `object` leaves out.
#[cfg(test)]
pub fn fixture<K: novacron_model::Kind>(mut object: Value) -> Object<K> {
    for (field, default) in [
        ("name", Value::from("test")),
        ("uid", uuid::Uuid::nil().to_string().into()),
        ("generation", 1.into()),
        ("created", "1970-01-01T00:00:00Z".into()),
    ] {
        if object["meta"][field].is_null() {
            object["meta"][field] = default;
        }
    }
    decode(&object).unwrap()
}
