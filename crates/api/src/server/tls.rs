//! TLS for all non-loopback addresses, with a configured certificate or one signed by the cluster's
//! CA. The CA is stored in `<data>/tls`; server certificates are reissued at each start.
//!
//! A worker has its own CA in `<data>/worker-tls`: if the cluster's CA signed the names that a
//! worker claims, the worker could impersonate a voter.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use novacron_model::{Error, Result};
use novacron_pki::{Authority as Ca, Purpose};
use rcgen::KeyPair;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use super::names;
use crate::config::{ApiConfig, TlsFiles};

/// Clients refuse server certificates that live longer than 825 days.
pub const CERT_LIFETIME: Duration = Duration::from_hours(800 * 24);

/// The public part of the server's own CA.
#[derive(Debug, Clone)]
pub struct Authority {
    pub ca_pem: String,
    /// SHA-256 of the certificate: `AB:CD:…`.
    pub fingerprint: String,
}

/// The TLS setup of the listeners.
#[derive(Clone, Default)]
pub(super) struct Tls {
    pub acceptor: Option<TlsAcceptor>,
    pub authority: Option<Authority>,
}

/// Sets up TLS, unless every address is loopback.
pub(super) fn setup(config: &ApiConfig, addresses: &[SocketAddr]) -> Result<Tls> {
    if addresses.iter().all(|address| address.ip().is_loopback()) {
        return Ok(Tls::default());
    }
    if let Some(files) = &config.tls {
        let (chain, key) = load_files(files)?;
        return Ok(Tls { acceptor: Some(acceptor(chain, key)?), authority: None });
    }
    let folder = if config.upstream.is_some() { "worker-tls" } else { "tls" };
    let ca = Ca::load_or_create(&config.data_dir.join(folder))?;
    let (chain, key) = issue(&ca, names::for_certificate(config, addresses))?;
    let authority = Authority { fingerprint: ca.fingerprint(), ca_pem: ca.pem().to_owned() };
    Ok(Tls { acceptor: Some(acceptor(chain, key)?), authority: Some(authority) })
}

type Chain = Vec<CertificateDer<'static>>;

fn load_files(files: &TlsFiles) -> Result<(Chain, PrivateKeyDer<'static>)> {
    let unreadable = |path: &Path, error: &dyn std::fmt::Display| {
        Error::invalid("tls", format!("{}: {error}", path.display()))
    };
    let chain = CertificateDer::pem_file_iter(&files.cert)
        .and_then(Iterator::collect::<std::result::Result<Chain, _>>)
        .map_err(|error| unreadable(&files.cert, &error))?;
    let key =
        PrivateKeyDer::from_pem_file(&files.key).map_err(|error| unreadable(&files.key, &error))?;
    Ok((chain, key))
}

fn acceptor(chain: Chain, key: PrivateKeyDer<'static>) -> Result<TlsAcceptor> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| tls_error(&error))?
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .map_err(|error| {
            Error::invalid("tls", format!("the certificate cannot be used: {error}"))
        })?;
    config.alpn_protocols = vec![super::http2::ALPN.to_vec(), b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

fn issue(ca: &Ca, names: Vec<String>) -> Result<(Chain, PrivateKeyDer<'static>)> {
    let key = KeyPair::generate().map_err(|error| tls_error(&error))?;
    let signed = ca.issue(&key, names, Purpose::Server, CERT_LIFETIME)?;
    let private = PrivateKeyDer::try_from(key.serialize_der()).map_err(Error::internal)?;
    Ok((vec![signed], private))
}

fn tls_error(error: &dyn std::fmt::Display) -> Error {
    Error::internal(format!("TLS: {error}"))
}
