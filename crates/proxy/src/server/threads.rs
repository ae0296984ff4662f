//! The additional threads of a proxy, each with an event loop and a [`Server`] of its own.
//!
//! The main thread accepts and admits every connection, and hands it to the thread that has the
//! fewest. With `SO_REUSEPORT` the kernel would instead choose by a hash, and reset the queued
//! connections of a socket that is closed. Health checks and UDP stay on the main thread.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

use super::connection::Connections;
use super::limits::Permit;
use super::settings::{self, Update};
use super::{Server, Shared, accept, run_event_loop};
use crate::config::SocketId;
use crate::status::Counters;

/// The main thread's handle on another thread, which exits when it is dropped.
pub(super) struct Thread {
    messages: mpsc::UnboundedSender<Message>,
    /// Includes the connections that are on their way to the thread.
    open_connections: Arc<AtomicUsize>,
}

/// An admitted connection.
pub(super) struct Handover {
    pub listener: SocketId,
    pub socket: std::net::TcpStream,
    pub client: SocketAddr,
    pub permit: Option<Permit>,
}

pub(super) enum Message {
    Configure(Arc<Update>, oneshot::Sender<()>),
    Serve(Handover),
    /// Close up to this many connections that wait for their clients.
    Evict(usize),
    Counters(oneshot::Sender<Counters>),
    Retire(oneshot::Sender<()>),
}

impl Thread {
    pub fn start(shared: Arc<Shared>) -> io::Result<Self> {
        let (messages, inbox) = mpsc::unbounded_channel();
        let open_connections = Arc::<AtomicUsize>::default();
        let count = open_connections.clone();

        std::thread::Builder::new().spawn(move || {
            let connections = Connections::counted_in(count.clone());
            let server = Server { connections, is_main: false, ..Server::new(shared) };
            run_event_loop(run(Rc::new(server), inbox, &count))
        })?;
        Ok(Self { messages, open_connections })
    }

    pub fn open_connections(&self) -> usize {
        self.open_connections.load(Ordering::Relaxed)
    }

    pub fn has_exited(&self) -> bool {
        self.messages.is_closed()
    }

    pub fn hand_over(&self, connection: Handover) {
        self.open_connections.fetch_add(1, Ordering::Relaxed);
        self.send(Message::Serve(connection));
    }

    pub fn send(&self, message: Message) {
        // If the thread has exited, so does the process, and the daemon replaces it.
        let _ = self.messages.send(message);
    }

    /// Sends a message, and waits for its response.
    pub async fn call<T: Default>(&self, message: impl FnOnce(oneshot::Sender<T>) -> Message) -> T {
        let (sender, response) = oneshot::channel();
        self.send(message(sender));
        response.await.unwrap_or_default()
    }
}

/// Handles the main thread's messages and sweeps connections, until the [`Thread`] is dropped.
async fn run(
    server: Rc<Server>,
    mut inbox: mpsc::UnboundedReceiver<Message>,
    open_connections: &AtomicUsize,
) {
    let mut ticks = super::ticks();
    loop {
        let message = tokio::select! {
            message = inbox.recv() => message,
            _ = ticks.tick() => {
                server.sweep().await;
                continue;
            }
        };

        // The main thread waits for each response.
        match message {
            None => return,
            Some(Message::Configure(update, done)) => {
                settings::apply(&server, &update, Vec::new()).await;
                let _ = done.send(());
            }
            Some(Message::Serve(connection)) => {
                serve(&server, connection);
                // `hand_over` counted it in transit. If it is served, it has been counted again.
                open_connections.fetch_sub(1, Ordering::Relaxed);
            }
            Some(Message::Evict(count)) => drop(server.connections.evict(count)),
            Some(Message::Counters(counters)) => drop(counters.send(server.statistics.counters())),
            Some(Message::Retire(done)) => {
                server.retired.set(true);
                let _ = done.send(());
            }
        }
    }
}

/// Closes the connection if its listener has just been removed, or its client denied. The main
/// thread may have admitted it under the previous configuration.
fn serve(server: &Rc<Server>, connection: Handover) {
    if let Some(permit) = &connection.permit {
        server.limiter.refresh(connection.client.ip(), permit);
        if server.limiter.is_blocked(connection.client.ip()) {
            return;
        }
    }

    let settings = server.settings();
    let listener = settings.listeners.iter().find(|listener| listener.id == connection.listener);
    if let Some(listener) = listener
        && let Ok(socket) = TcpStream::from_std(connection.socket)
    {
        accept::spawn_connection(server, listener, socket, connection.client, connection.permit);
    }
}
