//! The join token string that an operator copies to a new node. It encodes a member's address, the
//! CA fingerprint and the token's secret. A site's token has the same form with another prefix.
//!
//! ```text
//!  novacron-join- base64url( version 1 | CA's SHA-256, 32 bytes | length of the secret, 1 byte |
//!                            secret | address | first 4 bytes of the SHA-256 over all before )
//! ```
//!
//! The checksum distinguishes a truncated or mistyped string from a token that the cluster does not
//! know.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};

use crate::cluster::member::check_address;
use crate::error::{Code, Error, Result};

pub const PREFIX: &str = "novacron-join-";
const VERSION: u8 = 1;
const CHECKSUM_BYTES: usize = 4;
const HASH_BYTES: usize = 32;

/// What a token is for.
#[derive(Debug, Clone, Copy)]
pub struct TokenKind {
    prefix: &'static str,
    noun: &'static str,
    /// The command that prints such a token, and where it is run.
    command: &'static str,
    place: &'static str,
}

impl TokenKind {
    pub const JOIN: Self = Self {
        prefix: PREFIX,
        noun: "join token",
        command: "novacron cluster token create",
        place: "on a member",
    };
    pub const SITE: Self = Self {
        prefix: "novacron-site-",
        noun: "site token",
        command: "novacron site token create",
        place: "at the other site",
    };
}

#[derive(Clone, PartialEq, Eq)]
pub struct JoinString {
    /// `HOST:PORT` of a member.
    pub address: String,
    /// SHA-256 of the cluster's CA certificate, as lower-case hex.
    pub fingerprint: String,
    pub secret: String,
}

impl JoinString {
    /// Accepts a fingerprint in upper or lower case, with or without colons.
    pub fn new(address: &str, fingerprint: &str, secret: &str) -> Result<Self> {
        check_address("address", address)?;
        let fingerprint = fingerprint.replace(':', "").to_ascii_lowercase();
        if unhex(&fingerprint).is_none() {
            return Err(Error::invalid("fingerprint", "a fingerprint is a SHA-256 in hex"));
        }
        if !matches!(secret.len(), 1..=255) {
            return Err(Error::invalid("secret", "a secret has 1 to 255 bytes"));
        }
        Ok(Self { address: address.to_owned(), fingerprint, secret: secret.to_owned() })
    }

    /// Returns `None` if a field is not as [`Self::new`] requires.
    pub fn encode(&self, kind: TokenKind) -> Option<String> {
        let mut bytes = vec![VERSION];
        bytes.extend(unhex(&self.fingerprint)?);
        bytes.push(u8::try_from(self.secret.len()).ok()?);
        bytes.extend(self.secret.as_bytes());
        bytes.extend(self.address.as_bytes());
        let sum = checksum(&bytes);
        bytes.extend(sum);
        Some(format!("{}{}", kind.prefix, URL_SAFE_NO_PAD.encode(bytes)))
    }

    pub fn decode(text: &str, kind: TokenKind) -> Result<Self> {
        let TokenKind { prefix, noun, command, place } = kind;
        let body = text.trim().strip_prefix(prefix).ok_or_else(|| {
            Error::new(Code::Invalid, format!("a {noun} begins with {prefix}"))
                .hint(format!("`{command}` {place} prints one"))
        })?;
        let damaged = || {
            Error::new(Code::Invalid, format!("the {noun} is truncated or mistyped"))
                .hint(format!("copy the whole line that `{command}` has printed"))
        };

        let bytes = URL_SAFE_NO_PAD.decode(body).map_err(|_| damaged())?;
        let split = bytes.len().checked_sub(CHECKSUM_BYTES).ok_or_else(damaged)?;
        let (content, sum) = bytes.split_at(split);
        if checksum(content) != sum {
            return Err(damaged());
        }

        let (version, content) = content.split_first().ok_or_else(damaged)?;
        if *version != VERSION {
            let message = format!("the {noun} has unsupported format version {version}");
            return Err(Error::unsupported(message)
                .hint("run the version of NovaCron that the cluster runs"));
        }

        let (fingerprint, content) = content.split_at_checked(HASH_BYTES).ok_or_else(damaged)?;
        let (length, content) = content.split_first().ok_or_else(damaged)?;
        let parts = content.split_at_checked(usize::from(*length)).ok_or_else(damaged)?;
        let utf8 = |part| std::str::from_utf8(part).map_err(|_| damaged());
        Self::new(utf8(parts.1)?, &hex(fingerprint), utf8(parts.0)?)
    }
}

/// Never shows the secret.
impl fmt::Debug for JoinString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinString")
            .field("address", &self.address)
            .field("fingerprint", &self.fingerprint)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for JoinString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.encode(TokenKind::JOIN).ok_or(fmt::Error)?)
    }
}

impl FromStr for JoinString {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Self::decode(text, TokenKind::JOIN)
    }
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut sum = [0; CHECKSUM_BYTES];
    sum.copy_from_slice(&Sha256::digest(bytes)[..CHECKSUM_BYTES]);
    sum
}

fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    nibbles.map(|nibble| char::from(DIGITS[usize::from(nibble)])).collect()
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let digits = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !digits || text.len() != 2 * HASH_BYTES {
        return None;
    }
    (0..HASH_BYTES)
        .map(|index| u8::from_str_radix(&text[2 * index..2 * index + 2], 16).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn join_string() -> JoinString {
        let fingerprint = "AB:".repeat(31) + "cd";
        JoinString::new("10.0.0.1:7601", &fingerprint, "s3cret").unwrap()
    }

    #[test]
    fn join_string_round_trips() {
        let text = join_string().to_string();
        assert!(text.starts_with(PREFIX) && text.len() < 110, "{text}");
        assert_eq!(format!(" {text}\n").parse(), Ok(join_string()));
        assert_eq!(join_string().fingerprint, "ab".repeat(31) + "cd");
        assert!(!format!("{:?}", join_string()).contains("s3cret"));
    }

    #[test]
    fn truncated_or_mistyped_string_is_rejected() {
        let text = join_string().to_string();
        for cut in PREFIX.len()..text.len() {
            let error = text[..cut].parse::<JoinString>().unwrap_err();
            assert_eq!(error.message, "the join token is truncated or mistyped", "{cut}");
        }
        for index in PREFIX.len()..text.len() {
            let mut wrong = text.clone();
            let other = if &text[index..=index] == "A" { "B" } else { "A" };
            wrong.replace_range(index..=index, other);
            assert!(wrong.parse::<JoinString>().is_err(), "{index}");
        }
        for invalid in ["", "novacron_abc", "novacron-join", "https://n1:7600"] {
            let error = invalid.parse::<JoinString>().unwrap_err();
            assert!(error.message.contains("begins with"), "{invalid}");
        }
    }

    #[test]
    fn unknown_format_version_is_unsupported() {
        let mut bytes = vec![2, 7, 7];
        let sum = checksum(&bytes);
        bytes.extend(sum);
        let text = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes));
        let error = text.parse::<JoinString>().unwrap_err();
        assert_eq!(error.code, Code::Unsupported);
    }
}
