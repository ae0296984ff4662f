//! ID token validation: OpenID Connect Core 1.0, section 3.1.3.7, and RFC 8725.

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use novacron_model::Result;
use serde::Deserialize;
use serde_json::Value;

use super::refused;

pub struct Expected<'a> {
    pub issuer: &'a str,
    pub client: &'a str,
    /// `None` in the device flow.
    pub nonce: Option<&'a str>,
}

impl Expected<'_> {
    /// Returns the claims of a token signed by one of the provider's `keys` (a JWK set). Keys
    /// embedded in or referenced by the token are ignored.
    pub fn verify(&self, token: &str, keys: &Value) -> Result<Value> {
        self.claims(token, keys).map_err(|why| refused(format!("the ID token is not valid: {why}")))
    }

    /// Checks the token's signature, issuer, audience, validity period and nonce.
    fn claims(
        &self,
        token: &str,
        keys: &Value,
    ) -> std::result::Result<Value, Box<dyn std::error::Error>> {
        let header = jsonwebtoken::decode_header(token)?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err("it is signed with a shared secret".into());
        }

        let key = (keys["keys"].as_array().into_iter().flatten())
            .filter(|key| {
                key["use"] != "enc" && header.kid.as_ref().is_none_or(|id| key["kid"] == *id)
            })
            .filter_map(|key| DecodingKey::from_jwk(&Jwk::deserialize(key).ok()?).ok())
            .find(|key| key.family() == header.alg.family())
            .ok_or("the provider has no such key")?;

        let mut rules = Validation::new(header.alg);
        rules.set_required_spec_claims(&["iss", "aud", "sub", "exp"]);
        rules.set_issuer(&[self.issuer]);
        rules.set_audience(&[self.client]);
        rules.validate_nbf = true;
        let claims: Value = jsonwebtoken::decode(token, &key, &rules)?.claims;

        // A token with several audiences must name the party that it was issued to.
        let is_for_another_client = match claims.get("azp") {
            Some(party) => party != self.client,
            None => claims["aud"].as_array().is_some_and(|audiences| audiences.len() > 1),
        };
        if is_for_another_client {
            return Err("it was issued to another client".into());
        }

        if self.nonce.is_some_and(|nonce| claims["nonce"] != nonce) {
            return Err("its nonce belongs to another sign-in".into());
        }
        Ok(claims)
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::hmac;
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use serde_json::json;

    use super::*;
    use crate::resource::patch::merge;

    const PROVIDER: u8 = 1;
    const FORGER: u8 = 2;

    fn pair(of: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[of; 32]).unwrap()
    }

    fn jwk(of: u8) -> Value {
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": BASE64.encode(pair(of).public_key())})
    }

    /// Whether a valid token is still accepted after these changes to its header and claims.
    fn is_accepted(change: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> bool {
        let mut token = json!({
            "header": {"alg": "EdDSA", "kid": "k"},
            "claims": {"iss": "i", "aud": "c", "sub": "ana", "nonce": "n", "exp": u32::MAX},
        });
        merge(&mut token, change);
        let message = ["header", "claims"].map(|it| BASE64.encode(token[it].to_string())).join(".");
        let token = format!("{message}.{}", BASE64.encode(sign(message.as_bytes())));
        let shared = json!({"kty": "oct", "kid": "k", "k": jwk(PROVIDER)["x"]});
        let keys = json!({"keys": [{"kty": "unheard-of"}, shared, jwk(PROVIDER)]});
        Expected { issuer: "i", client: "c", nonce: Some("n") }.verify(&token, &keys).is_ok()
    }

    fn by(signer: u8) -> impl Fn(&[u8]) -> Vec<u8> {
        move |message| pair(signer).sign(message).as_ref().to_vec()
    }

    #[test]
    fn token_must_match_client_nonce_and_validity_period() {
        assert!(is_accepted(&json!({}), by(PROVIDER)));
        let wrong = json!([
            {"iss": "other"}, {"iss": null}, {"aud": "other"}, {"aud": null}, {"aud": ["c", "other"]},
            {"azp": "other"}, {"sub": null}, {"exp": 1}, {"exp": null}, {"nbf": u32::MAX},
            {"nonce": "other"}, {"nonce": null},
        ]);
        for claims in wrong.as_array().unwrap() {
            assert!(!is_accepted(&json!({"claims": claims}), by(PROVIDER)), "{claims}");
        }
    }

    #[test]
    fn token_cannot_choose_its_algorithm_or_key() {
        assert!(!is_accepted(&json!({"header": {"alg": "none"}}), |_| Vec::new()));
        let public = hmac::Key::new(hmac::HMAC_SHA256, pair(PROVIDER).public_key().as_ref());
        let confused = |message: &[u8]| hmac::sign(&public, message).as_ref().to_vec();
        assert!(!is_accepted(&json!({"header": {"alg": "HS256"}}), confused));
        assert!(!is_accepted(&json!({"header": {"kid": "other"}}), by(PROVIDER)));
        let url = "https://example.org/keys";
        for header in [json!({}), json!({"jwk": jwk(FORGER)}), json!({"jku": url, "x5u": url})] {
            assert!(!is_accepted(&json!({"header": header}), by(FORGER)), "{header}");
        }
    }
}
