//! Admission of uploaded certificates: each must parse and match its private key.

use novacron_model::network::balancer::{Certificate, LoadBalancerSpec};
use novacron_model::{Error, Result, Secret};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::admission::Request;

/// The largest chain and the largest key, in bytes of PEM.
const PEM_MAX: usize = 12 << 10;

/// Encrypts new keys. A certificate that is sent without its key keeps the stored one.
pub(super) fn admit(
    request: &Request<'_>,
    spec: &mut LoadBalancerSpec,
    stored: &[Certificate],
) -> Result<()> {
    for (index, certificate) in spec.certificates.iter_mut().enumerate() {
        let field = format!("spec.certificates[{index}]");
        certificate.chain = separate_certificates(&certificate.chain);
        certificate.key = if let Secret::Plain(key) = &certificate.key {
            check(&field, &certificate.chain, key)?;
            (request.seal)(&certificate.key)?
        } else {
            let same = stored.iter().find(|stored| stored.chain == certificate.chain);
            let missing = || Error::invalid(format!("{field}.key"), "give the private key in PEM");
            same.ok_or_else(missing)?.key.clone()
        };
    }
    Ok(())
}

/// Repairs a chain that was concatenated from files with a byte order mark or without a final
/// newline. The parser would skip every certificate whose first line has other text.
fn separate_certificates(chain: &str) -> String {
    chain.replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ")
}

fn check(field: &str, chain: &str, key: &str) -> Result<()> {
    let invalid = |part: &str, message: &str| Error::invalid(format!("{field}.{part}"), message);
    if chain.len().max(key.len()) > PEM_MAX {
        return Err(invalid("chain", "the certificate chain and the key may have 12 KiB each"));
    }
    // The chain is returned to every reader.
    if chain.contains("PRIVATE KEY") {
        return Err(invalid("chain", "the certificate chain contains a private key")
            .hint("remove it from the chain, and give it as the key"));
    }
    if chain.contains("BEGIN TRUSTED CERTIFICATE") {
        return Err(invalid("chain", "the chain has a certificate with OpenSSL's trust settings")
            .hint("convert it with `openssl x509 -in FILE`"));
    }
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(chain.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|certificates| !certificates.is_empty())
        .ok_or_else(|| invalid("chain", "the certificate is not in PEM format"))?;
    if chain.matches("END CERTIFICATE-----").count() > certificates.len() {
        return Err(invalid("chain", "a certificate of the chain cannot be read")
            .hint("each must start with the line -----BEGIN CERTIFICATE-----, not indented"));
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
        invalid("key", "the private key is not in PEM format, or has a passphrase")
            .hint("convert it with `openssl pkey -in FILE`")
    })?;
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    match CertifiedKey::from_der(certificates, key, &provider) {
        Ok(_) => Ok(()),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(invalid("key", "the private key does not belong to the certificate")
                .hint("the server's certificate must come first in the chain"))
        }
        // rustls has no variant for this error.
        Err(error) if error.to_string().contains("UnsupportedCertVersion") => {
            Err(invalid("chain", "the certificate is not of X.509 version 3")
                .hint("issue it again with a subjectAltName extension"))
        }
        Err(error) => Err(invalid("chain", &format!("the certificate cannot be used: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An Ed25519 key whose seed is all zeros.
    const KEY: &str = "\
-----BEGIN PRIVATE KEY-----
MC4CAQAwBQYDK2VwBCIEIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA
-----END PRIVATE KEY-----
";
    /// A self-signed certificate of X.509 version 1 for that key.
    const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----
MIHSMIGFAhQM45SWmQyRtF8FTzOOTMVC9b1ydTAFBgMrZXAwDDEKMAgGA1UEAwwB
YTAeFw0yNjEyMjYxMjA4MzZaFw0yNzAxMjUxMjA4MzZaMAwxCjAIBgNVBAMMAWEw
KjAFBgMrZXADIQA7aie8zrakLWKjqNAqbw1zZTIVdx3iQ6Y6wEihi1naKTAFBgMr
ZXADQQCS7mlFOgdmBunaX7veSXtoyqo3/w5KReIslOoMfL4Ph/+38wTyPnM13QsK
9W1DDTihzbJAqNqXWvVeJud9ySYC
-----END CERTIFICATE-----
";

    fn refusal(chain: &str) -> String {
        check("certificate", chain, KEY).unwrap_err().message
    }

    #[test]
    fn concatenated_files_keep_all_their_certificates() {
        let clean = VERSION_1.repeat(2);
        let with_marks = format!("\u{feff}{VERSION_1}").repeat(2);
        let without_newline = format!("{}{VERSION_1}", VERSION_1.trim_end());
        for chain in [&clean, &with_marks, &without_newline] {
            assert_eq!(separate_certificates(chain), clean);
        }
    }

    #[test]
    fn a_certificate_that_would_be_skipped_is_refused() {
        assert!(refusal(&format!("{VERSION_1}  {VERSION_1}")).contains("cannot be read"));
        let trusted = VERSION_1.replace("CERTIFICATE", "TRUSTED CERTIFICATE");
        assert!(refusal(&format!("{VERSION_1}{trusted}")).contains("trust settings"));
    }

    #[test]
    fn a_version_1_certificate_is_named_as_the_problem() {
        assert_eq!(refusal(VERSION_1), "the certificate is not of X.509 version 3");
    }
}
