//! The messages between two sites. Each is a frame with JSON, and every request has one response.

use std::time::Duration;

use novacron_agent::frame;
use novacron_model::site::report::{SiteReport, StreamTarget};
use novacron_model::{Error, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{self, AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub(super) const REQUEST_BYTES_MAX: usize = 16 << 10;
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// How long a gateway holds back its response while its report is unchanged.
pub(super) const LONG_POLL: Duration = Duration::from_secs(5);
/// A connection is closed when the other host has acknowledged nothing for this long.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    /// Gets a [`ReportResponse`].
    Report {
        /// The secret of the token that the caller was created with.
        secret: Option<String>,
        /// The addresses of the caller's gateways.
        addresses: Vec<String>,
        /// The digest of the last report that the caller has.
        known: Option<String>,
    },
    /// Gets an empty response. The connection then belongs to the standby.
    Stream(StreamTarget),
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReportResponse {
    pub digest: String,
    /// Absent if the caller has it.
    pub report: Option<SiteReport>,
}

pub(super) async fn exchange<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: &Request,
) -> Result<T> {
    frame::write_json(stream, request).await.map_err(link_error)?;
    frame::read_json_up_to::<Result<T>>(stream, RESPONSE_BYTES_MAX).await.map_err(link_error)?
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(super) fn link_error(error: io::Error) -> Error {
    let cause = match error.kind() {
        io::ErrorKind::UnexpectedEof => "it was closed".to_owned(),
        _ => error.to_string(),
    };
    Error::unavailable(format!("the connection to the other site has failed: {cause}"))
}

/// Makes a connection fail soon after its peer has lost power or its link.
pub(super) fn configure(socket: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(SILENCE_TIMEOUT))?;
    socket.set_tcp_nodelay(true)
}
