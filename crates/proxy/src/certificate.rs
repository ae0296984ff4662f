//! Loads certificates, selects one by server name, and reads their validity period.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::config::Certificate;

/// Selects the first certificate that is valid for the client's server name, or else the first.
#[derive(Debug)]
pub(crate) struct Certificates(Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().and_then(|name| ServerName::try_from(name).ok());
        let matches = |key: &&Arc<CertifiedKey>| {
            let parsed = key.cert.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
            parsed.zip(name.as_ref()).is_some_and(|(parsed, name)| {
                rustls::client::verify_server_name(&parsed, name).is_ok()
            })
        };
        self.0.iter().find(matches).or(self.0.first()).cloned()
    }
}

pub(crate) fn load_all(certificates: &[Certificate]) -> Result<Certificates, String> {
    let provider = aws_lc_rs::default_provider();
    let loaded = certificates.iter().enumerate().map(|(index, certificate)| {
        let invalid = |error| format!("certificate {} cannot be used: {error}", index + 1);
        load(certificate, &provider).map(Arc::new).map_err(invalid)
    });
    loaded.collect::<Result<_, _>>().map(Certificates)
}

fn load(
    certificate: &Certificate,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, Box<dyn std::error::Error>> {
    let chain = CertificateDer::pem_slice_iter(certificate.chain.as_bytes());
    let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes())?;
    Ok(CertifiedKey::from_der(chain.collect::<Result<_, _>>()?, key, provider)?)
}

/// When a certificate is valid, in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub not_before: i64,
    pub not_after: i64,
}

impl Validity {
    /// The validity of the first certificate of a chain in PEM.
    pub fn of(chain: &str) -> Option<Self> {
        const VERSION_TAG: u8 = 0xa0;
        let der = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
        let mut fields = take_element(&mut take_element(&mut &der[..])?)?;
        // RFC 5280, section 4.1: the version is optional; then serial, algorithm and issuer.
        for _ in 0..3 + usize::from(fields.first() == Some(&VERSION_TAG)) {
            take_element(&mut fields)?;
        }
        let mut validity = take_element(&mut fields)?;
        let not_before = parse_time(take_element(&mut validity)?)?;
        Some(Self { not_before, not_after: parse_time(take_element(&mut validity)?)? })
    }

    /// When two thirds of the period have passed.
    pub fn renew_at(self) -> i64 {
        self.not_after - (self.not_after - self.not_before) / 3
    }
}

/// Removes the first DER element from `input`, and returns its content.
fn take_element<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (&[_, first], rest) = input.split_first_chunk()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
            (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    *input = rest;
    Some(content)
}

/// Parses `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`.
fn parse_time(text: &[u8]) -> Option<i64> {
    let digits = str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let number = i64::try_from(digits.parse::<u64>().ok()?).ok()?;
    let [second, minute, hour, day, month] = [0, 1, 2, 3, 4].map(|n| number / 100_i64.pow(n) % 100);
    let year = match (digits.len(), number / 100_i64.pow(5)) {
        (12, year @ 50..) => 1900 + year,
        (12, year) => 2000 + year,
        (14, year) => year,
        _ => return None,
    };
    // A year that starts in March has its leap day at the end.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    Some((((days - 719_469) * 24 + hour) * 3600 + minute * 60 + second) * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validity_is_read_in_both_time_formats() {
        let mut params = rcgen::CertificateParams::new(["a.test".to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2024, 2, 29);
        params.not_after = rcgen::date_time_ymd(2100, 3, 1);
        let [not_before, not_after] =
            [params.not_before, params.not_after].map(|time| time.unix_timestamp() * 1000);
        let pem = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        assert_eq!(Validity::of(&pem), Some(Validity { not_before, not_after }));
        assert_eq!(Validity::of(&pem[..pem.len() / 2]), None);
    }
}
