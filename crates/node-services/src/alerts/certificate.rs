//! The end of validity of the API's TLS certificate.

use novacron_api::ServedCertificate;
use novacron_model::Time;

/// When the certificate that the API serves now expires.
pub(super) fn certificate_expiry(served: &ServedCertificate) -> Option<Time> {
    not_after(served.borrow().as_deref()?)
}

/// Reads `notAfter` from an X.509 certificate (RFC 5280, section 4.1).
fn not_after(der: &[u8]) -> Option<Time> {
    const VERSION_TAG: u8 = 0xa0;
    let (certificate, _) = split_element(der)?;
    let (mut fields, _) = split_element(certificate)?;

    // The serial number, the signature algorithm and the issuer precede the validity.
    for _ in 0..3 + usize::from(fields.first() == Some(&VERSION_TAG)) {
        fields = split_element(fields)?.1;
    }
    let (validity, _) = split_element(fields)?;
    let (_, after_start) = split_element(validity)?;
    let (end, _) = split_element(after_start)?;
    let text = std::str::from_utf8(end).ok()?;

    // The short form, YYMMDDHHMMSSZ, covers the years 1950 to 2049.
    let century = match text.len() {
        13 if text < "50" => "20",
        13 => "19",
        _ => "",
    };
    let text = format!("{century}{text}");
    format!("{}T{}", text.get(..8)?, text.get(8..)?).parse().ok()
}

/// The content of the first DER element, and the bytes after it.
fn split_element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = match der {
        [_, length @ 0..=0x7f, rest @ ..] | [_, 0x81, length, rest @ ..] => {
            (u16::from(*length), rest)
        }
        [_, 0x82, high, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
        _ => return None,
    };
    rest.split_at_checked(usize::from(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_time_formats_are_read() {
        for year in [2031, 2060] {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 2, 3);
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            let expires = not_after(certificate.der()).unwrap();
            assert_eq!(expires.to_string(), format!("{year}-02-03T00:00:00Z"));
            assert_eq!(not_after(&certificate.der()[..40]), None);
        }
    }
}
