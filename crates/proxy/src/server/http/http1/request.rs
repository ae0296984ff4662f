//! Writes HTTP/1.1 requests. The framing follows from the body alone and is enforced, so no header
//! of a client can make a target see the end of a request elsewhere.

use std::io;

use bytes::{Bytes, BytesMut};
use http::header::{
    AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HOST, TE,
    TRAILER, TRANSFER_ENCODING,
};
use http::{HeaderName, HeaderValue, Request};
use hyper::body::{Body, Frame};

use crate::server::http::headers::{is_forwarding_header, tokens};

pub(super) enum BodyEncoder {
    /// This many bytes are still to come.
    Length(u64),
    /// With the trailer fields that the head has announced.
    Chunked(Vec<HeaderName>),
}

/// Appends a request's head to `output`, and returns the encoder for its body.
pub(super) fn encode_head(request: &Request<impl Body>, output: &mut BytesMut) -> BodyEncoder {
    let headers = request.headers();
    put(output, [request.method().as_str(), " ", request.uri().path()]);
    if let Some(query) = request.uri().query() {
        put(output, ["?", query]);
    }
    put(output, [" HTTP/1.1\r\n"]);

    let mut has_framing = false;
    for (name, value) in headers {
        if matches!(*name, CONTENT_LENGTH | TRANSFER_ENCODING) {
            has_framing = true;
        } else {
            put_field(output, name, value);
        }
    }

    let Some(length) = request.body().size_hint().exact() else {
        put(output, ["transfer-encoding: chunked\r\n\r\n"]);
        let announced = tokens(headers, &TRAILER).filter_map(|name| name.parse().ok());
        return BodyEncoder::Chunked(announced.filter(is_allowed_trailer).collect());
    };

    if length > 0 || has_framing {
        put_field(output, &CONTENT_LENGTH, &length.into());
    }
    put(output, ["\r\n"]);
    BodyEncoder::Length(length)
}

impl BodyEncoder {
    pub fn is_complete(&self) -> bool {
        matches!(self, Self::Length(0))
    }

    /// Appends the body's next frame; `None` is its end.
    pub fn encode(
        &mut self,
        frame: Option<&Frame<Bytes>>,
        output: &mut BytesMut,
    ) -> io::Result<()> {
        let wrong_length = || io::Error::other("the body differs from its declared length");
        match (&mut *self, frame.and_then(Frame::data_ref)) {
            (Self::Length(left), Some(data)) => {
                *left = left.checked_sub(data.len() as u64).ok_or_else(wrong_length)?;
                output.extend_from_slice(data);
            }
            (Self::Length(_), None) => return Err(wrong_length()),
            // An empty chunk would end the body.
            (Self::Chunked(_), Some(data)) if data.is_empty() => {}
            (Self::Chunked(_), Some(data)) => {
                put(output, [format!("{:x}\r\n", data.len()).as_bytes(), data, b"\r\n"]);
            }
            (Self::Chunked(announced), None) => {
                put(output, ["0\r\n"]);
                let trailers = frame.and_then(Frame::trailers_ref).into_iter().flatten();
                for (name, value) in trailers.filter(|(name, _)| announced.contains(name)) {
                    put_field(output, name, value);
                }
                put(output, ["\r\n"]);
                *self = Self::Length(0);
            }
        }
        Ok(())
    }
}

/// Some servers merge the trailer into the head (RFC 9110, section 6.5.1).
fn is_allowed_trailer(name: &HeaderName) -> bool {
    let is_framing = matches!(*name, CONTENT_LENGTH | TRANSFER_ENCODING | TE | TRAILER);
    let is_format = matches!(*name, CONTENT_ENCODING | CONTENT_RANGE | CONTENT_TYPE);
    !(is_framing
        || is_format
        || matches!(*name, HOST | AUTHORIZATION)
        || is_forwarding_header(name))
}

fn put_field(output: &mut BytesMut, name: &HeaderName, value: &HeaderValue) {
    put(output, [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"]);
}

fn put<const N: usize>(output: &mut BytesMut, parts: [impl AsRef<[u8]>; N]) {
    for part in parts {
        output.extend_from_slice(part.as_ref());
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;
    use http_body_util::Full;

    use super::*;

    fn data(text: &'static str) -> Frame<Bytes> {
        Frame::data(Bytes::from(text))
    }

    #[test]
    fn the_length_of_the_body_replaces_the_framing_headers() {
        let request = Request::post("/a?b").header("content-length", 9).header("host", "h");
        let request = request.header("transfer-encoding", "chunked");
        let mut output = BytesMut::new();
        encode_head(&request.body(Full::new(Bytes::from("hi"))).unwrap(), &mut output);
        assert_eq!(output, "POST /a?b HTTP/1.1\r\nhost: h\r\ncontent-length: 2\r\n\r\n");
    }

    #[test]
    fn a_body_of_another_length_is_not_sent() {
        let mut output = BytesMut::new();
        assert!(BodyEncoder::Length(2).encode(Some(&data("hi!")), &mut output).is_err());
        assert!(BodyEncoder::Length(2).encode(None, &mut output).is_err());
        assert_eq!(output, "");
    }

    #[test]
    fn a_chunked_body_ends_once_and_with_its_announced_trailers() {
        let mut encoder = BodyEncoder::Chunked(vec!["sum".parse().unwrap()]);
        let fields = ["sum", "other"].map(|name| (name.parse().unwrap(), 7.into()));
        let mut output = BytesMut::new();
        for frame in [data(""), data("hello world"), Frame::trailers(HeaderMap::from_iter(fields))]
        {
            assert!(!encoder.is_complete());
            encoder.encode(Some(&frame), &mut output).unwrap();
        }
        assert!(encoder.is_complete());
        assert_eq!(output, "b\r\nhello world\r\n0\r\nsum: 7\r\n\r\n");
    }
}
