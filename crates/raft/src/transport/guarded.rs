//! An incoming connection that fails once its peer's certificate is no longer trusted.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use novacron_pki::PeerGuard;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// It lies below TLS, so it also covers a connection that was upgraded and handed to another task.
pub(super) struct GuardedStream {
    pub socket: TcpStream,
    /// Set after the handshake, for a peer with a certificate.
    pub guard: Option<PeerGuard>,
}

impl GuardedStream {
    fn trusted_socket(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if self.guard.as_mut().is_none_or(PeerGuard::is_trusted) {
            return Ok(Pin::new(&mut self.socket));
        }
        Err(io::Error::new(io::ErrorKind::PermissionDenied, "the peer's CA has been retired"))
    }
}

impl AsyncRead for GuardedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().trusted_socket()?.poll_read(cx, into)
    }
}

impl AsyncWrite for GuardedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().trusted_socket()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().trusted_socket()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}
