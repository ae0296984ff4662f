//! No header makes the parser panic, hang or exceed its memory limit, and the result does not
//! depend on how TCP has split it.

use std::net::SocketAddr;

use novacron_fuzz::Fuzzer;
use tokio::io::AsyncReadExt;

use super::{HEADER_MAX, header, local, read};
use crate::config::ProxyProtocol;

const FUZZER: Fuzzer = Fuzzer { cases: 2000, input_max: 2 * HEADER_MAX, memory_max: 64 << 10 };

/// The client and the length of the header, if the input arrives in two segments.
async fn parse(input: &[u8], split: usize) -> Option<(Option<SocketAddr>, usize)> {
    let (first, second) = input.split_at(split.min(input.len()));
    let mut stream = first.chain(second);
    let (client, unread) = read(&mut stream).await.ok()?;
    let mut payload = unread.to_vec();
    stream.read_to_end(&mut payload).await.unwrap();
    assert!(input.ends_with(&payload));
    Some((client, input.len() - payload.len()))
}

#[test]
fn damaged_headers_are_read_or_refused() {
    let mut samples = Vec::new();
    for version in [ProxyProtocol::V1, ProxyProtocol::V2] {
        samples.push(local(version));
        for client in ["192.0.2.1:50000", "[2001:db8::1]:50000"] {
            samples.push(header(version, client.parse().unwrap(), "192.0.2.2:80".parse().unwrap()));
        }
    }
    for sample in &mut samples {
        sample.extend(b"GET / HTTP/1.1\r\n\xff");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    FUZZER.run(&samples, |input| {
        let whole = runtime.block_on(parse(input, 0));
        for split in [1, 5, 6, 12, 14, 15, 16, 27, 44] {
            assert_eq!(runtime.block_on(parse(input, split)), whole, "split at {split}");
        }
        whole.is_some()
    });
    assert_eq!(runtime.block_on(parse(b"PROXY UNKNOWN \nGET / HTTP/1.1\r\n", 0)), None);
}
