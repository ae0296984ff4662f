//! Session credentials: an access token, sent with each request and valid for 15 minutes, and a
//! refresh token that obtains the next pair.
//!
//! Both derive from the cluster's data key, so every node with a replica can issue and verify them
//! and nothing is stored. An access token is a JWT (RFC 7519) of one fixed form, signed with
//! Ed25519 under a per-day key. No header can select another algorithm or key (RFC 8725). Each
//! request also checks that the session still exists.

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use novacron_model::{DataKey, Error, Result, Seconds, Time};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub const LIFETIME: Seconds = Seconds(15 * 60);
/// Tolerated clock skew between nodes, in seconds.
const CLOCK_SKEW_S: i64 = 60;
const DAY_S: i64 = 24 * 60 * 60;

const ALGORITHM: &str = "EdDSA";
const TYPE: &str = "novacron-access+jwt";
const ISSUER: &str = "novacron";
const AUDIENCE: &str = "novacron-api";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    alg: String,
    typ: String,
    /// The day of the key, counted from 1970.
    kid: String,
}

/// Times are in seconds since 1970.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Claims {
    iss: String,
    aud: String,
    /// The session's name.
    sid: String,
    nbf: i64,
    exp: i64,
}

/// An access token for a session, and when it expires.
pub fn sign(key: &DataKey, session: &str, now: Time) -> Result<(String, Time)> {
    let seconds = now.0.div_euclid(1000);
    let expires = Time(seconds * 1000).plus(LIFETIME);
    let day = seconds.div_euclid(DAY_S);

    let header = Header { alg: ALGORITHM.into(), typ: TYPE.into(), kid: day.to_string() };
    let claims = Claims {
        iss: ISSUER.into(),
        aud: AUDIENCE.into(),
        sid: session.into(),
        nbf: seconds,
        exp: expires.0 / 1000,
    };

    let message = format!("{}.{}", part(&header)?, part(&claims)?);
    let signature = URL_SAFE_NO_PAD.encode(key_pair(key, day)?.sign(message.as_bytes()));
    Ok((format!("{message}.{signature}"), expires))
}

/// Returns the session name of an access token that this cluster issued and that is valid now.
pub fn verify(key: &DataKey, token: &str, now: Time) -> Option<String> {
    let (message, signature) = token.rsplit_once('.')?;
    let (header, claims) = message.split_once('.')?;

    let header: Header = read(header)?;
    let day: i64 = header.kid.parse().ok()?;
    let seconds = now.0.div_euclid(1000);
    // Accept adjacent days: tokens can span midnight, and clocks differ.
    let is_current_key = seconds.div_euclid(DAY_S).abs_diff(day) <= 1;
    if header.alg != ALGORITHM || header.typ != TYPE || !is_current_key {
        return None;
    }

    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    let key_pair = key_pair(key, day).ok()?;
    let public = UnparsedPublicKey::new(&ED25519, key_pair.public_key().as_ref());
    public.verify(message.as_bytes(), &signature).ok()?;

    let claims: Claims = read(claims)?;
    let addressed_to_us = claims.iss == ISSUER && claims.aud == AUDIENCE;
    let is_valid_now = claims.nbf <= seconds + CLOCK_SKEW_S && seconds < claims.exp;
    (addressed_to_us && is_valid_now).then_some(claims.sid)
}

/// Creates a refresh token: session name, refresh number and HMAC.
pub fn sign_refresh(key: &DataKey, session: &str, number: u64) -> String {
    let text = format!("{session}.{number}");
    let mac_tag = URL_SAFE_NO_PAD.encode(hmac::sign(&refresh_key(key), text.as_bytes()));
    format!("{text}.{mac_tag}")
}

/// Verifies a refresh token and returns its session and number.
pub fn verify_refresh(key: &DataKey, token: &str) -> Option<(String, u64)> {
    let (text, mac_tag) = token.rsplit_once('.')?;
    let mac_tag = URL_SAFE_NO_PAD.decode(mac_tag).ok()?;
    hmac::verify(&refresh_key(key), text.as_bytes(), &mac_tag).ok()?;

    let (session, number) = text.split_once('.')?;
    Some((session.to_owned(), number.parse().ok()?))
}

fn refresh_key(key: &DataKey) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, derived(key, "refresh tokens").as_ref())
}

fn key_pair(key: &DataKey, day: i64) -> Result<Ed25519KeyPair> {
    let seed = derived(key, &format!("access tokens of day {day}"));
    Ed25519KeyPair::from_seed_unchecked(seed.as_ref())
        .map_err(|_| Error::internal("cannot derive the signing key for access tokens"))
}

/// Derives a 32-byte key for one purpose. It reveals neither the data key nor other derived keys.
pub(super) fn derived(key: &DataKey, purpose: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), purpose.as_bytes())
}

fn part<T: Serialize>(value: &T) -> Result<String> {
    let json = serde_json::to_vec(value).map_err(|error| Error::internal(error.to_string()))?;
    Ok(URL_SAFE_NO_PAD.encode(json))
}

