//! The console of a guest. `xenconsoled` offers it as a pseudo-terminal, which the driver reads
//! for the log and for all clients. While no daemon runs, `xenconsoled` buffers the output.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use novacron_base::task::spawn;
use novacron_driver::{Duplex, Handle, Serial};
use novacron_model::Result;
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, Interest};
use tokio::sync::{Mutex, broadcast, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use crate::run_dir::RunDir;
use crate::{XenHypervisor, io_error};

const CHUNK: usize = 4096;

/// Connects the clients of one run to its current domain. Dropping it disconnects them.
pub struct Console {
    output: broadcast::Sender<Bytes>,
    input: mpsc::Sender<Bytes>,
    /// Passes from the relay of one domain to that of the next.
    pending_input: Arc<Mutex<mpsc::Receiver<Bytes>>>,
    relay: Option<DropGuard>,
}

impl Console {
    pub fn new() -> Self {
        let (input, pending) = mpsc::channel(16);
        let output = broadcast::channel(256).0;
        Self { output, input, pending_input: Arc::new(Mutex::new(pending)), relay: None }
    }

    pub fn is_attached(&self) -> bool {
        self.relay.is_some()
    }

    /// Starts to relay a domain's terminal, in place of the previous one.
    pub fn attach(&mut self, tty: &Path, dir: RunDir) -> Result<()> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(libc::O_NOCTTY | libc::O_NONBLOCK);
        let file = options.open(tty).map_err(|error| io_error("open", tty, &error))?;
        // SAFETY: the `AsyncFd` owns the file, so its descriptor stays open and unchanged.
        let terminal = unsafe { AsyncFd::register(file) };
        let terminal = terminal.map_err(|error| io_error("watch", tty, &error.into()))?;

        let output = self.output.clone();
        let input = Arc::clone(&self.pending_input);
        let stop = CancellationToken::new();
        spawn(stop.clone().run_until_cancelled_owned(async move {
            // Both end with an error when the domain is destroyed.
            tokio::select! {
                _ = relay_output(&terminal, &dir, &output) => {}
                _ = relay_input(&terminal, &input) => {}
            }
        }));

        self.relay = Some(stop.drop_guard());
        Ok(())
    }

    fn connect(&self) -> DuplexStream {
        let (local, remote) = tokio::io::duplex(16 * CHUNK);
        spawn(serve(remote, self.output.subscribe(), self.input.clone()));
        local
    }
}

async fn relay_output(
    terminal: &AsyncFd<File>,
    dir: &RunDir,
    output: &broadcast::Sender<Bytes>,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK];
    loop {
        let read = terminal.async_io(Interest::READABLE, |mut file| file.read(&mut buffer)).await?;
        if read == 0 {
            return Ok(());
        }

        if let Err(error) = dir.append_serial(&buffer[..read]) {
            tracing::debug!(%error, "cannot write a serial log");
        }
        // There may be no client.
        let _ = output.send(Bytes::copy_from_slice(&buffer[..read]));

        // A guest that prints without pause must not occupy this thread.
        tokio::task::yield_now().await;
    }
}

async fn relay_input(
    terminal: &AsyncFd<File>,
    input: &Mutex<mpsc::Receiver<Bytes>>,
) -> io::Result<()> {
    let mut input = input.lock().await;
    while let Some(mut bytes) = input.recv().await {
        while !bytes.is_empty() {
            let write = terminal.async_io(Interest::WRITABLE, |mut file| file.write(&bytes));
            let written = write.await?;
            bytes = bytes.slice(written..);
        }
    }
    Ok(())
}

/// Relays for one client. A slow client loses output but never blocks the guest.
async fn serve(
    client: DuplexStream,
    mut output: broadcast::Receiver<Bytes>,
    input: mpsc::Sender<Bytes>,
) {
    let (mut from_client, mut to_client) = tokio::io::split(client);

    let send_output = async {
        loop {
            match output.recv().await {
                // If the client has closed, its remaining input is still delivered.
                Ok(bytes) => drop(to_client.write_all(&bytes).await),
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return,
            }
        }
    };

    let receive_input = async {
        let mut buffer = vec![0; CHUNK];
        while let Ok(read @ 1..) = from_client.read(&mut buffer).await {
            if input.send(Bytes::copy_from_slice(&buffer[..read])).await.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        () = send_output => {}
        () = receive_input => {}
    }
}

#[async_trait]
impl Serial for XenHypervisor {
    async fn open(&self, handle: &Handle) -> Result<Box<dyn Duplex>> {
        let mut live = self.host.live(handle).await?;
        Ok(Box::new(live.guest.run_mut()?.console.connect()))
    }

    async fn tail(&self, uid: Uuid, limit: u64) -> Result<Vec<u8>> {
        self.host.run_dir(uid).serial_tail(limit)
    }

    async fn prepend_log(&self, uid: Uuid, before: &[u8]) -> Result<()> {
        self.host.run_dir(uid).prepend_serial(before)
    }
}
