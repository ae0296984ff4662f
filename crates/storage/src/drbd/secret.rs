//! The secret with which two copies authenticate each other. Each has an X25519 key that never
//! leaves its node, so the store holds no secret, and no third node can derive this one.

use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use novacron_model::{Error, Result};
use sha2::{Digest, Sha256};

fn invalid<T>(_cause: T) -> Error {
    Error::internal("the key of a replicated volume is invalid")
}

pub(super) fn generate() -> Result<String> {
    let mut key = [0; 32];
    aws_lc_rs::rand::fill(&mut key).map_err(invalid)?;
    Ok(BASE64.encode(key))
}

fn parse(private_key: &str) -> Result<PrivateKey> {
    PrivateKey::from_private_key(&X25519, &BASE64.decode(private_key).map_err(invalid)?)
        .map_err(invalid)
}

pub(super) fn public_key(private_key: &str) -> Result<String> {
    Ok(BASE64.encode(parse(private_key)?.compute_public_key().map_err(invalid)?))
}

/// Derives the secret that both copies share. It has 43 characters; DRBD takes up to 63.
pub(super) fn shared(private_key: &str, peer_key: &str) -> Result<String> {
    let peer = UnparsedPublicKey::new(&X25519, BASE64.decode(peer_key).map_err(invalid)?);
    let derive = |material: &[u8]| Ok(BASE64.encode(Sha256::digest(material)));
    agreement::agree(&parse(private_key)?, peer, invalid(()), derive)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_peers_derive_the_same_secret() {
        let [a, b, c] = [(); 3].map(|()| generate().unwrap());
        let secret = |own: &str, peer: &str| shared(own, &public_key(peer).unwrap()).unwrap();
        assert_eq!(secret(&a, &b), secret(&b, &a));
        assert_ne!(secret(&a, &b), secret(&c, &a));
        assert!(shared(&a, "--help").is_err());
    }
}
