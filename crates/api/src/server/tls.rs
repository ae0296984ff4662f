//! TLS for all non-loopback addresses, with a configured certificate or one signed by the cluster's
//! CA. The CA is stored in `<data>/tls`.
//!
//! A worker has its own CA in `<data>/worker-tls`: if the cluster's CA signed the names that a
//! worker claims, the worker could impersonate a voter.

mod certificate;

use std::net::SocketAddr;
use std::sync::Arc;

use novacron_model::{Error, Result};
use novacron_pki::Authority as Ca;
use rustls::ServerConfig;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use self::certificate::{CertificateResolver, CertificateSource};
use super::names;
use crate::config::ApiConfig;

/// The server's own CA, which a rotation replaces.
pub type Authority = watch::Receiver<Arc<Ca>>;

/// The TLS setup of the listeners.
#[derive(Clone, Default)]
pub(super) struct Tls {
    pub acceptor: Option<TlsAcceptor>,
    pub authority: Option<Authority>,
}

impl Tls {
    /// `None` for a loopback address, which is served without TLS.
    pub fn acceptor_for(&self, address: SocketAddr) -> Option<TlsAcceptor> {
        if address.ip().is_loopback() { None } else { self.acceptor.clone() }
    }
}

/// Sets up TLS, unless every address is loopback.
pub(super) fn setup(config: &ApiConfig, addresses: &[SocketAddr]) -> Result<Tls> {
    if addresses.iter().all(|address| address.ip().is_loopback()) {
        return Ok(Tls::default());
    }

    if let Some(files) = &config.tls {
        let acceptor = acceptor(config, CertificateSource::Files(files.clone()))?;
        return Ok(Tls { acceptor: Some(acceptor), authority: None });
    }

    let authority = if let Some(cluster_ca) = &config.cluster_ca {
        cluster_ca.current()
    } else {
        let folder = if config.upstream.is_some() { "worker-tls" } else { "tls" };
        watch::channel(Arc::new(Ca::load_or_create(&config.data_dir.join(folder))?)).1
    };

    let names = names::for_certificate(config, addresses);
    let acceptor = acceptor(config, CertificateSource::Issued { ca: authority.clone(), names })?;
    Ok(Tls { acceptor: Some(acceptor), authority: Some(authority) })
}

fn acceptor(api: &ApiConfig, source: CertificateSource) -> Result<TlsAcceptor> {
    let certificate = CertificateResolver::start(source, api.served_certificate.clone())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::internal(format!("TLS: {error}")))?
        .with_no_client_auth()
        .with_cert_resolver(certificate);
    config.alpn_protocols = vec![super::http2::ALPN.to_vec(), b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}
