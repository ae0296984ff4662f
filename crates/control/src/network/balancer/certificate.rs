//! Admission of uploaded certificates: each must parse and match its private key, and its chain is
//! put in order.

use novacron_model::network::balancer::{Certificate, LoadBalancerSpec};
use novacron_model::text::separate_pem_blocks;
use novacron_model::{Error, Result, Secret};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::parse_x509_certificate;

use crate::admission::Request;

/// The largest chain and the largest key, in bytes of PEM.
const PEM_MAX: usize = 12 << 10;

const END: &str = "END CERTIFICATE-----";

/// Encrypts new keys. A certificate that is sent without its key keeps the stored one.
pub(super) fn admit(
    request: &Request<'_>,
    spec: &mut LoadBalancerSpec,
    stored: &[Certificate],
) -> Result<()> {
    for (index, certificate) in spec.certificates.iter_mut().enumerate() {
        let field = format!("spec.certificates[{index}]");
        certificate.chain = separate_pem_blocks(&certificate.chain);

        certificate.key = if let Secret::Plain(key) = &certificate.key {
            let key = separate_pem_blocks(key);
            certificate.chain = ordered_chain(&field, &certificate.chain, &key)?;
            (request.seal)(&Secret::Plain(key))?
        } else {
            // A stored key is known to match only the chain that it was stored with.
            let same = stored.iter().find(|stored| stored.chain == certificate.chain);
            let missing = || Error::invalid(format!("{field}.key"), "give the private key in PEM");
            same.ok_or_else(missing)?.key.clone()
        };
    }
    Ok(())
}

/// Checks the certificates that the backends trust.
pub(super) fn admit_authorities(spec: &mut LoadBalancerSpec) -> Result<()> {
    for (index, backend) in spec.backends.iter_mut().enumerate() {
        if let Some(pem) = backend.tls.as_mut().and_then(|tls| tls.ca_certificate.as_mut()) {
            *pem = separate_pem_blocks(pem);
            parse(&format!("spec.backends[{index}].tls.ca_certificate"), pem)?;
        }
    }
    Ok(())
}

/// Returns the certificates of a PEM text; there is at least one.
fn parse(field: &str, pem: &str) -> Result<Vec<CertificateDer<'static>>> {
    let invalid = |message: &str| Error::invalid(field, message);
    if pem.len() > PEM_MAX {
        return Err(invalid("the certificates may have 12 KiB"));
    }

    // Unlike the key, the chain is shown to everyone who may read the load balancer.
    if pem.contains("PRIVATE KEY") {
        return Err(invalid("the certificate chain contains a private key")
            .hint("remove it from the chain, and give it as the key"));
    }

    // The parser would skip such a block without an error.
    if pem.contains("BEGIN TRUSTED CERTIFICATE") {
        return Err(invalid("the chain has a certificate with OpenSSL's trust settings")
            .hint("convert it with `openssl x509 -in FILE`"));
    }

    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let certificates = match parsed {
        Ok(certificates) if !certificates.is_empty() => certificates,
        _ => return Err(invalid("the certificate is not in PEM format")),
    };

    // The parser also skips an indented block, which would leave the chain incomplete.
    if pem.matches(END).count() != certificates.len() {
        return Err(invalid("a certificate of the chain cannot be read")
            .hint("each must start with the line -----BEGIN CERTIFICATE-----, not indented"));
    }
    Ok(certificates)
}

/// Returns the chain as TLS sends it: first the certificate of `key`, then each one's issuer.
fn ordered_chain(field: &str, chain: &str, key: &str) -> Result<String> {
    let certificates = parse(&format!("{field}.chain"), chain)?;
    let leaf = find_leaf(field, &certificates, key)?;
    let order = issuer_order(&certificates, leaf);
    if order.iter().copied().eq(0..certificates.len()) {
        return Ok(chain.to_owned());
    }

    // `parse` has checked that there is one block for each certificate.
    let blocks: Vec<&str> = chain.split_inclusive(END).collect();
    Ok(order.iter().flat_map(|index| [blocks[*index].trim_start(), "\n"]).collect())
}

