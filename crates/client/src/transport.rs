//! API endpoints, and how to open a byte stream to them.
//!
//! An [`Endpoint`] is the unix socket of a local daemon, plain TCP on loopback, or TLS with the CA
//! that a context pins. The client implements the protocol on top of the stream.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::failure::{DENIED, Failure, Result};

#[cfg(target_os = "linux")]
pub mod fd_passing;
pub mod socket;
pub mod tls;

/// The file in the data directory that says why the daemon stopped by itself.
pub const STOP_REASON_FILE: &str = "stop-reason";

/// A connection to the API.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

#[derive(Clone)]
pub enum Endpoint {
    /// The socket of a daemon on this machine.
    Socket(std::path::PathBuf),
    /// `HOST:PORT`, only on loopback.
    Plain { authority: String },
    /// `HOST:PORT`, with the host name that the certificate must match.
    Tls { authority: String, host: String, config: Arc<ClientConfig> },
}

impl Endpoint {
    /// Opens a connection. The error includes the cause and a hint.
    pub async fn dial(&self) -> Result<Box<dyn Stream>> {
        match self {
            Self::Socket(path) => match socket::connect(path).await {
                Ok(stream) => Ok(Box::new(stream)),
                Err(error) => Err(no_daemon(path, &error)),
            },
            Self::Plain { authority } => Ok(Box::new(tcp(authority).await?)),
            Self::Tls { authority, host, config } => {
                let name = ServerName::try_from(host.clone())
                    .map_err(|_| Failure::usage(format!("\"{host}\" is not a host name")))?;
                let stream = tcp(authority).await?;
                let stream = TlsConnector::from(config.clone())
                    .connect(name, stream)
                    .await
                    .map_err(|error| not_trusted(authority, &error))?;
                Ok(Box::new(stream))
            }
        }
    }

    /// Whether the endpoint is a unix socket, which can pass file descriptors.
    pub fn is_local(&self) -> bool {
        matches!(self, Self::Socket(_))
    }

    /// Opens a connection that passes an open file descriptor with its first request.
    #[cfg(target_os = "linux")]
    pub async fn dial_with(
        &self,
        file: std::os::fd::OwnedFd,
    ) -> Result<fd_passing::FdPassingStream> {
        let Self::Socket(path) = self else {
            return Err(Failure::usage("file descriptors can be passed only to a local daemon"));
        };
        let stream = socket::connect(path).await.map_err(|error| no_daemon(path, &error))?;
        Ok(fd_passing::FdPassingStream::new(stream, file))
    }

    /// The value of the `Host` header.
    pub fn authority(&self) -> &str {
        match self {
            Self::Socket(_) => "localhost",
            Self::Plain { authority } | Self::Tls { authority, .. } => authority,
        }
    }
}

async fn tcp(authority: &str) -> Result<TcpStream> {
    let stream = TcpStream::connect(authority).await.map_err(|error| {
        Failure::unreachable(format!("no NovaCron at {authority}: {error}"))
            .hint("check that the daemon runs there and that the address is right")
    })?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Explains why the daemon's socket cannot be reached, and what to do about it.
fn no_daemon(path: &std::path::Path, error: &std::io::Error) -> Failure {
    let directory = path.parent().unwrap_or(path).display();
    let is_system = path.starts_with(crate::environment::SYSTEM_DATA_DIR);

    if error.kind() == std::io::ErrorKind::PermissionDenied {
        let hint = if is_system {
            "run the command with sudo, or run `sudo usermod -aG novacron \"$USER\"` and log in again"
        } else {
            "run the command as the user who started the daemon, or as root"
        };
        return Failure::new(DENIED, format!("permission denied for {}", path.display()))
            .hint(hint);
    }

    let reason = std::fs::read_to_string(path.with_file_name(STOP_REASON_FILE)).unwrap_or_default();
    if !reason.is_empty() {
        let reason = crate::text::one_line(&reason);
        return Failure::unreachable(format!("the daemon at {directory} has stopped: {reason}"));
    }

    let failure = Failure::unreachable(format!("no NovaCron at {directory}"));
    let units = ["/lib/systemd/system/novacron.service", "/etc/systemd/system/novacron.service"];
    if is_system && units.iter().any(|unit| std::path::Path::new(unit).exists()) {
        return failure.hint("start it with `sudo systemctl start novacron`");
    }

    let directory = crate::text::quote(&directory.to_string());
    failure.hint(format!(
        "start one with `novacron server --data-dir {directory}`, or name another with --data-dir \
         or --context"
    ))
}

fn not_trusted(authority: &str, error: &std::io::Error) -> Failure {
    Failure::unreachable(format!("{authority} cannot be trusted: {error}")).hint(format!(
        "if its certificate authority was changed on purpose, add the context again with \
         `novacron context add NAME https://{authority}`"
    ))
}
