//! A minimal single-threaded gRPC client for the load generator: concurrent calls of one method on
//! one HTTP/2 connection without TLS (RFC 9113, header compression per RFC 7541).
//!
//! The generator shares the machine with the servers, so a call costs only a few hundred buffered
//! bytes and headers are never decoded. A response with a message counts as a success, and one
//! without as a failure.

use std::collections::HashMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, bail, ensure};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEAD: usize = 9;
/// The prefix of each message: compression flag and length.
const PREFIX: usize = 5;
/// Larger than the data of a whole run, so that flow control never blocks the server.
const WINDOW: u32 = 1 << 30;
/// The flow control window before the server's first update.
const INITIAL_WINDOW: i64 = 65_535;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const ACK: u8 = 1;

/// A connection for calls of one method.
pub struct Connection {
    stream: TcpStream,
    method: String,
    next: u32,
    /// The remaining send window in bytes.
    window: i64,
    out: Vec<u8>,
    input: Vec<u8>,
    /// The calls in flight, each with the message received so far.
    open: HashMap<u32, Option<Vec<u8>>>,
}

/// A finished call. It has failed if it has no message.
pub struct Response {
    pub call: u32,
    pub message: Option<Vec<u8>>,
}

impl Connection {
    pub fn open(to: SocketAddr, method: &str, timeout: Duration) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&to, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        let mut connection = Self {
            stream,
            method: method.to_owned(),
            next: 1,
            window: INITIAL_WINDOW,
            out: PREFACE.to_vec(),
            input: Vec::new(),
            open: HashMap::new(),
        };
        // The size of a stream's window (setting 4), then that of the connection's.
        let setting = [&[0, 4], WINDOW.to_be_bytes().as_slice()].concat();
        connection.frame(SETTINGS, 0, 0, &setting);
        connection.frame(WINDOW_UPDATE, 0, 0, &WINDOW.to_be_bytes());
        Ok(connection)
    }

    /// Whether the send window has space for this message.
    pub fn has_capacity(&self, message: &[u8]) -> bool {
        self.window >= size(PREFIX + message.len())
    }

    /// Queues a call, which [`Connection::responses`] sends.
    pub fn call(&mut self, message: &[u8]) -> u32 {
        let call = self.next;
        self.next += 2;
        let fields = self.fields(call == 1);
        self.frame(HEADERS, END_HEADERS, call, &fields);
        let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
        let framed = [&[0], length.as_slice(), message].concat();
        self.window -= size(framed.len());
        self.frame(DATA, END_STREAM, call, &framed);
        self.open.insert(call, None);
        call
    }

    /// Sends the queued calls, waits for data or the timeout, and returns the finished calls.
    pub fn responses(&mut self) -> Result<Vec<Response>> {
        self.stream.write_all(&self.out)?;
        self.out.clear();
        let mut part = [0; 16 << 10];
        let read = match self.stream.read(&mut part) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Vec::new()),
            other => other?,
        };
        ensure!(read > 0, "the server has closed the connection");
        self.input.extend(&part[..read]);
        let input = std::mem::take(&mut self.input);
        let (mut rest, mut responses) = (input.as_slice(), Vec::new());
        while let Some((head, body)) = rest.split_first_chunk::<HEAD>() {
            let length =
                usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
            let Some((body, tail)) = body.split_at_checked(length) else { break };
            let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
            responses.extend(self.take(head[3], head[4], stream, body)?);
            rest = tail;
        }
        self.input = rest.to_vec();
        Ok(responses)
    }

    fn take(&mut self, kind: u8, flags: u8, stream: u32, body: &[u8]) -> Result<Option<Response>> {
        match kind {
            // Of a message in several parts only the first has the prefix.
            DATA if !body.is_empty() => match self.open.entry(stream).or_default() {
                Some(partial) => partial.extend(body),
                none => *none = Some(body[PREFIX.min(body.len())..].to_vec()),
            },
            SETTINGS if flags & ACK == 0 => self.frame(SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => self.frame(PING, ACK, 0, body),
            GOAWAY => bail!("the server takes no more calls"),
            WINDOW_UPDATE if stream == 0 => {
                let more = body.first_chunk().map_or(0, |more| u32::from_be_bytes(*more));
                self.window += i64::from(more);
            }
            _ => {}
        }
        let ended = kind == RESET || (matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0);
        let message = if ended { self.open.remove(&stream) } else { None };
        Ok(message.map(|message| Response { call: stream, message }))
    }

    fn frame(&mut self, kind: u8, flags: u8, stream: u32, body: &[u8]) {
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes();
        self.out.extend(&length[1..]);
        self.out.extend([kind, flags]);
        self.out.extend(stream.to_be_bytes());
        self.out.extend(body);
    }

    /// The request headers. The first call sends them in full, and later calls refer to the
    /// server's dynamic table (indexes 62 to 65).
    fn fields(&self, first: bool) -> Vec<u8> {
        const POST: u8 = 0x83;
        const HTTP: u8 = 0x86;
        // Indexed names, followed by a literal value that is added to the dynamic table.
        const PATH: u8 = 0x44;
        const AUTHORITY: u8 = 0x41;
        const CONTENT_TYPE: u8 = 0x5f;
        const NEW: u8 = 0x40;
        if !first {
            return vec![POST, HTTP, 0xc1, 0xc0, 0xbf, 0xbe];
        }
        let text = |text: &str| {
            let mut bytes = vec![u8::try_from(text.len()).unwrap_or(0)];
            bytes.extend(text.as_bytes());
            bytes
        };
        let mut fields = vec![POST, HTTP, PATH];
        fields.extend(text(&self.method));
        fields.push(AUTHORITY);
        fields.extend(text("localhost"));
        fields.push(CONTENT_TYPE);
        fields.extend(text("application/grpc"));
        fields.push(NEW);
        fields.extend([text("te"), text("trailers")].concat());
        fields
    }
}

fn size(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