/// The position of the certificate that `key` belongs to.
fn find_leaf(field: &str, certificates: &[CertificateDer<'static>], key: &str) -> Result<usize> {
    let invalid = |part: &str, message: &str| Error::invalid(format!("{field}.{part}"), message);
    if key.len() > PEM_MAX {
        return Err(invalid("key", "the key may have 12 KiB"));
    }

    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
        invalid("key", "the private key is not in PEM format, or has a passphrase")
            .hint("convert it with `openssl pkey -in FILE`")
    })?;
    let key = rustls::crypto::aws_lc_rs::default_provider().key_provider.load_private_key(key);
    let key = key.map_err(|error| invalid("key", &format!("the key cannot be used: {error}")))?;

    let mut first_error = None;
    for (index, certificate) in certificates.iter().enumerate() {
        match CertifiedKey::new(vec![certificate.clone()], key.clone()).keys_match() {
            Ok(()) => return Ok(index),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }

    // A chain usually begins with its leaf, so the first error is the most useful one.
    Err(match first_error {
        None | Some(rustls::Error::InconsistentKeys(_)) => {
            invalid("key", "the private key does not belong to the certificate")
                .hint("give the key that the certificate was requested with")
        }
        // rustls has no variant for this error.
        Some(error) if error.to_string().contains("UnsupportedCertVersion") => {
            invalid("chain", "the certificate is not of X.509 version 3")
                .hint("issue it again with a subjectAltName extension")
        }
        Some(error) => invalid("chain", &format!("the certificate cannot be used: {error}")),
    })
}

/// The positions of the certificates from `leaf` to its root, and then of any others. A repeated
/// certificate is left out.
fn issuer_order(certificates: &[CertificateDer<'_>], leaf: usize) -> Vec<usize> {
    let parsed = |index: usize| Some(parse_x509_certificate(&certificates[index]).ok()?.1);
    let is_repeated = |index: usize| certificates[..index].contains(&certificates[index]);
    let mut rest: Vec<usize> =
        (0..certificates.len()).filter(|index| *index != leaf && !is_repeated(*index)).collect();

    let mut order = vec![leaf];
    while let Some(last) = order.last().copied().and_then(parsed) {
        let is_issuer = |index: &usize| {
            parsed(*index).is_some_and(|other| other.subject().as_raw() == last.issuer().as_raw())
        };
        let Some(position) = rest.iter().position(is_issuer) else { break };
        order.push(rest.remove(position));
    }

    [order, rest].concat()
}

#[cfg(test)]
mod tests {
    use rcgen::CertifiedIssuer;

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
        ordered_chain("certificate", chain, KEY).unwrap_err().message
    }

    #[test]
    fn concatenated_files_keep_all_their_certificates() {
        let clean = VERSION_1.repeat(2);
        let with_marks = format!("\u{feff}{VERSION_1}").repeat(2);
        let without_newline = format!("{}{VERSION_1}", VERSION_1.trim_end());
        for chain in [&clean, &with_marks, &without_newline] {
            assert_eq!(separate_pem_blocks(chain), clean);
        }
    }

    #[test]
    fn a_chain_is_put_in_order() {
        let params = |name: &str| {
            let mut params = rcgen::CertificateParams::default();
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
            params
        };
        let key = || rcgen::KeyPair::generate().unwrap();
        let root = CertifiedIssuer::self_signed(params("root"), key()).unwrap();
        let middle = CertifiedIssuer::signed_by(params("middle"), key(), &root).unwrap();
        let leaf = CertifiedIssuer::signed_by(params("leaf"), key(), &middle).unwrap();
        let pems = [leaf.pem(), middle.pem(), root.pem()];
        let orders: [&[usize]; 5] =
            [&[0, 1, 2], &[2, 1, 0], &[0, 2, 1], &[1, 0, 2], &[1, 0, 0, 1, 2]];
        for order in orders {
            let chain: String = order.iter().map(|index| pems[*index].as_str()).collect();
            let ordered = ordered_chain("certificate", &chain, &leaf.key().serialize_pem());
            assert_eq!(ordered.unwrap(), pems.concat(), "{order:?}");
        }
        assert!(refusal(&pems.concat()).contains("does not belong"));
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
