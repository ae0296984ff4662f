//! Length-prefixed frames on a connection between two daemons.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const FRAME_MAX: usize = 4 << 20;
/// Size of the length prefix in bytes.
const PREFIX_BYTES: usize = 4;

/// Writes a value as one frame.
pub async fn write_json(
    to: &mut (impl AsyncWrite + Unpin),
    value: &impl Serialize,
) -> io::Result<()> {
    write_frame(to, &serde_json::to_vec(value)?).await
}

pub(crate) async fn read_json<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<T> {
    read_json_up_to(from, FRAME_MAX).await
}

/// Reads a value from a frame of at most `bytes_max`.
pub async fn read_json_up_to<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> io::Result<T> {
    Ok(novacron_model::json::from_bytes(&read_frame_up_to(from, bytes_max).await?)?)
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
    read_frame_up_to(from, FRAME_MAX).await
}

async fn read_frame_up_to(
    from: &mut (impl AsyncRead + Unpin),
    bytes_max: usize,
) -> io::Result<Vec<u8>> {
    let length = usize::try_from(from.read_u32().await?).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(io::Error::other(format!("frame of {length} bytes is too large")));
    }

    let mut bytes = vec![0; length];
    from.read_exact(&mut bytes).await?;
    Ok(bytes)
}

fn length_prefix(length: usize) -> io::Result<[u8; PREFIX_BYTES]> {
    Ok(u32::try_from(length).map_err(io::Error::other)?.to_be_bytes())
}
