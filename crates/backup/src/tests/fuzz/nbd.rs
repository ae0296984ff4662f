//! Damaged NBD sessions. The peer of both the client and the server is QEMU, which a guest may have
//! taken over.

use std::io::Cursor;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use novacron_fuzz::Fuzzer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, join, sink, split};

use super::runtime;
use crate::nbd::{NbdClient, serve};
use crate::tests::fixtures::MemoryDisk;
use crate::{BlockSink, BlockSource, Error, Result};

const FUZZER: Fuzzer = Fuzzer { cases: 2000, input_max: 64 << 10, memory_max: 128 << 20 };
const DISK: &[u8] = b"sixteen bytes...";

/// Makes one request of each kind. A read-only server refuses the last.
async fn use_client(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<()> {
    let client = NbdClient::connect(stream, "root", None).await?;
    let size = client.size().min(DISK.len() as u64);
    for range in client.allocated(0..size).await? {
        assert!(range.start <= range.end && range.end <= size);
    }
    assert_eq!(client.read_at(2, 8).await?.len(), 8);
    match client.write_at(0, Bytes::from_static(b"new")).await {
        Err(Error::Disk(text)) if text.contains("reported error 1") => Ok(()),
        other => other,
    }
}

async fn use_server(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<()> {
    serve(stream, "root", Arc::new(MemoryDisk(Bytes::from_static(DISK)))).await
}

/// Copies a stream to its end, and returns its bytes.
async fn record(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> Vec<u8> {
    let mut recorded = Vec::new();
    while let Ok(byte) = from.read_u8().await {
        recorded.push(byte);
        let _ = to.write_u8(byte).await;
    }
    recorded
}

/// What the client and the server send to each other in an intact session.
async fn session() -> (Vec<u8>, Vec<u8>) {
    let (client, client_side) = duplex(1024);
    let (server, server_side) = duplex(1024);
    let (from_client, to_client) = split(client_side);
    let (from_server, to_server) = split(server_side);
    let (client_result, server_result, requests, replies) = tokio::join!(
        use_client(client),
        use_server(server),
        record(from_client, to_server),
        record(from_server, to_client),
    );
    client_result.and(server_result).unwrap();
    (requests, replies)
}

/// Sends the replies a few bytes at a time, so that the client makes each request before its reply.
async fn replay_to_client(replies: &[u8]) -> Result<()> {
    let (near, mut far) = duplex(4);
    let client = tokio::spawn(use_client(join(near, sink())));
    let _ = far.write_all(replies).await;
    drop(far);
    client.await.unwrap()
}

#[test]
fn the_server_survives_damaged_requests() {
    let runtime = runtime();
    let (requests, _) = runtime.block_on(session());
    // Lists the exports, and opens one without any extension.
    let plain = b"\0\0\0\x01IHAVEOPT\0\0\0\x03\0\0\0\0IHAVEOPT\0\0\0\x01\0\0\0\x04root";
    let first_request = requests.windows(4).position(|bytes| bytes == b"\x25\x60\x95\x13").unwrap();
    let samples = [[plain, &requests[first_request..]].concat(), requests];
    FUZZER.run(&samples, |input| {
        runtime.block_on(use_server(join(Cursor::new(input.to_vec()), sink()))).is_ok()
    });
}

#[test]
fn the_client_survives_damaged_replies() {
    let runtime = runtime();
    let (_, replies) = runtime.block_on(session());
    FUZZER.run(&[replies], |input| runtime.block_on(replay_to_client(input)).is_ok());
}

#[test]
fn a_reply_cannot_grow_without_end() {
    const HOLE: u32 = 2;
    const BLOCK_STATUS: u32 = 5;
    let runtime = runtime();
    let (_, replies) = runtime.block_on(session());
    let magic = b"\x66\x8e\x33\xef";
    let starts: Vec<usize> =
        (0..replies.len()).filter(|at| replies[*at..].starts_with(magic)).collect();
    // The first request is for the block status, and the second is the read.
    for (cookie, kind, expected) in [(1, BLOCK_STATUS, "many contexts"), (2, HOLE, "many chunks")] {
        let mut endless = replies[..starts[cookie - 1]].to_vec();
        for number in 0..100 {
            endless.put_slice(magic);
            endless.put_u32(kind);
            endless.put_u64(cookie as u64);
            endless.put_u32(12);
            endless.put_u64(if kind == HOLE { 2 } else { number << 32 });
            endless.put_u32(1);
        }
        let error = FUZZER.check(&endless, |input| runtime.block_on(replay_to_client(input)));
        let error = error.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
