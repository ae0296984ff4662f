//! Constants and framing shared by the NBD client and server. All integers are big-endian.

use std::io;

use bytes::{Buf, BufMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub const INIT_MAGIC: u64 = 0x4e42_444d_4147_4943;
pub const OPTION_MAGIC: u64 = 0x4948_4156_454f_5054;
pub const OPTION_REPLY_MAGIC: u64 = 0x0003_e889_0455_65a9;
pub const REQUEST_MAGIC: u32 = 0x2560_9513;
pub const SIMPLE_REPLY_MAGIC: u32 = 0x6744_6698;
pub const STRUCTURED_REPLY_MAGIC: u32 = 0x668e_33ef;

pub mod handshake {
    pub const FIXED_NEWSTYLE: u16 = 1;
    pub const NO_ZEROES: u16 = 2;
}

pub mod option {
    pub const EXPORT_NAME: u32 = 1;
    pub const ABORT: u32 = 2;
    pub const LIST: u32 = 3;
    pub const INFO: u32 = 6;
    pub const GO: u32 = 7;
    pub const STRUCTURED_REPLY: u32 = 8;
    pub const LIST_META_CONTEXT: u32 = 9;
    pub const SET_META_CONTEXT: u32 = 10;
}

pub mod reply {
    pub const ACK: u32 = 1;
    pub const SERVER: u32 = 2;
    pub const INFO: u32 = 3;
    pub const META_CONTEXT: u32 = 4;
    pub const ERROR: u32 = 1 << 31;
    pub const UNSUPPORTED: u32 = ERROR + 1;
    pub const INVALID: u32 = ERROR + 3;
    pub const UNKNOWN_EXPORT: u32 = ERROR + 6;
}

pub mod info {
    pub const EXPORT: u16 = 0;
    pub const BLOCK_SIZE: u16 = 3;
}

pub mod command {
    pub const READ: u16 = 0;
    pub const WRITE: u16 = 1;
    pub const DISCONNECT: u16 = 2;
    pub const FLUSH: u16 = 3;
    pub const TRIM: u16 = 4;
    pub const CACHE: u16 = 5;
    pub const WRITE_ZEROES: u16 = 6;
    pub const BLOCK_STATUS: u16 = 7;
    pub const FLAG_REQ_ONE: u16 = 1 << 3;
}

/// The chunks of a structured reply.
pub mod chunk {
    pub const NONE: u16 = 0;
    pub const OFFSET_DATA: u16 = 1;
    pub const OFFSET_HOLE: u16 = 2;
    pub const BLOCK_STATUS: u16 = 5;
    pub const ERROR_BIT: u16 = 1 << 15;
    pub const ERROR: u16 = ERROR_BIT + 1;
    pub const FLAG_DONE: u16 = 1;
}

pub const ERROR_NO_SPACE: u32 = 28;

pub const BASE_ALLOCATION: &str = "base:allocation";
/// Gives the layer that has a block: 1 is the top one.
pub const ALLOCATION_DEPTH: &str = "qemu:allocation-depth";
pub const STATE_HOLE: u32 = 1;
pub const STATE_ZERO: u32 = 2;
pub const STATE_DIRTY: u32 = 1;

/// The largest payload that every implementation should accept.
pub const PAYLOAD_MAX: u32 = 32 << 20;
pub const OPTION_MAX: u32 = 64 << 10;

/// The header of a request in the transmission phase.
#[derive(Clone, Copy, Default)]
pub struct Request {
    pub flags: u16,
    pub command: u16,
    pub cookie: u64,
    pub offset: u64,
    pub length: u32,
}

impl Request {
    pub fn encode(&self) -> Vec<u8> {
        let mut header = Vec::with_capacity(28);
        header.put_u32(REQUEST_MAGIC);
        header.put_u16(self.flags);
        header.put_u16(self.command);
        header.put_u64(self.cookie);
        header.put_u64(self.offset);
        header.put_u32(self.length);
        header
    }

    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut header = [0; 28];
        stream.read_exact(&mut header).await?;
        let mut header = &header[..];
        ensure(header.get_u32() == REQUEST_MAGIC, "bad request magic")?;
        Ok(Self {
            flags: header.get_u16(),
            command: header.get_u16(),
            cookie: header.get_u64(),
            offset: header.get_u64(),
            length: header.get_u32(),
        })
    }
}

pub fn violation(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("protocol violation: {what}"))
}

pub fn ensure(condition: bool, otherwise: &str) -> io::Result<()> {
    if condition { Ok(()) } else { Err(violation(otherwise)) }
}

/// Reads a 32-bit length of at most `max`, and that many bytes.
pub async fn read_sized(stream: &mut (impl AsyncRead + Unpin), max: u32) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    ensure(length <= max, "oversized message")?;
    let mut data = vec![0; length as usize];
    stream.read_exact(&mut data).await?;
    Ok(data)
}

pub fn put_sized(message: &mut Vec<u8>, data: &[u8]) {
    message.put_u32(data.len() as u32);
    message.put_slice(data);
}

pub async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    stream.write_all(message).await?;
    stream.flush().await
}