fn read<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: Time = Time(1_800_000_000_000);
    const DAY: i64 = 20_833;

    fn key() -> DataKey {
        DataKey::new([7; 32])
    }

    /// Signs an arbitrary header and claims with the valid key of a day.
    fn forged(header: &Value, claims: &Value, day: i64) -> String {
        let message = format!("{}.{}", part(header).unwrap(), part(claims).unwrap());
        let signature = key_pair(&key(), day).unwrap().sign(message.as_bytes());
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn changed(value: &Value, field: &str, new: Value) -> Value {
        let mut value = value.clone();
        value[field] = new;
        value
    }

    #[test]
    fn access_token_is_bound_to_its_lifetime_and_key() {
        let (token, expires) = sign(&key(), "s", NOW).unwrap();
        assert_eq!(expires, NOW.plus(LIFETIME));
        assert_eq!(verify(&key(), &token, NOW).as_deref(), Some("s"));
        assert!(verify(&key(), &token, Time(expires.0 - 1)).is_some());
        assert!(verify(&key(), &token, expires).is_none());
        assert!(verify(&DataKey::new([8; 32]), &token, NOW).is_none());
        // A token issued just before midnight stays valid on the next day.
        let midnight = Time((DAY + 1) * DAY_S * 1000);
        let (late, _) = sign(&key(), "s", Time(midnight.0 - 1000)).unwrap();
        assert!(verify(&key(), &late, midnight.plus(Seconds(60))).is_some());
    }

    #[test]
    fn unexpected_headers_and_claims_are_rejected() {
        let seconds = NOW.0 / 1000;
        let header = json!({ "alg": "EdDSA", "typ": TYPE, "kid": DAY.to_string() });
        let claims = json!({
            "iss": ISSUER, "aud": AUDIENCE, "sid": "s", "nbf": seconds, "exp": seconds + 60,
        });
        let is_accepted = |token: &str| verify(&key(), token, NOW).is_some();
        assert!(is_accepted(&forged(&header, &claims, DAY)));
        for (field, value) in [
            ("alg", json!("none")),
            ("alg", json!("HS256")),
            ("alg", json!("ES256")),
            ("typ", json!("JWT")),
            ("kid", json!("1")),
            ("kid", json!(i64::MIN.to_string())),
            ("kid", json!("../../dev/null")),
            ("kid", json!((DAY + 1).to_string())),
            ("jku", json!("https://evil.example/keys")),
            ("x5u", json!("https://evil.example/cert")),
            ("jwk", json!({ "kty": "OKP" })),
            ("crit", json!(["exp"])),
        ] {
            let header = changed(&header, field, value.clone());
            assert!(!is_accepted(&forged(&header, &claims, DAY)), "{field} {value}");
        }
        for (field, value) in [
            ("iss", json!("other")),
            ("aud", json!("other")),
            ("aud", json!([AUDIENCE, "other"])),
            ("nbf", json!(seconds + CLOCK_SKEW_S + 1)),
            ("exp", json!(seconds)),
            ("exp", Value::Null),
            ("scope", json!("more")),
        ] {
            let claims = changed(&claims, field, value.clone());
            assert!(!is_accepted(&forged(&header, &claims, DAY)), "{field} {value}");
        }
    }

    #[test]
    fn tampered_token_is_rejected() {
        let (token, _) = sign(&key(), "session-a", NOW).unwrap();
        let parts: Vec<&str> = token.split('.').collect();
        let (other, _) = sign(&key(), "session-b", NOW).unwrap();
        let others: Vec<&str> = other.split('.').collect();
        let unsigned =
            part(&json!({ "alg": "none", "typ": TYPE, "kid": DAY.to_string() })).unwrap();
        // Algorithm confusion: the public key as an HMAC secret fools a verifier that trusts `alg`.
        let public = key_pair(&key(), DAY).unwrap().public_key().as_ref().to_vec();
        let confused =
            part(&json!({ "alg": "HS256", "typ": TYPE, "kid": DAY.to_string() })).unwrap();
        let message = format!("{confused}.{}", parts[1]);
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &public), message.as_bytes());
        for wrong in [
            format!("{}.{}.{}", parts[0], others[1], parts[2]),
            format!("{}.{}.", parts[0], parts[1]),
            format!("{unsigned}.{}.", parts[1]),
            format!("{message}.{}", URL_SAFE_NO_PAD.encode(mac)),
            format!("{token}="),
            format!("{token}.{}", parts[2]),
            sign_refresh(&key(), "session-a", 0),
            String::new(),
        ] {
            assert_eq!(verify(&key(), &wrong, NOW), None, "{wrong}");
        }
    }

    #[test]
    fn a_refresh_token_names_its_session_and_number() {
        let token = sign_refresh(&key(), "session-a", 3);
        assert_eq!(verify_refresh(&key(), &token), Some(("session-a".to_owned(), 3)));
        let more = token.replacen(".3.", ".4.", 1);
        let (access, _) = sign(&key(), "session-a", NOW).unwrap();
        for wrong in [more.as_str(), access.as_str(), "", "session-a.3", "session-a.3."] {
            assert_eq!(verify_refresh(&key(), wrong), None, "{wrong}");
        }
        assert_eq!(verify_refresh(&DataKey::new([8; 32]), &token), None);
    }
}
