//! A read-only NBD server for one disk.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;

use super::protocol::{
    PAYLOAD_MAX, Request, SIMPLE_REPLY_MAGIC, STATE_HOLE, STATE_ZERO, STRUCTURED_REPLY_MAGIC,
    chunk, command, ensure,
};
use super::server_handshake::{ALLOCATION_CONTEXT, Features, negotiate};
use crate::block::checked_range;
use crate::{BlockSource, Error, Result};

const EPERM: u32 = 1;
const EIO: u32 = 5;
const EINVAL: u32 = 22;

/// Requests in progress may total `PAYLOAD_MAX` bytes, and each counts as at least this many.
const REQUEST_COST_MIN: u32 = 1 << 20;

/// Serves every connection to `listener` as [`serve`] does. Dropping the future closes them all.
///
/// NBD has no authentication: the socket's permissions decide who can read the disk.
pub async fn serve_unix(
    listener: UnixListener,
    name: &str,
    disk: Arc<dyn BlockSource>,
) -> Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.map_err(|error| failure(name, &error))?;
        while connections.try_join_next().is_some() {}

        let name = name.to_owned();
        let disk = disk.clone();
        connections.spawn(async move {
            if let Err(error) = serve(stream, &name, disk).await {
                tracing::warn!(%error, "an NBD connection failed");
            }
        });
    }
}

/// Exports `disk` under `name` and as the default export, until the client disconnects.
/// A read that fails returns `EIO` to the client, and the connection continues.
pub async fn serve<S>(mut stream: S, name: &str, disk: Arc<dyn BlockSource>) -> Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let result = match negotiate(&mut stream, name, disk.size()).await {
        Ok(Some(features)) => transmit(stream, features, disk).await,
        other => other.map(drop),
    };

    // A client may close the socket without a disconnect request.
    match result {
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(failure(name, &error)),
        _ => Ok(()),
    }
}

fn failure(name: &str, error: &io::Error) -> Error {
    Error::Disk(format!("serving NBD export \"{name}\": {error}"))
}

/// Runs the transmission phase: answers requests concurrently until the client disconnects.
///
/// An error drops `handlers`, which aborts the requests in progress.
async fn transmit<S>(stream: S, features: Features, disk: Arc<dyn BlockSource>) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let (reader, writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader);
    let writer = Arc::new(Mutex::new(writer));
    let budget = Arc::new(Semaphore::new(PAYLOAD_MAX as usize));
    let mut handlers = JoinSet::<io::Result<()>>::new();

    loop {
        let request = Request::read(&mut reader).await?;

        // A reply that could not be sent ends the connection.
        while let Some(handled) = handlers.try_join_next() {
            handled??;
        }

        // The protocol requires the outstanding requests to be answered first.
        if request.command == command::DISCONNECT {
            while let Some(handled) = handlers.join_next().await {
                handled??;
            }
            return Ok(());
        }

        // `respond` refuses a write, but its payload must be skipped to reach the next request.
        if request.command == command::WRITE {
            ensure(request.length <= PAYLOAD_MAX, "oversized write")?;
            let mut payload = (&mut reader).take(request.length.into());
            tokio::io::copy(&mut payload, &mut tokio::io::sink()).await?;
        }

        // The permit is held until the reply is sent, which bounds the memory of a slow client. The
        // minimum cost bounds the number of handlers. The maximum keeps an oversized read, which
        // will be refused, from waiting for more than the whole budget.
        let bytes = if request.command == command::READ { request.length } else { 0 };
        let permit = budget.clone().acquire_many_owned(bytes.clamp(REQUEST_COST_MIN, PAYLOAD_MAX));
        let permit = permit.await.map_err(io::Error::other)?;

        let disk = disk.clone();
        let writer = writer.clone();
        handlers.spawn(async move {
            let (header, payload) = respond(&*disk, features, request).await;
            let mut writer = writer.lock().await;
            send_reply(&mut *writer, &header, &payload).await?;
            drop(permit);
            Ok(())
        });
    }
}

async fn send_reply(
    writer: &mut (impl AsyncWrite + Unpin),
    header: &[u8],
    payload: &[Bytes],
) -> io::Result<()> {
    let mut slices = vec![IoSlice::new(header)];
    slices.extend(payload.iter().map(|part| IoSlice::new(part)));

    let mut unsent = &mut slices[..];
    while !unsent.is_empty() {
        match writer.write_vectored(unsent).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            sent => IoSlice::advance_slices(&mut unsent, sent),
        }
    }
    writer.flush().await
}

