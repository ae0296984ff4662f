//! Verifies a server's certificate: against a pinned fingerprint, given CAs, or the host's CAs.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use sha2::{Digest, Sha256};

/// The certificates that a user has chosen to trust. Without a fingerprint or CAs, those are the
/// ones that the host trusts.
pub struct ServerTrust<'a> {
    /// The SHA-256 hash of the only certificate to accept, as hex digits.
    pub fingerprint: Option<&'a str>,
    /// CA certificates as PEM.
    pub ca: Option<&'a str>,
    /// What precedes `fingerprint` and `ca` in the names of the command's flags, for errors.
    pub flag_prefix: &'static str,
}

/// Builds a client configuration, or fails with a sentence for the user.
pub fn client_config(server: &ServerTrust<'_>) -> Result<ClientConfig, String> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let flag_prefix = server.flag_prefix;
    let trust = match server.fingerprint {
        Some(fingerprint) => Trust::Pinned(fingerprint.to_owned()),
        None => Trust::Authorities(authorities(server.ca, &provider).ok_or_else(|| {
            format!(
                "there is no usable CA certificate; give one with {flag_prefix}ca, or pin the \
                 certificate with {flag_prefix}fingerprint"
            )
        })?),
    };

    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    let verifier = Arc::new(Verifier { trust, provider, flag_prefix });
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

fn authorities(
    pem: Option<&str>,
    provider: &Arc<CryptoProvider>,
) -> Option<Arc<WebPkiServerVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match pem {
        Some(pem) => CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect(),
        None => rustls_native_certs::load_native_certs().certs,
    });
    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build().ok()
}

#[derive(Debug)]
enum Trust {
    /// Lower-case hex digits. The certificate's names and dates are not checked.
    Pinned(String),
    Authorities(Arc<WebPkiServerVerifier>),
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    provider: Arc<CryptoProvider>,
    flag_prefix: &'static str,
}

impl ServerCertVerifier for Verifier {
    /// Accepts the pinned certificate, or one from a trusted CA. A refusal names the certificate's
    /// fingerprint, so that the user can pin it.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let digest = Sha256::digest(end_entity);
        let hex_pairs: Vec<String> = digest.iter().map(|byte| format!("{byte:02X}")).collect();

        let problem = match &self.trust {
            Trust::Pinned(pinned) if pinned.eq_ignore_ascii_case(&hex_pairs.concat()) => {
                return Ok(ServerCertVerified::assertion());
            }
            Trust::Pinned(_) => "is not the pinned one".to_owned(),
            Trust::Authorities(verifier) => {
                let result = verifier.verify_server_cert(
                    end_entity,
                    intermediates,
                    server_name,
                    ocsp_response,
                    now,
                );
                match result {
                    Ok(proof) => return Ok(proof),
                    Err(rustls::Error::InvalidCertificate(
                        CertificateError::UnknownIssuer | CertificateError::Other(_),
                    )) => "is not issued by a trusted CA".to_owned(),
                    Err(error) => format!("is not trusted ({error})"),
                }
            }
        };

        Err(rustls::Error::General(format!(
            "its certificate {problem}; if its fingerprint {} is the right one, give that with \
             {}fingerprint",
            hex_pairs.join(":"),
            self.flag_prefix
        )))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

    use super::*;

    /// A CA as PEM, and its certificate for `vc.example.com`.
    fn issue() -> (String, CertificateDer<'static>) {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let server = CertificateParams::new(vec!["vc.example.com".to_owned()]).unwrap();
        let certificate = server.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
        (issuer.pem(), certificate.der().clone())
    }

    #[test]
    fn a_ca_is_trusted_only_for_its_own_certificates_and_their_names() {
        let ((ca, own), (_, foreign)) = (issue(), issue());
        let provider = Arc::new(aws_lc_rs::default_provider());
        let trust = Trust::Authorities(authorities(Some(&ca), &provider).unwrap());
        let verifier = Verifier { trust, provider, flag_prefix: "--" };
        let accepts = |certificate: &CertificateDer<'_>, host: &str| {
            let name = ServerName::try_from(host).unwrap();
            verifier.verify_server_cert(certificate, &[], &name, &[], UnixTime::now()).is_ok()
        };
        assert!(accepts(&own, "vc.example.com"));
        assert!(!accepts(&own, "other.example.com"));
        assert!(!accepts(&foreign, "vc.example.com"));
    }
}
