//! The keys of encrypted volumes, and their rotation.
//!
//! The volume's node generates the key, and stores it before it creates the file. A rotation keeps
//! a stored key that opens the file after every step:
//!
//! ```text
//!  store `next` ─▶ add it to the LUKS header ─▶ make it `current` ─▶ erase the old one ─▶ report
//! ```

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::volume::{VolumeSpec, VolumeStatus};
use crate::error::Error;
use crate::kind::{Verb, VerbResponse};
use crate::secret::Secret;
use crate::units::Time;

/// The section with a volume's [`StoredKeys`], which the API never returns. Writer: the agent of
/// `location.node`.
pub const KEYS: &str = "keys";
/// The section with [`VolumeStatus::encryption`].
pub const REPORT: &str = "encryption";
/// The section with [`VolumeStatus::key_rotation`].
pub const ROTATION: &str = "key_rotation";

pub(super) const ROTATE_VERB: Verb = Verb::new(
    "rotate-key",
    "Replaces the key of an encrypted volume, also while its VM runs.",
    None,
    VerbResponse::Task,
);

/// The plain text of each secret is [`prefix`], and then a [`VolumeKey`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredKeys {
    pub current: Secret,
    /// The key that a rotation is adding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Secret>,
    /// The key that a rotation is erasing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Secret>,
}

/// Ties a secret to one volume, so that a worker can have only the keys of its own decrypted.
pub fn prefix(volume: Uuid) -> String {
    format!("key of volume {volume}:")
}

/// The state of a volume's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeEncryption {
    /// When the key was generated.
    pub key_created_at: Time,
    /// The task of the last rotation that has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Uuid>,
    /// Why the requested rotation has not finished. The node keeps trying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
}

/// The passphrase in a volume's LUKS header: 256 random bits, as text.
#[derive(Clone, PartialEq, Eq)]
pub struct VolumeKey(String);

impl VolumeKey {
    pub fn new(text: String) -> Self {
        Self(text)
    }

    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for VolumeKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("VolumeKey(…)")
    }
}

impl VolumeSpec {
    pub fn is_encrypted(&self) -> bool {
        self.encrypted == Some(true)
    }
}

impl VolumeStatus {
    /// The task of the key rotation that has not finished yet.
    pub fn pending_key_rotation(&self) -> Option<Uuid> {
        let finished = self.encryption.as_ref().and_then(|encryption| encryption.rotation);
        self.key_rotation.filter(|task| finished != Some(*task))
    }
}
