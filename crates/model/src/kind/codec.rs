//! Compiles the serde code of each kind once, in this crate.
//!
//! A generic function is compiled in every crate that calls it, unless a dependency has already
//! compiled it for the same types. The registry refers to these functions for each kind, so the
//! API, the CLI, the controllers and the agent share one copy. Crates that are built at
//! `opt-level = 3` still compile their own.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::json;

/// Decodes JSON as one type and encodes it again. Each function returns `None` for invalid input.
#[derive(Debug)]
pub struct Codec {
    /// As the store does.
    pub text: fn(&str) -> Option<String>,
    /// As the API and the CLI do.
    pub value: fn(&Value) -> Option<Value>,
}

impl Codec {
    pub(super) const fn for_type<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            text: |text| serde_json::to_string(&serde_json::from_str::<T>(text).ok()?).ok(),
            value: |value| serde_json::to_value(json::read::<T>(value).ok()?.value).ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::KindId;

    #[test]
    fn the_store_and_the_api_read_a_spec_alike() {
        let codec = &KindId::Vm.info().spec_codec;
        let spec = json!({"memory": "2GiB", "disks": [{"name": "root", "bus": "sata"}]});
        let stored = (codec.text)(&spec.to_string()).unwrap();
        let sent = (codec.value)(&spec).unwrap();
        assert_eq!(sent["memory"], 2_u64 << 30);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&stored).unwrap(), sent);
    }
}
