//! The serial console of a live guest. QEMU serves one connection, which all clients share: each
//! receives all output, and each may send input. The connection stays open while there are clients
//! and is always read, so a slow client loses output but never blocks the guest.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use novacron_base::task::{spawn, spawn_blocking};
use novacron_model::{Error, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::UnixStream;
use tokio::sync::{broadcast, mpsc};
use uuid::Uuid;

use super::QemuHypervisor;
use super::guest::Guest;
use super::log::Log;
use super::run_dir::{SERIAL, io_failed};
use novacron_driver::{Duplex, Handle, Serial};

const BUFFER: usize = 64 << 10;
/// How long the connection stays open after a client leaves. QEMU may drop unread input on
/// disconnect, and clients often reconnect.
const LINGER: Duration = Duration::from_secs(1);

/// Holds the shared serial connection.
#[derive(Default)]
pub(super) struct SerialHub {
    shared: tokio::sync::Mutex<Weak<Connection>>,
}

struct Connection {
    output: broadcast::Sender<Bytes>,
    input: mpsc::Sender<Bytes>,
}

#[async_trait]
impl Serial for QemuHypervisor {
    async fn open(&self, handle: &Handle) -> Result<Box<dyn Duplex>> {
        let guest = self.guest(handle)?;
        let connection = guest.serial_connection().await?;

        let (local, remote) = tokio::io::duplex(BUFFER);
        let output = connection.output.subscribe();
        spawn(serve(connection, output, remote));
        Ok(Box::new(local))
    }

    async fn tail(&self, uid: Uuid, limit: u64) -> Result<Vec<u8>> {
        self.read_serial_log(uid, move |log| log.tail(limit)).await
    }

    async fn tail_since_start(&self, handle: &Handle, limit: u64) -> Result<Vec<u8>> {
        self.read_serial_log(handle.uid, move |log| log.tail_of_guest(limit)).await
    }

    async fn prepend_log(&self, uid: Uuid, before: &[u8]) -> Result<()> {
        let run = self.run_dir(uid);
        let written = self.shared.serial_log(&run).prepend(before);
        written.map_err(|error| io_failed("write the serial log in", run.path(), &error))
    }
}

impl QemuHypervisor {
    async fn read_serial_log(
        &self,
        uid: Uuid,
        read: impl FnOnce(&Log) -> io::Result<Vec<u8>> + Send + 'static,
    ) -> Result<Vec<u8>> {
        let run = self.run_dir(uid);
        let log = self.shared.serial_log(&run);
        let tail = spawn_blocking(move || read(&log)).await;
        let tail = tail.unwrap_or_else(|error| Err(io::Error::other(error)));
        tail.map_err(|error| io_failed("read the serial log in", run.path(), &error))
    }
}

impl Guest {
    async fn serial_connection(&self) -> Result<Arc<Connection>> {
        let mut shared = self.serial.shared.lock().await;
        if let Some(connection) = shared.upgrade().filter(|open| !open.input.is_closed()) {
            return Ok(connection);
        }

        let stream = self.run.connect(SERIAL).await.map_err(|error| {
            Error::unavailable(format!(
                "the serial console of guest {} cannot be opened: {error}",
                self.handle.uid
            ))
        })?;

        let (output, _) = broadcast::channel(256);
        let (input, input_rx) = mpsc::channel(16);
        spawn(relay(stream, output.clone(), input_rx));

        let connection = Arc::new(Connection { output, input });
        *shared = Arc::downgrade(&connection);
        Ok(connection)
    }
}

/// Relays between a guest's serial socket and the channels that all clients share, until QEMU
/// disconnects or the last client has left, which closes `input_rx`.
async fn relay(
    stream: UnixStream,
    output: broadcast::Sender<Bytes>,
    mut input_rx: mpsc::Receiver<Bytes>,
) {
    let (mut from_guest, mut to_guest) = stream.into_split();

    let copy_output = async {
        let mut buffer = BytesMut::with_capacity(BUFFER);
        while let Ok(1..) = from_guest.read_buf(&mut buffer).await {
            // The last client may have left just now.
            let _ = output.send(buffer.split().freeze());
            buffer.reserve(4096);
        }
    };

    let copy_input = async {
        while let Some(bytes) = input_rx.recv().await {
            if to_guest.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        () = copy_output => {}
        () = copy_input => {}
    }
}

/// Relays between a guest's shared serial connection and one client until either closes. Input that
/// the client sent before it closed is still delivered.
async fn serve(
    connection: Arc<Connection>,
    mut output: broadcast::Receiver<Bytes>,
    client: DuplexStream,
) {
    let (mut from_client, mut to_client) = tokio::io::split(client);

    let copy_output = async {
        loop {
            match output.recv().await {
                Ok(bytes) => {
                    if to_client.write_all(&bytes).await.is_err() {
                        // The client has closed. Finishing here would cancel `copy_input`, which
                        // must still deliver the last input.
                        return std::future::pending().await;
                    }
                }
                // A slow client loses output, so that it never blocks the guest.
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    };

    let copy_input = async {
        let mut buffer = BytesMut::with_capacity(4096);
        while let Ok(1..) = from_client.read_buf(&mut buffer).await {
            if connection.input.send(buffer.split().freeze()).await.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        () = copy_output => {}
        () = copy_input => {}
        // QEMU has disconnected.
        () = connection.input.closed() => {}
    }

    // Holding `connection` keeps the socket open for a while: QEMU may drop unread input on
    // disconnect.
    tokio::time::sleep(LINGER).await;
}
