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
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(chain.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|certificates| !certificates.is_empty())
        .ok_or_else(|| invalid("chain", "the certificate is not in PEM format"))?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
        invalid("key", "the private key is not in PEM format, or has a passphrase")
            .hint("convert it with `openssl pkey -in KEY`")
    })?;
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    match CertifiedKey::from_der(certificates, key, &provider) {
        Ok(_) => Ok(()),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err(invalid("key", "the private key does not belong to the certificate")
                .hint("the server's certificate must come first in the chain"))
        }
        Err(error) => Err(invalid("chain", &format!("the certificate cannot be used: {error}"))),
    }
}
