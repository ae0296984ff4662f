//! A project's key: its printable form, and the hashing and encryption derived from it.

use std::fmt::{self, Write};
use std::str::FromStr;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::chunk::ChunkId;
use crate::{Error, Result};

const PREFIX: &str = "novacron-backup-key-1:";
/// The size of the random salt with which a sealed blob starts.
pub(crate) const SALT_SIZE: usize = 24;
/// The bytes that sealing adds: the salt and the authentication tag.
pub(crate) const SEAL_OVERHEAD: usize = SALT_SIZE + 16;

/// The secret of one project. It also determines the project's namespace in a repository.
///
/// [`Key::export`] prints it and `str::parse` reads it back.
#[derive(Clone, PartialEq, Eq)]
pub struct Key([u8; 32]);

impl Key {
    /// Creates a random key.
    pub fn generate() -> Result<Self> {
        random().map(Self)
    }

    /// The key as one printable line with a checksum.
    pub fn export(&self) -> String {
        let bytes = [&self.0[..], &self.checksum()[..4]].concat();
        let groups: Vec<String> = bytes.chunks(4).map(hex).collect();
        format!("{PREFIX}{}", groups.join("-"))
    }

    /// The name of the key's namespace. It is not secret, and serves as the key's fingerprint.
    pub fn namespace_id(&self) -> String {
        hex(&blake3::derive_key("novacron-backup 1 namespace", &self.0)[..16])
    }

    fn checksum(&self) -> [u8; 32] {
        blake3::derive_key("novacron-backup 1 key checksum", &self.0)
    }
}

impl FromStr for Key {
    type Err = Error;

    /// Ignores case, white space and a byte order mark.
    fn from_str(text: &str) -> Result<Self> {
        let invalid = |why: &str| Error::Invalid(format!("the backup key {why}"));

        let mut text = text.to_ascii_lowercase();
        text.retain(|c| !c.is_whitespace() && c != '\u{feff}');
        let body = text
            .strip_prefix(PREFIX)
            .ok_or_else(|| invalid(&format!("must start with \"{PREFIX}\"")))?;

        let digits: Option<Vec<u32>> =
            body.chars().filter(|c| *c != '-').map(|c| c.to_digit(16)).collect();
        let digits = digits
            .filter(|digits| digits.len() == 72)
            .ok_or_else(|| invalid("must have 72 hexadecimal digits; copy the whole key"))?;

        // The key's 32 bytes are followed by 4 bytes of checksum.
        let bytes: Vec<u8> = digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect();
        let key = Self(std::array::from_fn(|at| bytes[at]));
        if key.checksum()[..4] != bytes[32..] {
            return Err(invalid("has a wrong checksum; check it for a typing error"));
        }
        Ok(key)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.namespace_id())
    }
}

/// The subkeys of a [`Key`].
#[derive(Clone)]
pub(crate) struct Cipher {
    identity: [u8; 32],
    encryption: [u8; 32],
}

impl Cipher {
    pub fn new(key: &Key) -> Self {
        Self {
            identity: blake3::derive_key("novacron-backup 1 chunk id", &key.0),
            encryption: blake3::derive_key("novacron-backup 1 encryption", &key.0),
        }
    }

    pub fn chunk_id(&self, data: &[u8]) -> ChunkId {
        let mut id = [0; 16];
        id.copy_from_slice(&blake3::keyed_hash(&self.identity, data).as_bytes()[..16]);
        id
    }

    /// Encrypts the concatenation of `parts`, bound to `context`.
    pub fn seal(&self, context: &[u8], parts: &[&[u8]]) -> Result<Vec<u8>> {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let mut blob = Vec::with_capacity(length + SEAL_OVERHEAD);
        blob.extend_from_slice(&random::<SALT_SIZE>()?);
        for part in parts {
            blob.extend_from_slice(part);
        }

        let (salt, body) = blob.split_at_mut(SALT_SIZE);
        let tag = self
            .blob_key(salt)
            .and_then(|key| key.seal_in_place_separate_tag(nonce(), Aad::from(context), body).ok())
            .ok_or_else(|| Error::Internal("encryption failed".into()))?;
        blob.extend_from_slice(tag.as_ref());
        Ok(blob)
    }

    /// Decrypts a blob. Returns `None` unless it was sealed with this key and `context`.
    pub fn open(&self, context: &[u8], blob: &[u8]) -> Option<Vec<u8>> {
        let (salt, body) = blob.split_at_checked(SALT_SIZE)?;
        let mut body = body.to_vec();
        let key = self.blob_key(salt)?;

        let length = key.open_in_place(nonce(), Aad::from(context), &mut body).ok()?.len();
        body.truncate(length);
        Some(body)
    }

    /// Each blob has its own AES key, so GCM's limit of 2^32 random nonces does not apply.
    fn blob_key(&self, salt: &[u8]) -> Option<LessSafeKey> {
        let key = blake3::keyed_hash(&self.encryption, salt);
        UnboundKey::new(&AES_256_GCM, key.as_bytes()).ok().map(LessSafeKey::new)
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| Error::Internal("the random number generator failed".into()))?;
    Ok(bytes)
}

/// 32 random hexadecimal digits.
pub(crate) fn random_name() -> Result<String> {
    Ok(hex(&random::<16>()?))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    text
}
