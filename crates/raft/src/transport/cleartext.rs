//! Continues a pipe without TLS, once the handshake has authenticated both members.
//!
//! The server's last TLS record is one byte with its consent, after which it reads only from the
//! socket. The client waits for that byte and must speak first, so neither TLS buffer can hold any of
//! the cleartext.

use std::io;

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::{client, server};

use super::guarded::GuardedStream;

/// The server's side of [`super::Service::CleartextAgent`]. `None` if it does not trust the socket.
pub async fn accept_cleartext(
    pipe: TokioIo<Upgraded>,
    trusts: impl FnOnce(&TcpStream) -> bool,
) -> io::Result<Option<TcpStream>> {
    let mut tls = into_tls::<server::TlsStream<GuardedStream>>(pipe)?;
    let consents = trusts(&tls.get_ref().0.socket);
    tls.write_u8(consents.into()).await?;
    tls.flush().await?;

    if !consents {
        return Ok(None);
    }
    let (stream, _session) = tls.into_inner();
    Ok(Some(stream.socket))
}

/// `None` if the server refuses.
pub(super) async fn connect(mut pipe: TokioIo<Upgraded>) -> io::Result<Option<TcpStream>> {
    if pipe.read_u8().await? == 0 {
        return Ok(None);
    }

    let (socket, _session) = into_tls::<client::TlsStream<TcpStream>>(pipe)?.into_inner();
    Ok(Some(socket))
}

fn into_tls<T: AsyncRead + AsyncWrite + Unpin + 'static>(pipe: TokioIo<Upgraded>) -> io::Result<T> {
    match pipe.into_inner().downcast::<TokioIo<T>>() {
        Ok(parts) if parts.read_buf.is_empty() => Ok(parts.io.into_inner()),
        _ => Err(io::Error::other("only an unused pipe can continue without TLS")),
    }
}
