//! No response makes the parser panic or hang, its result does not depend on how TCP has split the
//! response, and it reads the same body as `hyper`'s client.

use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use novacron_fuzz::Fuzzer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const FUZZER: Fuzzer = Fuzzer { cases: 2000, input_max: 1024, memory_max: 1 << 20 };

/// Responses with the body `hello`, and whether their connection can be used again.
const VALID: [(&str, bool); 10] = [
    ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\nConnection: keep-alive\r\n\r\nhello", true),
    ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 Fine\r\ncontent-length: 5, 5\r\n\r\nhello", true),
    ("HTTP/1.1 200\r\nempty:\r\nconnection: a, Close\r\ncontent-length: 5\r\n\r\nhello", false),
    ("HTTP/1.0 200 OK\r\ncontent-length: 5\r\n\r\nhello", false),
    ("HTTP/1.0 200 OK\r\nconnection: Keep-Alive\r\ncontent-length: 5\r\n\r\nhello", true),
    ("HTTP/1.1 200 OK\n\nhello", false),
    ("HTTP/1.1 200 OK\r\ntransfer-encoding: identity\r\n\r\nhello", false),
    (
        "HTTP/1.1 200 OK\r\ntransfer-encoding: Chunked\r\n\r\n2;a\r\nhe\r\n03\r\nllo\r\n0\r\n\r\n",
        true,
    ),
    (
        "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nsum: 1\r\n\r\n",
        true,
    ),
    (
        "HTTP/1.1 200 OK\r\ncontent-length: 1\r\ntransfer-encoding: chunked\r\n\r\n\
         5\r\nhello\r\n0\r\n\r\n",
        false,
    ),
];

/// The body and whether the connection is kept, if the input arrives in segments of this size.
fn parse(input: &[u8], segment_bytes: usize) -> Option<(Vec<u8>, bool)> {
    let mut segments = input.chunks(segment_bytes);
    let mut unread = Bytes::new();
    let mut head = loop {
        match parse_head(&mut unread, false, &mut HeaderMap::new()).ok()? {
            Some(head) => break head,
            None => unread = [&unread, segments.next()?].concat().into(),
        }
    };
    let mut body = Vec::new();
    loop {
        if let Some(frame) = head.body.decode(&mut unread).ok()? {
            body.extend(frame.into_data().unwrap_or_default());
        } else if head.body.remaining_bytes() == Some(0) {
            return Some((body, head.keeps_alive));
        } else if let Some(segment) = segments.next() {
            unread = [&unread, segment].concat().into();
        } else {
            head.body.close().ok()?;
        }
    }
}

async fn body_by_hyper(input: &[u8]) -> Option<Bytes> {
    let (near, mut far) = tokio::io::duplex(2 * FUZZER.input_max);
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(near));
    let (mut sender, connection) = handshake.await.unwrap();
    let respond = async move {
        far.read_u8().await.unwrap();
        far.write_all(input).await.unwrap();
    };
    let request = async move {
        let response = sender.send_request(http::Request::new(Empty::<Bytes>::new())).await.ok()?;
        Some(response.into_body().collect().await.ok()?.to_bytes())
    };
    tokio::join!(request, respond, async { drop(connection.await) }).0
}

#[test]
fn valid_responses_are_read() {
    for (response, keeps_alive) in VALID {
        assert_eq!(
            parse(response.as_bytes(), 1),
            Some(("hello".into(), keeps_alive)),
            "{response}"
        );
    }
}

#[test]
fn responses_without_a_clear_end_are_refused() {
    for rest in [
        "content-length: 1\r\ncontent-length: 2\r\n\r\nab",
        "content-length: +2\r\n\r\nab",
        "content-length:\r\n\r\n",
        "content-length : 2\r\n\r\nab",
        "content-length: 3\r\n\r\nab",
        "transfer-encoding: chunked\r\n\r\n1\r\nab\r\n0\r\n\r\n",
        "transfer-encoding: chunked\r\n\r\n\r\n\r\n",
        "transfer-encoding: chunked\r\n\r\n10000000000000000\r\n\r\n",
        "transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\n",
    ] {
        assert_eq!(parse(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes(), 1024), None, "{rest}");
    }
}

#[test]
fn damaged_responses_are_read_or_refused() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    FUZZER.run(&VALID.map(|(response, _)| response), |input| {
        let whole = parse(input, FUZZER.input_max);
        for segment_bytes in [1, 7] {
            assert_eq!(parse(input, segment_bytes), whole, "segments of {segment_bytes}");
        }
        let Some((body, _)) = whole else { return false };
        runtime
            .block_on(body_by_hyper(input))
            .inspect(|theirs| assert_eq!(**theirs, body))
            .is_some()
    });
}
