//! Mutual TLS between two sites. Each side has a self-signed certificate that the other has pinned,
//! so neither a CA nor a clock is involved.

use std::sync::Arc;

use novacron_model::Result;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, PeerIncompatible,
    ServerConfig, SignatureScheme,
};

use crate::authority::{parse_certificate, to_pem};
use crate::certificate_error;

/// One side's certificate and key, in PEM.
pub struct SiteKey {
    pub certificate: String,
    pub key: String,
}

impl SiteKey {
    pub fn generate() -> Result<Self> {
        let names = vec!["site.novacron.internal".to_owned()];
        let generated = rcgen::generate_simple_self_signed(names).map_err(certificate_error)?;
        Ok(Self {
            certificate: to_pem(generated.cert.der()),
            key: generated.signing_key.serialize_pem(),
        })
    }

    pub fn fingerprint(&self) -> Result<String> {
        Ok(fingerprint(&parse_certificate(&self.certificate)?))
    }

    /// Accepts only the server with this fingerprint.
    pub fn client_config(&self, peer_fingerprint: &str) -> Result<ClientConfig> {
        let verifier = Verifier::new(Some(peer_fingerprint));
        let (chain, key) = self.parse()?;
        ClientConfig::builder_with_provider(verifier.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(certificate_error)?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(chain, key)
            .map_err(certificate_error)
    }

    /// Accepts any client that has the key of its certificate. The caller must check the
    /// certificate's [`fingerprint`], or learn it from a client that has the site's token.
    pub fn server_config(&self) -> Result<ServerConfig> {
        let verifier = Verifier::new(None);
        let (chain, key) = self.parse()?;
        ServerConfig::builder_with_provider(verifier.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(certificate_error)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)
            .map_err(certificate_error)
    }

    fn parse(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).map_err(certificate_error)?;
        Ok((vec![parse_certificate(&self.certificate)?], key))
    }
}

/// A certificate's SHA-256, in lower-case hexadecimal.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    crate::fingerprint(certificate).replace(':', "").to_ascii_lowercase()
}

/// The server name by which a client asks for the site with this fingerprint.
pub fn server_name(fingerprint: &str) -> String {
    format!("s{fingerprint:.32}.novacron.internal")
}

#[derive(Debug)]
struct Verifier {
    pinned: Option<String>,
    provider: Arc<CryptoProvider>,
}

type Verified<T> = std::result::Result<T, rustls::Error>;

impl Verifier {
    fn new(pinned: Option<&str>) -> Arc<Self> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        Arc::new(Self { pinned: pinned.map(str::to_owned), provider })
    }
}

/// The checks of signatures, which are the same for both ends.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _certificate: &CertificateDer<'_>,
            _signature: &DigitallySignedStruct,
        ) -> Verified<HandshakeSignatureValid> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Verified<HandshakeSignatureValid> {
            let algorithms = &self.provider.signature_verification_algorithms;
            verify_tls13_signature(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Verified<ServerCertVerified> {
        if self.pinned != Some(fingerprint(certificate)) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Verified<ClientCertVerified> {
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}
