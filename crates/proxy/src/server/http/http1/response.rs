//! Reads HTTP/1 responses. `httparse` checks the syntax, and the length of a body follows RFC 9112,
//! section 6.3. Each function removes what it has parsed from its input.

use std::io;
use std::mem::MaybeUninit;

use bytes::{Buf, Bytes};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use httparse::{ParserConfig, Status};
use hyper::body::Frame;
use hyper::ext::ReasonPhrase;

/// The most fields in a head or a trailer.
const FIELDS_MAX: usize = 100;

pub(super) struct Head {
    pub response: Response<()>,
    pub body: BodyDecoder,
    pub keeps_alive: bool,
}

/// What a body continues with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyDecoder {
    /// This many bytes, and then its end.
    Length(u64),
    UntilClose,
    ChunkSize,
    /// This many bytes, and then a line break.
    ChunkData(u64),
    Trailer,
}

/// What the fields of a head say about its body and its connection.
#[derive(Default)]
struct Framing {
    length: Option<u64>,
    has_invalid_length: bool,
    /// Whether the last transfer coding is `chunked`, if there is one.
    is_chunked: Option<bool>,
    has_close: bool,
    has_keep_alive: bool,
}

pub(super) fn invalid(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Skips interim responses. Returns `None` if more input is needed; otherwise the response has taken
/// the empty map `headers`.
pub(super) fn parse_head(
    input: &mut Bytes,
    is_head_request: bool,
    headers: &mut HeaderMap,
) -> io::Result<Option<Head>> {
    while !input.is_empty() {
        let mut fields = [const { MaybeUninit::uninit() }; FIELDS_MAX];
        let mut parsed = httparse::Response::new(&mut []);
        let parser = ParserConfig::default();
        let status = parser.parse_response_with_uninit_headers(&mut parsed, input, &mut fields);
        let Status::Complete(length) = status.map_err(invalid)? else { break };

        if matches!(parsed.code, Some(100 | 102..=199)) {
            input.advance(length);
            continue;
        }

        let head = build_head(&parsed, input, is_head_request, std::mem::take(headers))?;
        input.advance(length);
        return Ok(Some(head));
    }
    Ok(None)
}

/// Converts a parsed head, and decides how its body ends and whether the connection is reusable.
fn build_head(
    parsed: &httparse::Response<'_, '_>,
    input: &Bytes,
    is_head_request: bool,
    mut headers: HeaderMap,
) -> io::Result<Head> {
    let mut framing = Framing::default();
    for field in &*parsed.headers {
        let name = field_name(field)?;
        framing.note(&name, field.value);
        // Nearly every response has this field, which the proxy would only remove again.
        if name != CONNECTION || field.value != b"keep-alive" {
            headers.append(name, field_value(field, input)?);
        }
    }

    let status = StatusCode::from_u16(parsed.code.unwrap_or(0)).map_err(invalid)?;
    let is_http11 = parsed.version == Some(1);
    let body = match framing.is_chunked {
        _ if is_head_request || matches!(status.as_u16(), 101 | 204 | 304) => {
            BodyDecoder::Length(0)
        }
        Some(_) if !is_http11 => return Err(invalid("HTTP/1.0 has no transfer codings")),
        Some(true) => BodyDecoder::ChunkSize,
        Some(false) => BodyDecoder::UntilClose,
        None if framing.has_invalid_length => return Err(invalid("the length is invalid")),
        None => framing.length.map_or(BodyDecoder::UntilClose, BodyDecoder::Length),
    };

    // If the body's end is in doubt, its rest could be taken for the next client's response.
    let is_ambiguous =
        framing.has_invalid_length || framing.is_chunked.and(framing.length).is_some();
    let is_last = body == BodyDecoder::UntilClose || status == StatusCode::SWITCHING_PROTOCOLS;
    let keeps_alive =
        (is_http11 || framing.has_keep_alive) && !(framing.has_close || is_ambiguous || is_last);

    let mut response = Response::new(());
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    if let Some(reason) = parsed.reason.filter(|reason| Some(*reason) != status.canonical_reason())
    {
        response
            .extensions_mut()
            .insert(ReasonPhrase::try_from(reason.as_bytes()).map_err(invalid)?);
    }
    Ok(Head { response, body, keeps_alive })
}

fn field_name(field: &httparse::Header<'_>) -> io::Result<HeaderName> {
    HeaderName::from_bytes(field.name.as_bytes()).map_err(invalid)
}

fn field_value(field: &httparse::Header<'_>, input: &Bytes) -> io::Result<HeaderValue> {
    HeaderValue::from_maybe_shared(input.slice_ref(field.value)).map_err(invalid)
}

impl Framing {
    fn note(&mut self, name: &HeaderName, value: &[u8]) {
        let mut items = value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
        match *name {
            CONTENT_LENGTH => {
                for length in items.map(parse_length) {
                    self.length = self.length.or(length);
                    self.has_invalid_length |= length.is_none() || length != self.length;
                }
            }
            TRANSFER_ENCODING => {
                self.is_chunked =
                    items.next_back().map(|last| last.eq_ignore_ascii_case(b"chunked"));
            }
            CONNECTION => {
                for option in items {
                    self.has_close |= option.eq_ignore_ascii_case(b"close");
                    self.has_keep_alive |= option.eq_ignore_ascii_case(b"keep-alive");
                }
            }
            _ => {}
        }
    }
}

fn parse_length(digits: &[u8]) -> Option<u64> {
    // `parse` would accept a sign.
    str::from_utf8(digits).ok().filter(|text| !text.starts_with('+'))?.parse().ok()
}

impl BodyDecoder {
    pub fn remaining_bytes(&self) -> Option<u64> {
        if let Self::Length(bytes) = self { Some(*bytes) } else { None }
    }

    /// Takes the next frame from `input`. Returns `None` if more input is needed, or if the body
    /// has ended.
    pub fn decode(&mut self, input: &mut Bytes) -> io::Result<Option<Frame<Bytes>>> {
        while let Some(first) = input.first() {
            match self {
                Self::Length(0) => break,
                Self::ChunkData(0) if *input == "\r" => break,
                Self::ChunkData(0) if input.starts_with(b"\r\n") => {
                    input.advance(2);
                    *self = Self::ChunkSize;
                }
                Self::ChunkData(0) => return Err(invalid("a chunk exceeds its size")),
                Self::Length(left) | Self::ChunkData(left) => {
                    let length = input.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *left -= length as u64;
                    return Ok(Some(Frame::data(input.split_to(length))));
                }
                Self::UntilClose => return Ok(Some(Frame::data(std::mem::take(input)))),
                Self::ChunkSize => {
                    // `httparse` reads an empty size as zero.
                    let line = httparse::parse_chunk_size(input).ok();
                    let line = line.filter(|_| first.is_ascii_hexdigit());
                    let line = line.ok_or_else(|| invalid("a chunk size is invalid"))?;
                    let Status::Complete((length, size)) = line else { break };
                    input.advance(length);
                    *self = if size == 0 { Self::Trailer } else { Self::ChunkData(size) };
                }
                Self::Trailer => return self.decode_trailer(input),
            }
        }
        Ok(None)
    }

    /// Handles the end of the connection. Fails if that has truncated the body.
    pub fn close(&mut self) -> io::Result<()> {
        if *self != Self::UntilClose {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        *self = Self::Length(0);
        Ok(())
    }

    fn decode_trailer(&mut self, input: &mut Bytes) -> io::Result<Option<Frame<Bytes>>> {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let parsed = httparse::parse_headers(input, &mut fields).map_err(invalid)?;
        let Status::Complete((length, fields)) = parsed else { return Ok(None) };

        let fields =
            fields.iter().map(|field| Ok((field_name(field)?, field_value(field, input)?)));
        let trailers: HeaderMap = fields.collect::<io::Result<_>>()?;

        input.advance(length);
        *self = Self::Length(0);
        Ok((!trailers.is_empty()).then(|| Frame::trailers(trailers)))
    }
}

#[cfg(test)]
mod fuzz;
