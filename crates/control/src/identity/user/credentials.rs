//! A user's credentials. They are stored in a separate record that the API never returns.

use novacron_model::{Object, Result, Secret, User};
use novacron_store::{Key, Put, Snapshot, Txn};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::admission::require_unchanged_record;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// Argon2id, in the PHC string format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_factor: Option<SecondFactor>,
}

/// A TOTP second factor (RFC 6238).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondFactor {
    /// Encrypted with the data key.
    pub secret: Secret,
    /// The time step of the last accepted code. Each code is valid only once.
    #[serde(default)]
    pub step: u64,
    /// Hex SHA-256 of the recovery codes that are left.
    #[serde(default)]
    pub recovery: Vec<String>,
}

/// The second factor presented with the password. The sign-in consumes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PresentedFactor {
    /// There is no second factor.
    Nothing,
    /// The TOTP code of this time step.
    Step(u64),
    /// The recovery code with this hash.
    Recovery(String),
}

impl Credentials {
    pub fn of(state: &Snapshot, user: &Object<User>) -> Result<Self> {
        Ok(state.read(&key(user.meta.uid))?.unwrap_or_default())
    }

    /// Consumes the presented factor. Returns whether it was valid.
    pub(crate) fn consume(&mut self, presented: &PresentedFactor) -> bool {
        match (&mut self.second_factor, presented) {
            (None, PresentedFactor::Nothing) => true,
            (Some(factor), PresentedFactor::Step(step)) if *step > factor.step => {
                factor.step = *step;
                true
            }
            (Some(factor), PresentedFactor::Recovery(hash)) => {
                let before = factor.recovery.len();
                factor.recovery.retain(|left| left != hash);
                factor.recovery.len() < before
            }
            _ => false,
        }
    }

    /// Writes the credentials, unless they have changed concurrently.
    pub(crate) fn put(&self, txn: &mut Txn, state: &Snapshot, user: &Object<User>) -> Result<()> {
        let key = key(user.meta.uid);
        require_unchanged_record(txn, state, &key);
        txn.puts.push(Put::json(Key::new(&key), self)?);
        Ok(())
    }
}

pub(crate) fn key(user: Uuid) -> String {
    format!("credentials/{user}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_factor_code_is_valid_once() {
        let secret = Secret::Sealed { sealed: String::new() };
        let factor = SecondFactor { secret, step: 7, recovery: vec!["aa".into(), "bb".into()] };
        let mut credentials = Credentials { password: None, second_factor: Some(factor) };
        assert!(!credentials.consume(&PresentedFactor::Nothing));
        assert!(!credentials.consume(&PresentedFactor::Step(7)));
        assert!(credentials.consume(&PresentedFactor::Step(8)));
        assert!(!credentials.consume(&PresentedFactor::Step(8)));
        assert!(credentials.consume(&PresentedFactor::Recovery("aa".into())));
        assert!(!credentials.consume(&PresentedFactor::Recovery("aa".into())));
        let mut plain = Credentials::default();
        assert!(plain.consume(&PresentedFactor::Nothing));
        assert!(!plain.consume(&PresentedFactor::Step(9)));
    }
}
