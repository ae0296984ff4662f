//! Mutual TLS with Terraform. Each side trusts only the certificate that the other gave it at the
//! start, so no other local process can use the provider's credentials.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme,
};
use tokio_rustls::TlsAcceptor;

use super::Error;

/// Returns an acceptor for the client with this PEM certificate, and the server's new certificate
/// in the form of the handshake line.
pub(super) fn acceptor(client: &str) -> Result<(TlsAcceptor, String), Error> {
    let crypto = Arc::new(aws_lc_rs::default_provider());
    let verifier = PinnedClient {
        certificate: CertificateDer::from_pem_slice(client.as_bytes())?,
        algorithms: crypto.signature_verification_algorithms,
    };

    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());

    let mut config = ServerConfig::builder_with_provider(crypto)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_single_cert(vec![own.cert.der().clone()], key.into())?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok((Arc::new(config).into(), STANDARD_NO_PAD.encode(own.cert.der())))
}

#[derive(Debug)]
struct PinnedClient {
    certificate: CertificateDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for PinnedClient {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = (*presented == self.certificate).then(ClientCertVerified::assertion);
        Ok(verified.ok_or(CertificateError::UnknownIssuer)?)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_announced_client_is_accepted() {
        let new = || rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert;
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        let verifier = PinnedClient { certificate: new().der().clone(), algorithms };
        let verify = |presented| verifier.verify_client_cert(presented, &[], UnixTime::now());
        assert!(verifier.client_auth_mandatory());
        assert!(verify(&verifier.certificate).is_ok());
        assert!(verify(new().der()).is_err());
    }
}
