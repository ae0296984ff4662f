//! Names: DNS labels (RFC 1123), unique in their scope, never changed.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Error, Result};

/// A DNS label: 1 to 63 of `a-z`, `0-9`, `-`, starting and ending with a letter or digit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, ToSchema)]
#[serde(transparent)]
#[schema(value_type = String, pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$", example = "web")]
pub struct Name(String);

impl Name {
    pub fn new(text: impl Into<String>) -> Result<Self> {
        let text = text.into();
        if is_label(&text) {
            return Ok(Self(text));
        }
        Err(Error::invalid("meta.name", format!("\"{}\" is not a name", sanitize(&text)))
            .hint("use 1 to 63 of a-z, 0-9 and -, starting and ending with a letter or digit"))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn is_label(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let bytes = text.as_bytes();
    matches!(bytes.len(), 1..=63)
        && bytes.iter().all(|byte| plain(*byte) || *byte == b'-')
        && plain(bytes[0])
        && plain(bytes[bytes.len() - 1])
}

/// Truncates an untrusted name and replaces control characters, for use in messages.
fn sanitize(text: &str) -> String {
    text.chars().take(64).map(|c| if c.is_control() { '?' } else { c }).collect()
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

impl AsRef<str> for Name {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl std::str::FromStr for Name {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::new(text)
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        Self::new(text).map_err(|error| {
            serde::de::Error::custom(format!("{error}; {}", error.hint.clone().unwrap_or_default()))
        })
    }
}

/// Serializes an absent name as a placeholder, for a field in which released clients expect a name.
pub(crate) mod or_placeholder {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::Name;

    const PLACEHOLDER: &str = "novacron-none";

    #[expect(clippy::ref_option, reason = "serde passes a reference to the field")]
    pub fn serialize<S: Serializer>(name: &Option<Name>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(name.as_ref().map_or(PLACEHOLDER, Name::as_str))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Name>, D::Error> {
        Ok(Some(Name::deserialize(from)?).filter(|name| name.as_str() != PLACEHOLDER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_dns_labels() {
        for good in ["a", "0", "web", "web-1", &"a".repeat(63)] {
            assert!(Name::new(good).is_ok(), "{good}");
        }
        for bad in ["", "-a", "a-", "A", "a.b", "a/b", "../x", "a b", "ä", "a\0", &"a".repeat(64)]
        {
            assert!(Name::new(bad).is_err(), "{bad:?}");
        }
    }
}
