//! Length-prefixed frames on a connection between two daemons.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const FRAME_MAX: usize = 4 << 20;
/// Size of the length prefix in bytes.
const PREFIX_BYTES: usize = 4;

pub(crate) async fn write_json(
    to: &mut (impl AsyncWrite + Unpin),
    value: &impl Serialize,
) -> io::Result<()> {
    write_frame(to, &serde_json::to_vec(value)?).await
}

pub(crate) async fn read_json<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<T> {
    Ok(novacron_model::json::from_bytes(&read_frame(from).await?)?)
}

/// Writes the length, then the bytes.
pub(crate) async fn write_frame(
    to: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
) -> io::Result<()> {
    to.write_all(&length_prefix(bytes.len())?).await?;
    to.write_all(bytes).await?;
    to.flush().await
}

pub(crate) async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; read_length(from).await?];
    from.read_exact(&mut bytes).await?;
    Ok(bytes)
}

fn length_prefix(length: usize) -> io::Result<[u8; PREFIX_BYTES]> {
    Ok(u32::try_from(length).map_err(io::Error::other)?.to_be_bytes())
}

async fn read_length(from: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
    let length = usize::try_from(from.read_u32().await?).unwrap_or(usize::MAX);
    if length > FRAME_MAX {
        return Err(io::Error::other(format!("frame of {length} bytes is too large")));
    }
    Ok(length)
}
