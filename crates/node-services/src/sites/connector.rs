//! Opens connections to the gateways of another site.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use novacron_agent::{Duplex, SiteClient};
use novacron_control::site;
use novacron_model::cluster::join_string::TokenKind;
use novacron_model::site::report::StreamTarget;
use novacron_model::site::{CREDENTIALS, SiteCredentials};
use novacron_model::{Error, JoinString, Keyring, Object, Result, Site};
use novacron_pki::site::{SiteKey, server_name};
use novacron_store::{Snapshot, Store, object};
use tokio::io;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use uuid::Uuid;

use super::find_site;
use super::protocol::{self, Request};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one gateway has before the next one is tried as well.
const NEXT_GATEWAY_DELAY: Duration = Duration::from_millis(500);

pub struct SiteConnector {
    store: Arc<dyn Store>,
    keys: Keyring,
    /// Counts connections, so that each begins with another gateway.
    attempts: AtomicUsize,
}

impl SiteConnector {
    pub fn new(store: Arc<dyn Store>, keys: Keyring) -> Self {
        Self { store, keys, attempts: AtomicUsize::new(0) }
    }

    pub(super) fn key(&self, state: &Snapshot, site: &Object<Site>) -> Result<SiteKey> {
        let stored =
            object::section::<SiteCredentials>(state, &site::key_of(state, site)?, CREDENTIALS)?;
        let stored = stored.ok_or_else(|| Error::conflict("the pairing was deleted"))?;
        Ok(SiteKey { certificate: stored.certificate, key: self.keys.open(&stored.key)? })
    }

    /// The secret of the token that the site was created with.
    pub(super) fn secret(&self, site: &Object<Site>) -> Result<Option<String>> {
        let Some(token) = &site.spec.token else { return Ok(None) };
        Ok(Some(JoinString::decode(&self.keys.open(token)?, TokenKind::SITE)?.secret))
    }

    /// Connects to the first gateway that answers.
    pub(super) async fn dial(&self, site: &Object<Site>) -> Result<TlsStream<TcpStream>> {
        let unpaired = || Error::conflict("the site is not paired yet");
        let fingerprint = site.status.peer_fingerprint().ok_or_else(unpaired)?;
        let config = self.key(&self.store.snapshot(), site)?.client_config(fingerprint)?;
        let tls = TlsConnector::from(Arc::new(config));
        let name = ServerName::try_from(server_name(fingerprint));
        let name = name.map_err(|error| Error::internal(error.to_string()))?;

        let mut addresses = site.peer_addresses().to_vec();
        let first = self.attempts.fetch_add(1, Ordering::Relaxed) % addresses.len().max(1);
        addresses.rotate_left(first);

        let mut attempts = FuturesUnordered::new();
        for (position, address) in (0..).zip(addresses) {
            let connect = connect(tls.clone(), name.clone(), address.clone());
            attempts.push(async move {
                sleep(NEXT_GATEWAY_DELAY * position).await;
                let result = timeout(CONNECT_TIMEOUT, connect).await;
                let result = result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
                result.map_err(|error| format!("cannot connect to {address}: {error}"))
            });
        }

        let mut errors = Vec::new();
        while let Some(result) = attempts.next().await {
            match result {
                Ok(stream) => return Ok(stream),
                Err(error) => errors.push(error),
            }
        }
        // The same failure gives the same message, whichever gateway came first.
        let message = errors.into_iter().min();
        Err(Error::unavailable(message.unwrap_or_else(|| "it has no gateway".to_owned())))
    }
}

async fn connect(
    tls: TlsConnector,
    name: ServerName<'static>,
    address: String,
) -> io::Result<TlsStream<TcpStream>> {
    let socket = TcpStream::connect(address).await?;
    protocol::configure(&socket)?;

    // A gateway closes the connection if it has no site for the server name.
    tls.connect(name, socket).await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            io::Error::other("it has closed the connection, and may not have this pairing")
        }
        _ => error,
    })
}

#[async_trait]
impl SiteClient for SiteConnector {
    async fn connect(&self, site_uid: Uuid, target: StreamTarget) -> Result<Box<dyn Duplex>> {
        let site = find_site(&self.store.snapshot(), site_uid)?;
        let mut stream = self.dial(&site).await?;

        let request = Request::Stream(target);
        let answer =
            timeout(CONNECT_TIMEOUT, protocol::exchange::<()>(&mut stream, &request)).await;
        answer.map_err(|_| Error::unavailable("the other site does not answer"))??;
        Ok(Box::new(stream))
    }
}
