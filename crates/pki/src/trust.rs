//! The CAs that a member trusts. They change during a rotation, while connections are open.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use novacron_model::Result;
use parking_lot::RwLock;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};

use crate::certificate_error;
use crate::identity::{key_fingerprint_of, member_of};

type Verified<T> = std::result::Result<T, rustls::Error>;

#[derive(Debug, Clone)]
struct Verifiers {
    of_servers: Arc<WebPkiServerVerifier>,
    of_clients: Arc<dyn ClientCertVerifier>,
}

impl Verifiers {
    fn new(authorities: &[CertificateDer<'static>]) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority.clone()).map_err(certificate_error)?;
        }
        let roots = Arc::new(roots);
        let provider = Arc::new(aws_lc_rs::default_provider());
        let of_servers =
            WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
        let of_clients = WebPkiClientVerifier::builder_with_provider(roots, provider);
        Ok(Self {
            of_servers: of_servers.build().map_err(certificate_error)?,
            of_clients: of_clients.build().map_err(certificate_error)?,
        })
    }
}

/// Verifies other members' certificates.
#[derive(Debug)]
pub struct Trust {
    verifiers: RwLock<Verifiers>,
    /// The numbers and key fingerprints of the members at the last retirement.
    members: RwLock<BTreeSet<(u64, String)>>,
    /// How often CAs have been retired.
    retirements: AtomicU64,
}

impl Trust {
    pub(crate) fn new(authorities: &[CertificateDer<'static>]) -> Result<Self> {
        let verifiers = RwLock::new(Verifiers::new(authorities)?);
        Ok(Self { verifiers, members: RwLock::default(), retirements: AtomicU64::new(0) })
    }

    /// Sets the CAs for new connections.
    pub fn set_authorities(&self, authorities: &[CertificateDer<'static>]) -> Result<()> {
        *self.verifiers.write() = Verifiers::new(authorities)?;
        Ok(())
    }

    /// Ends the open connections from the holders of certificates that are no longer trusted. Those
    /// of `members` stay, because a member keeps its key, and a migration may depend on one.
    pub fn end_untrusted_connections(&self, members: BTreeSet<(u64, String)>) {
        *self.members.write() = members;
        self.retirements.fetch_add(1, Ordering::Release);
    }

    fn verifiers(&self) -> Verifiers {
        self.verifiers.read().clone()
    }

    fn accepts(&self, certificate: &CertificateDer<'_>) -> bool {
        let peer = member_of(certificate).zip(key_fingerprint_of(certificate));
        let members = self.members.read();
        peer.is_some_and(|peer| members.contains(&peer))
            || self.verify_client_cert(certificate, &[], UnixTime::now()).is_ok()
    }
}

/// Decides whether an incoming connection may still be used. A resumed TLS session is not verified
/// again, so this also covers new connections.
pub struct PeerGuard {
    trust: Arc<Trust>,
    certificate: CertificateDer<'static>,
    checked_retirements: u64,
}

impl PeerGuard {
    pub fn new(trust: Arc<Trust>, certificate: CertificateDer<'static>) -> Self {
        Self { trust, certificate, checked_retirements: 0 }
    }

    /// Cheap enough to call for each read and write.
    pub fn is_trusted(&mut self) -> bool {
        let retirements = self.trust.retirements.load(Ordering::Acquire);
        if retirements != self.checked_retirements && !self.trust.accepts(&self.certificate) {
            return false;
        }
        self.checked_retirements = retirements;
        true
    }
}

/// Intermediates are ignored: a member's certificate comes directly from a trusted CA.
impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Verified<ServerCertVerified> {
        self.verifiers().of_servers.verify_server_cert(end_entity, &[], name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.verifiers().of_servers.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.verifiers().of_servers.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifiers().of_servers.supported_verify_schemes()
    }
}

impl ClientCertVerifier for Trust {
    /// A joining node has no certificate.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Verified<ClientCertVerified> {
        self.verifiers().of_clients.verify_client_cert(end_entity, &[], now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.verifiers().of_clients.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        self.verifiers().of_clients.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifiers().of_clients.supported_verify_schemes()
    }
}
