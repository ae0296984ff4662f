//! The state of a sign-in while the user is at the provider. The client holds it encrypted, so an
//! authorization code is useful only to the client that started the sign-in.

use novacron_model::{DataKey, Error, Result, Secret, Time};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::refused;
use crate::entropy::{self, random_secret};
use crate::identity::session_tokens::derived;

#[derive(Serialize, Deserialize)]
pub struct Attempt {
    pub provider: Uuid,
    pub expires: Time,
    pub flow: Flow,
    /// The PKCE verifier of a device flow, if a challenge was sent.
    #[serde(default)]
    pub device_verifier: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub enum Flow {
    Browser(Browser),
    /// The provider's device code.
    Device(String),
}

#[derive(Serialize, Deserialize)]
pub struct Browser {
    pub redirect_uri: String,
    /// Returned in the browser's redirect.
    pub state: String,
    /// Returned in the ID token.
    pub nonce: String,
    /// Sent to the provider with the code (PKCE).
    pub verifier: String,
}

impl Browser {
    pub fn new(redirect_uri: String) -> Result<Self> {
        let state = random_secret()?;
        let nonce = random_secret()?;
        let verifier = random_secret()?;
        Ok(Self { redirect_uri, state, nonce, verifier })
    }
}

impl Attempt {
    pub fn seal(&self, key: &DataKey) -> Result<String> {
        let plain = Secret::Plain(serde_json::json!(self).to_string());
        match entropy::seal(&attempt_key(key), &plain)? {
            Secret::Sealed { sealed } => Ok(sealed),
            _ => Err(Error::internal("an attempt was not sealed")),
        }
    }

    /// Decrypts an attempt; rejects one that is forged, expired or for another provider.
    pub fn open(key: &DataKey, sealed: &str, provider: Uuid, now: Time) -> Result<Self> {
        let plain = attempt_key(key).open(&Secret::Sealed { sealed: sealed.to_owned() }).ok();
        match plain.and_then(|plain| serde_json::from_str::<Self>(&plain).ok()) {
            None => Err(refused("this sign-in was not started on this cluster")),
            Some(attempt) if attempt.expires <= now => Err(refused("this sign-in took too long")),
            Some(attempt) if attempt.provider == provider => Ok(attempt),
            Some(_) => Err(refused("this sign-in was started with another provider")),
        }
    }
}

/// A key separate from the one for stored secrets, whose plain text users control.
fn attempt_key(key: &DataKey) -> DataKey {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(derived(key, "sign-in attempts").as_ref());
    DataKey::new(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_is_bound_to_its_expiry_key_and_provider() {
        let (key, provider) = (DataKey::new([7; 32]), Uuid::max());
        let flow = Flow::Device("x".into());
        let attempt = Attempt { provider, expires: Time(10), flow, device_verifier: None };
        let sealed = attempt.seal(&key).unwrap();
        assert!(Attempt::open(&key, &sealed, provider, Time(9)).is_ok());
        assert!(Attempt::open(&key, &sealed, provider, Time(10)).is_err());
        assert!(Attempt::open(&key, &sealed, Uuid::nil(), Time(9)).is_err());
        assert!(Attempt::open(&DataKey::new([8; 32]), &sealed, provider, Time(9)).is_err());
    }
}
