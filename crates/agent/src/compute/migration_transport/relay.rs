//! Moves the bytes of one memory stream between a hypervisor and the other node.
//!
//! Each direction runs until its own end: a hypervisor may still send its last message after it has
//! rejected a write. Errors are only logged, because both hypervisors see how the stream ended.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use futures::FutureExt;
use novacron_driver::MemoryStream;
use rustix::net::{Shutdown, shutdown, sockopt};
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UnixStream};
use tokio_util::either::Either;

use super::CHUNK_BYTES;
use crate::compute::access::Duplex;

/// The size of the kernel's buffers. With its defaults, the processes wake each other too often.
const BUFFER_BYTES: usize = 1 << 20;

/// A connection to the other node: a plain socket on a trusted network, or else an encrypted one.
pub(super) type PeerStream = Either<TcpStream, Box<dyn Duplex>>;

/// Relays a memory stream between the hypervisor and the other node until both directions have
/// ended. Errors are only logged, because both hypervisors see how the stream ended.
///
/// On either side, `Either::Left` is a plain socket.
pub(super) async fn relay(hypervisor: MemoryStream, peer: PeerStream) {
    if let Either::Left(socket) = &hypervisor {
        // Best effort: the default size is only slower.
        let _ = sockopt::set_socket_send_buffer_size(socket, BUFFER_BYTES);
    }

    let (sent, received) = match (hypervisor, peer) {
        // The kernel passes the pages from one socket to the other without copying them.
        (Either::Left(hypervisor), Either::Left(peer))
            if let (Ok(outgoing), Ok(incoming)) = (Pipe::new(), Pipe::new()) =>
        {
            let hypervisor = Socket::Hypervisor(hypervisor);
            let peer = Socket::Peer(peer);
            tokio::join!(
                splice_all(&hypervisor, outgoing, &peer),
                splice_all(&peer, incoming, &hypervisor)
            )
        }
        // An encrypted stream is copied through a buffer, as is any if no pipes can be created.
        (hypervisor, peer) => {
            let (from_hypervisor, to_hypervisor) = io::split(hypervisor);
            let (from_peer, to_peer) = io::split(peer);
            tokio::join!(copy(from_hypervisor, to_peer), copy(from_peer, to_hypervisor))
        }
    };

    if let Err(error) = sent.and(received) {
        tracing::debug!(%error, "a memory stream has ended early");
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    while let Ok(mut length @ 1..) = from.read(&mut chunk).await {
        // TLS returns one small record at a time, and each write wakes the hypervisor.
        while length < CHUNK_BYTES
            && let Some(Ok(more @ 1..)) = from.read(&mut chunk[length..]).now_or_never()
        {
            length += more;
        }

        to.write_all(&chunk[..length]).await?;
        to.flush().await?;
    }
    to.shutdown().await
}

async fn splice_all(from: &Socket, pipe: Pipe, to: &Socket) -> io::Result<()> {
    let flags = SpliceFlags::MOVE | SpliceFlags::NONBLOCK;
    let fill = || Ok(splice(from, None, &pipe.writer, None, BUFFER_BYTES, flags)?);
    while let Ok(mut left @ 1..) = from.when_ready(Interest::READABLE, fill).await {
        while left > 0 {
            let drain = || Ok(splice(&pipe.reader, None, to, None, left, flags)?);
            left -= to.when_ready(Interest::WRITABLE, drain).await?;
        }
    }
    Ok(shutdown(to, Shutdown::Write)?)
}

enum Socket {
    Hypervisor(UnixStream),
    Peer(TcpStream),
}

impl Socket {
    async fn when_ready(
        &self,
        interest: Interest,
        call: impl FnMut() -> io::Result<usize>,
    ) -> io::Result<usize> {
        match self {
            Self::Hypervisor(socket) => socket.async_io(interest, call).await,
            Self::Peer(socket) => socket.async_io(interest, call).await,
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Hypervisor(socket) => socket.as_fd(),
            Self::Peer(socket) => socket.as_fd(),
        }
    }
}

struct Pipe {
    reader: OwnedFd,
    writer: OwnedFd,
}

impl Pipe {
    fn new() -> io::Result<Self> {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        // Best effort: the default size is only slower.
        let _ = fcntl_setpipe_size(&writer, BUFFER_BYTES);
        Ok(Self { reader, writer })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn each_direction_arrives_whole_and_ends_on_its_own() {
        let memory: Vec<u8> = (0..=250).cycle().take(5 * BUFFER_BYTES + 3).collect();
        for is_spliced in [true, false] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let peer: PeerStream =
                if is_spliced { Either::Left(peer) } else { Either::Right(Box::new(peer)) };
            let mut target = listener.accept().await.unwrap().0;
            let (mut source, hypervisor) = UnixStream::pair().unwrap();
            let send = async {
                source.write_all(&memory).await.unwrap();
                source.shutdown().await.unwrap();
                let mut response = String::new();
                source.read_to_string(&mut response).await.unwrap();
                assert_eq!(response, "loaded");
            };
            let receive = async {
                let mut received = Vec::new();
                target.read_to_end(&mut received).await.unwrap();
                assert!(received == memory);
                target.write_all(b"loaded").await.unwrap();
                target.shutdown().await.unwrap();
            };
            tokio::join!(relay(Either::Left(hypervisor), peer), send, receive);
        }
    }
}
