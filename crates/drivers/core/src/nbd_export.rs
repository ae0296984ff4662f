//! Connects to an NBD export without hanging the guest that serves it.
//!
//! QEMU does not quiesce a client that finishes its handshake while the disk is being drained, and
//! the drain then waits for that client to disconnect. A pause, a snapshot, another capture or the
//! guest itself can begin a drain at any time, so no lock avoids this.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_model::Result;
use tokio::time::{Instant, timeout};

use crate::Duplex;

/// How long the first client may hold up its guest.
const FIRST_PING_TIMEOUT: Duration = Duration::from_millis(500);

/// The NBD server in a guest's process.
#[async_trait]
pub trait NbdServer: Send + Sync {
    async fn connect(&self) -> Result<Box<dyn Duplex>>;

    /// Returns once the process is outside any drain that has begun before this call.
    async fn ping(&self) -> Result<()>;
}

/// An export that has no client yet.
pub enum NbdExport {
    /// A connection to a server that has one unnamed export, and no guest.
    Stream(Box<dyn Duplex>),
    Guest {
        server: Arc<dyn NbdServer>,
        name: String,
    },
}

impl NbdExport {
    /// Returns the client that `handshake` makes from a connection and the export's name.
    ///
    /// `handshake` may be called several times, and must send no request, because the guest may
    /// hang until it returns. Dropping its client must close the connection.
    pub async fn open<Client, F>(
        self,
        mut handshake: impl FnMut(Box<dyn Duplex>, String) -> F,
    ) -> Result<Client>
    where
        F: Future<Output = Result<Client>>,
    {
        let (server, name) = match self {
            Self::Stream(stream) => return handshake(stream, String::new()).await,
            Self::Guest { server, name } => (server, name),
        };

        let mut ping_timeout = FIRST_PING_TIMEOUT;
        loop {
            let client = handshake(server.connect().await?, name.clone()).await?;

            let mut ping = server.ping();
            if let Ok(answer) = timeout(ping_timeout, &mut ping).await {
                return answer.map(|()| client);
            }

            drop(client);
            let closed_at = Instant::now();
            ping.await?;
            tracing::info!(
                export = name,
                answered_after = ?closed_at.elapsed(),
                "QEMU did not respond within {ping_timeout:?} of an NBD handshake; connecting again"
            );

            // A process that is only slow must get a client in the end.
            ping_timeout *= 2;
        }
    }
}
