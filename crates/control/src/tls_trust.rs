//! Admission of the fields `fingerprint` and `ca`, which say whose certificate a client accepts.

use novacron_model::{Error, Result};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

const CA_BYTES_MAX: usize = 64 << 10;

/// Validates how a spec trusts a TLS server: by the SHA-256 `fingerprint` of its certificate, or by
/// the PEM certificates in `ca`. At most one may be given. Rewrites the fingerprint in place as
/// lower-case hex digits without colons.
pub(crate) fn check(fingerprint: Option<&mut String>, ca: Option<&str>) -> Result<()> {
    if ca.is_some() && fingerprint.is_some() {
        return Err(Error::invalid("spec.ca", "give either a CA or a fingerprint, not both"));
    }

    if let Some(fingerprint) = fingerprint {
        *fingerprint = fingerprint.trim().replace(':', "").to_ascii_lowercase();
        if fingerprint.len() != 64 || !fingerprint.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            let message = "the fingerprint must be a SHA-256 hash: 64 hexadecimal digits";
            return Err(Error::invalid("spec.fingerprint", message)
                .hint("`openssl x509 -noout -fingerprint -sha256 -in FILE` prints it"));
        }
    }

    let is_pem = |ca: &str| {
        ca.len() <= CA_BYTES_MAX
            && !ca.contains("PRIVATE KEY")
            && CertificateDer::from_pem_slice(ca.as_bytes()).is_ok()
    };
    if ca.is_some_and(|ca| !is_pem(ca)) {
        let message = "the CA must be at most 64 KiB of PEM certificates, without a private key";
        return Err(Error::invalid("spec.ca", message));
    }
    Ok(())
}
