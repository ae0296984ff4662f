//! Two-factor authentication: TOTP codes (RFC 6238) and recovery codes.

use novacron_control::identity::user::credentials::{Credentials, PresentedFactor, SecondFactor};
use novacron_model::identity::session::SecondFactorOffer;
use novacron_model::{Code, DataKey, Error, Keyring, Result, Secret, Time};
use qrcodegen::{QrCode, QrCodeEcc};
use totp_rs::{Builder, Totp};

use crate::entropy;

const RECOVERY_CODES: usize = 10;
/// Without letters and digits that look alike.
const LETTERS: &[u8; 32] = b"abcdefghjkmnpqrstuvwxyz023456789";
const FIELD: &str = "second_factor";

/// Generates a secret. Nothing is stored until it is sent back with a valid code.
pub fn offer(user: &str) -> Result<SecondFactorOffer> {
    let secret = totp_rs::Secret::from(entropy::random_bytes::<20>()?.to_vec()).to_base32();
    let uri = format!("otpauth://totp/NovaCron:{user}?secret={secret}&issuer=NovaCron");

    let qr = QrCode::encode_text(&uri, QrCodeEcc::Medium)
        .map_err(|_| Error::internal("the secret does not fit in a QR code"))?;
    let row = |y| (0..qr.size()).map(|x| if qr.get_module(x, y) { '#' } else { ' ' }).collect();
    Ok(SecondFactorOffer { qr: (0..qr.size()).map(row).collect(), secret, uri })
}

/// Verifies the first code and returns the second factor with new recovery codes.
pub fn set_up(
    key: &DataKey,
    secret: &str,
    code: &str,
    now: Time,
) -> Result<(SecondFactor, Vec<String>)> {
    let step = totp(secret)?.check(&digits(code), seconds(now)).ok_or_else(|| {
        Error::invalid("code", "the code does not match the secret")
            .hint("check the clocks of your device and the server, and enter the latest code")
    })?;

    let codes: Vec<String> = (0..RECOVERY_CODES).map(|_| recovery_code()).collect::<Result<_>>()?;
    let recovery = codes.iter().map(entropy::sha256_hex).collect();
    let secret = entropy::seal(key, &Secret::Plain(secret.to_owned()))?;
    Ok((SecondFactor { secret, step, recovery }, codes))
}

/// Verifies the second factor after a correct password; `None` if it is wrong.
pub fn read(
    keys: &Keyring,
    credentials: &Credentials,
    presented: Option<&str>,
    now: Time,
) -> Result<Option<PresentedFactor>> {
    let Some(factor) = &credentials.second_factor else {
        return Ok(Some(PresentedFactor::Nothing));
    };
    let Some(presented) = presented.filter(|presented| !presented.trim().is_empty()) else {
        let message =
            "this account requires a second factor: enter the code from your authenticator app";
        let error = Error::new(Code::Unauthenticated, message).at(FIELD);
        return Err(error.hint("a recovery code also works"));
    };

    let totp = totp(&keys.open(&factor.secret)?)?;
    if let Some(step) = totp.check(&digits(presented), seconds(now)) {
        return Ok(Some(PresentedFactor::Step(step)));
    }

    let hash = entropy::sha256_hex(presented.trim().to_lowercase());
    Ok(factor.recovery.contains(&hash).then_some(PresentedFactor::Recovery(hash)))
}

fn totp(secret: &str) -> Result<Totp> {
    let wrong = || Error::invalid("secret", "the TOTP secret is not valid");
    let secret = totp_rs::Secret::try_from_base32(secret).map_err(|_| wrong())?;
    Builder::new().with_secret(secret).build().map_err(|_| wrong())
}

/// Removes the spaces with which apps group the digits.
fn digits(code: &str) -> String {
    code.chars().filter(|letter| !letter.is_whitespace()).collect()
}

fn seconds(now: Time) -> u64 {
    u64::try_from(now.0 / 1000).unwrap_or_default()
}

/// 60 random bits: `k7mq-x2ea-9wvh`.
fn recovery_code() -> Result<String> {
    let letters =
        entropy::random_bytes::<12>()?.map(|byte| char::from(LETTERS[usize::from(byte % 32)]));
    let groups: Vec<String> = letters.chunks(4).map(|group| group.iter().collect()).collect();
    Ok(groups.join("-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_factor_is_enabled_by_a_valid_code() {
        let (key, now) = (DataKey::new([7; 32]), Time(1_800_000_000_000));
        let offer = offer("ana").unwrap();
        assert!(offer.uri.contains(&offer.secret) && offer.qr.len() == offer.qr[0].len());
        let code = |time: Time| totp(&offer.secret).unwrap().generate(seconds(time)).to_string();
        let wrong = set_up(&key, &offer.secret, "000000x", now).err().unwrap();
        assert_eq!(wrong.field.as_deref(), Some("code"));
        let (factor, codes) = set_up(&key, &offer.secret, &code(now), now).unwrap();
        assert_eq!(codes.len(), RECOVERY_CODES);
        let credentials = Credentials { password: None, second_factor: Some(factor) };
        let stored = serde_json::to_string(&credentials).unwrap();
        assert!(!stored.contains(&offer.secret) && !stored.contains(&codes[0]));

        let presented = |text: &str, time: Time| {
            read(&key.clone().into(), &credentials, Some(text), time).unwrap()
        };
        let later = now.plus(novacron_model::Seconds(60));
        let spaced = format!(" {} {}", &code(later)[..3], &code(later)[3..]);
        assert!(matches!(presented(&spaced, later), Some(PresentedFactor::Step(_))));
        assert!(matches!(
            presented(&codes[3].to_uppercase(), later),
            Some(PresentedFactor::Recovery(_))
        ));
        assert_eq!(presented(&code(now), now.plus(novacron_model::Seconds(600))), None);
        let missing = read(&key.clone().into(), &credentials, None, now).unwrap_err();
        assert_eq!(missing.field.as_deref(), Some(FIELD));
        assert_eq!(
            read(&key.clone().into(), &Credentials::default(), None, now).unwrap(),
            Some(PresentedFactor::Nothing)
        );
    }

    #[test]
    fn codes_match_the_rfc_test_vector() {
        // RFC 6238, appendix B: the last six digits of SHA-1's at 59 s.
        let secret = totp_rs::Secret::from(b"12345678901234567890".to_vec()).to_base32();
        assert_eq!(totp(&secret).unwrap().generate(59).to_string(), "287082");
    }
}
