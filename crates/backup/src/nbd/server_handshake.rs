//! The server's side of NBD option negotiation.

use std::io;

use bytes::{Buf, BufMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::protocol::{
    BASE_ALLOCATION, INIT_MAGIC, OPTION_MAGIC, OPTION_MAX, OPTION_REPLY_MAGIC, PAYLOAD_MAX, ensure,
    handshake, info, option, put_sized, read_sized, reply, send,
};

pub const ALLOCATION_CONTEXT: u32 = 1;
/// `NBD_FLAG_HAS_FLAGS`, `NBD_FLAG_READ_ONLY` and `NBD_FLAG_CAN_MULTI_CONN`.
const EXPORT_FLAGS: u16 = 0x0103;

/// The extensions that the client has enabled.
#[derive(Clone, Copy, Default)]
pub struct Features {
    pub structured: bool,
    pub allocation: bool,
}

/// The replies that precede the acknowledgement of an option, or the type of an error reply.
type Replies = Result<Vec<(u32, Vec<u8>)>, u32>;

struct Negotiation<'a> {
    name: &'a str,
    size: u64,
    features: Features,
}

/// Returns `None` if the client ends the session without opening the export.
pub async fn negotiate<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    name: &str,
    size: u64,
) -> io::Result<Option<Features>> {
    let offered = handshake::FIXED_NEWSTYLE | handshake::NO_ZEROES;
    let mut greeting = Vec::new();
    greeting.put_u64(INIT_MAGIC);
    greeting.put_u64(OPTION_MAGIC);
    greeting.put_u16(offered);
    send(stream, &greeting).await?;
    let flags = stream.read_u32().await?;
    ensure(flags & !u32::from(offered) == 0, "unknown client flags")?;

    let mut negotiation = Negotiation { name, size, features: Features::default() };
    loop {
        ensure(stream.read_u64().await? == OPTION_MAGIC, "bad option magic")?;
        let option = stream.read_u32().await?;
        let data = read_sized(stream, OPTION_MAX).await?;
        let mut message = Vec::new();
        if option == option::EXPORT_NAME {
            ensure(negotiation.check_name(&data).is_ok(), "unknown export")?;
            message.put_u64(size);
            message.put_u16(EXPORT_FLAGS);
            message
                .put_bytes(0, if flags & u32::from(handshake::NO_ZEROES) == 0 { 124 } else { 0 });
            send(stream, &message).await?;
            return Ok(Some(negotiation.features));
        }
        let (mut replies, last) = match negotiation.handle(option, &data) {
            Ok(replies) => (replies, reply::ACK),
            Err(error) => (Vec::new(), error),
        };
        replies.push((last, Vec::new()));
        for (kind, data) in replies {
            message.put_u64(OPTION_REPLY_MAGIC);
            message.put_u32(option);
            message.put_u32(kind);
            put_sized(&mut message, &data);
        }
        let sent = send(stream, &message).await;
        if option == option::ABORT {
            return Ok(None);
        }
        sent?;
        if option == option::GO && last == reply::ACK {
            return Ok(Some(negotiation.features));
        }
    }
}

impl Negotiation<'_> {
    fn handle(&mut self, option: u32, data: &[u8]) -> Replies {
        match option {
            option::ABORT => Ok(Vec::new()),
            option::LIST | option::STRUCTURED_REPLY if !data.is_empty() => Err(reply::INVALID),
            option::LIST => {
                let mut entry = Vec::new();
                put_sized(&mut entry, self.name.as_bytes());
                Ok(vec![(reply::SERVER, entry)])
            }
            option::STRUCTURED_REPLY => {
                self.features.structured = true;
                Ok(Vec::new())
            }
            option::INFO | option::GO => self.describe_export(data),
            option::LIST_META_CONTEXT => self.match_contexts(data, false),
            option::SET_META_CONTEXT => {
                let replies = self.match_contexts(data, true);
                self.features.allocation = replies.as_ref().is_ok_and(|found| !found.is_empty());
                replies
            }
            _ => Err(reply::UNSUPPORTED),
        }
    }

    /// The empty name selects the default export.
    fn check_name(&self, name: &[u8]) -> Result<(), u32> {
        let known = name.is_empty() || name == self.name.as_bytes();
        if known { Ok(()) } else { Err(reply::UNKNOWN_EXPORT) }
    }

    fn describe_export(&self, mut data: &[u8]) -> Replies {
        let name = take_sized(&mut data)?;
        let count = data.try_get_u16().map_err(|_| reply::INVALID)?;
        if data.len() != 2 * usize::from(count) {
            return Err(reply::INVALID);
        }
        self.check_name(name)?;
        let (mut export, mut sizes) = (Vec::new(), Vec::new());
        export.put_u16(info::EXPORT);
        export.put_u64(self.size);
        export.put_u16(EXPORT_FLAGS);
        sizes.put_u16(info::BLOCK_SIZE);
        for size in [1, 4096, PAYLOAD_MAX] {
            sizes.put_u32(size);
        }
        Ok(vec![(reply::INFO, export), (reply::INFO, sizes)])
    }

    fn match_contexts(&self, mut data: &[u8], select: bool) -> Replies {
        let name = take_sized(&mut data)?;
        let count = data.try_get_u32().map_err(|_| reply::INVALID)?;
        let mut found = !select && count == 0;
        for _ in 0..count {
            let query = take_sized(&mut data)?;
            found |= query == BASE_ALLOCATION.as_bytes() || (!select && query == b"base:");
        }
        if !data.is_empty() || (select && !self.features.structured) {
            return Err(reply::INVALID);
        }
        self.check_name(name)?;
        let id = if select { ALLOCATION_CONTEXT } else { 0 };
        let context = [&id.to_be_bytes(), BASE_ALLOCATION.as_bytes()].concat();
        Ok(if found { vec![(reply::META_CONTEXT, context)] } else { Vec::new() })
    }
}

fn take_sized<'a>(data: &mut &'a [u8]) -> Result<&'a [u8], u32> {
    let length = data.try_get_u32().map_err(|_| reply::INVALID)?;
    data.split_off(..length as usize).ok_or(reply::INVALID)
}