/// Returns the header and the payload of the reply.
async fn respond(
    disk: &dyn BlockSource,
    features: Features,
    request: Request,
) -> (Vec<u8>, Vec<Bytes>) {
    if features.structured && is_read_of_hole(disk, request).await {
        let hole = [&request.offset.to_be_bytes()[..], &request.length.to_be_bytes()].concat();
        return (chunk_header(chunk::OFFSET_HOLE, request, hole.len()), vec![hole.into()]);
    }

    let result = execute(disk, features, request).await;
    let length = result.as_ref().map(|parts| parts.iter().map(Bytes::len).sum());
    let header = reply_header(features, request, length);
    (header, result.unwrap_or_default())
}

async fn is_read_of_hole(disk: &dyn BlockSource, request: Request) -> bool {
    let Request { offset, length, .. } = request;
    let Ok(range) = checked_range(offset, length.into(), disk.size()) else { return false };
    is_valid_read(request) && disk.allocated(range).await.is_ok_and(|extents| extents.is_empty())
}

fn is_valid_read(request: Request) -> bool {
    request.command == command::READ
        && request.flags == 0
        && (1..=PAYLOAD_MAX).contains(&request.length)
}

/// Runs a request on the read-only export. Returns the reply's payload, or an NBD error value.
async fn execute(
    disk: &dyn BlockSource,
    features: Features,
    request: Request,
) -> Result<Vec<Bytes>, u32> {
    let Request { offset, length, flags, .. } = request;
    // A bad range fails only the commands that use it, so a write always gets `EPERM`.
    let range = checked_range(offset, length.into(), disk.size()).map_err(|_| EINVAL);
    let has_only_status_flags = (flags & !command::FLAG_REQ_ONE) == 0;

    let result = match request.command {
        command::WRITE | command::TRIM | command::WRITE_ZEROES => return Err(EPERM),
        command::READ if is_valid_read(request) => {
            disk.read_parts(range?.start, length as usize).await
        }
        command::BLOCK_STATUS if features.allocation && length > 0 && has_only_status_flags => {
            let only_one = (flags & command::FLAG_REQ_ONE) != 0;
            block_status(disk, range?, only_one).await.map(|extents| vec![extents])
        }
        // The command is unsupported or was not negotiated, or its length or flags are invalid.
        _ => return Err(EINVAL),
    };

    result.map_err(|error| {
        tracing::warn!(%error, offset, length, "an NBD request failed");
        EIO
    })
}

/// The payload of a block status reply: the context's id, then each extent's length and flags.
///
/// `range` comes from one request, so every length fits in 32 bits. `only_one` is the client's
/// `NBD_CMD_FLAG_REQ_ONE`, which limits the reply to the first extent.
async fn block_status(
    disk: &dyn BlockSource,
    range: std::ops::Range<u64>,
    only_one: bool,
) -> Result<Bytes> {
    let mut payload = ALLOCATION_CONTEXT.to_be_bytes().to_vec();
    let mut at = range.start;
    let mut add_extent_until = |end: u64, flags: u32| {
        if end > at {
            payload.put_u32((end - at) as u32);
            payload.put_u32(flags);
            at = end;
        }
    };

    // The gaps between the allocated ranges are holes. An extent with data has no flag set.
    for extent in disk.allocated(range.clone()).await? {
        add_extent_until(extent.start, STATE_HOLE | STATE_ZERO);
        add_extent_until(extent.end, 0);
    }
    add_extent_until(range.end, STATE_HOLE | STATE_ZERO);

    if only_one {
        // The context's id takes 4 bytes, and the first extent 8.
        payload.truncate(12);
    }
    Ok(payload.into())
}

/// Everything that precedes the payload. `result` holds the payload's length.
fn reply_header(features: Features, request: Request, result: Result<usize, &u32>) -> Vec<u8> {
    if !features.structured {
        let mut header = Vec::new();
        header.put_u32(SIMPLE_REPLY_MAGIC);
        header.put_u32(result.err().copied().unwrap_or(0));
        header.put_u64(request.cookie);
        return header;
    }

    let (kind, prefix) = match result {
        // The error value, and a message of length zero.
        Err(error) => (chunk::ERROR, [&error.to_be_bytes()[..], &[0, 0]].concat()),
        Ok(_) if request.command == command::READ => {
            (chunk::OFFSET_DATA, request.offset.to_be_bytes().to_vec())
        }
        Ok(_) => (chunk::BLOCK_STATUS, Vec::new()),
    };
    [chunk_header(kind, request, prefix.len() + result.unwrap_or(0)), prefix].concat()
}

/// The header of a structured reply that consists of one chunk of `length` bytes.
fn chunk_header(kind: u16, request: Request, length: usize) -> Vec<u8> {
    let mut header = Vec::new();
    header.put_u32(STRUCTURED_REPLY_MAGIC);
    header.put_u16(chunk::FLAG_DONE);
    header.put_u16(kind);
    header.put_u64(request.cookie);
    header.put_u32(length as u32);
    header
}
