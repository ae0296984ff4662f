//! The WireGuard tunnels that carry VXLAN and replication traffic between nodes.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Error;

/// The UDP port of the tunnel between the nodes' cluster addresses.
pub const CLUSTER_PORT: u16 = 7602;
/// The UDP port of the tunnel between their data addresses.
pub const DATA_PORT: u16 = 7603;
/// The section of a member with its [`WireGuardStatus`].
pub const SECTION: &str = "wireguard";

/// A node's end of the encrypted overlay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WireGuardStatus {
    /// The key with which the other nodes encrypt for this one, in Base64. The private key never
    /// leaves the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub public_key: Option<PublicKey>,
    /// Why traffic to some or all nodes is dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// 32 bytes in canonical Base64. `wg` rejects a whole configuration for one key in another form.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct PublicKey(String);

impl TryFrom<String> for PublicKey {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
        match text.as_bytes() {
            // The last digit holds four bits of the key and two of padding.
            [digits @ .., last, b'=']
                if digits.len() == 42
                    && digits.iter().all(is_digit)
                    && b"AEIMQUYcgkosw048".contains(last) =>
            {
                Ok(Self(text))
            }
            _ => Err(Error::invalid("public_key", "a WireGuard key must be 32 bytes in Base64")),
        }
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_canonical_key_is_accepted() {
        let digits = "a".repeat(42);
        assert!(PublicKey::try_from(format!("{digits}A=")).is_ok());
        let with_a_line_break = format!("{}\nA=", "a".repeat(41));
        for text in [format!("{digits}B="), format!("{digits}AA"), with_a_line_break, "=".into()] {
            assert!(serde_json::from_value::<PublicKey>(text.into()).is_err());
        }
    }
}
