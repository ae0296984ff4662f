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
/// The zeros that end the reply to `NBD_OPT_EXPORT_NAME`, unless the client has declined them.
const EXPORT_NAME_PADDING: usize = 124;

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

/// Answers the client's options until it opens the export, and returns the features that it has
/// enabled. Returns `None` if it ends the session instead.
pub async fn negotiate<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    name: &str,
    size: u64,
) -> io::Result<Option<Features>> {
    let client_flags = greet_client(stream).await?;

    let mut negotiation = Negotiation { name, size, features: Features::default() };
    loop {
        ensure(stream.read_u64().await? == OPTION_MAGIC, "bad option magic")?;
        let option = stream.read_u32().await?;
        let data = read_sized(stream, OPTION_MAX).await?;

        // This older way to open an export has no error reply, so a wrong name disconnects.
        if option == option::EXPORT_NAME {
            ensure(negotiation.check_name(&data).is_ok(), "unknown export")?;
            send(stream, &export_name_reply(size, client_flags)).await?;
            return Ok(Some(negotiation.features));
        }

        let replies = negotiation.handle(option, &data);
        let is_accepted = replies.is_ok();
        let sent = send(stream, &encode_replies(option, replies)).await;

        // A client that aborts may close the socket without waiting for the reply.
        if option == option::ABORT {
            return Ok(None);
        }
        sent?;

        if option == option::GO && is_accepted {
            return Ok(Some(negotiation.features));
        }
    }
}

/// Sends the greeting, and returns the client's handshake flags.
async fn greet_client<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S) -> io::Result<u32> {
    let server_flags = handshake::FIXED_NEWSTYLE | handshake::NO_ZEROES;
    let mut greeting = Vec::new();
    greeting.put_u64(INIT_MAGIC);
    greeting.put_u64(OPTION_MAGIC);
    greeting.put_u16(server_flags);
    send(stream, &greeting).await?;

    let client_flags = stream.read_u32().await?;
    ensure(client_flags & !u32::from(server_flags) == 0, "unknown client flags")?;
    Ok(client_flags)
}

fn export_name_reply(size: u64, client_flags: u32) -> Vec<u8> {
    let mut message = Vec::new();
    message.put_u64(size);
    message.put_u16(EXPORT_FLAGS);
    if client_flags & u32::from(handshake::NO_ZEROES) == 0 {
        message.put_bytes(0, EXPORT_NAME_PADDING);
    }
    message
}

/// The whole answer to an option, which ends with an acknowledgement or an error.
fn encode_replies(option: u32, replies: Replies) -> Vec<u8> {
    let replies = match replies {
        Ok(mut replies) => {
            replies.push((reply::ACK, Vec::new()));
            replies
        }
        Err(error) => vec![(error, Vec::new())],
    };

    let mut message = Vec::new();
    for (kind, data) in replies {
        message.put_u64(OPTION_REPLY_MAGIC);
        message.put_u32(option);
        message.put_u32(kind);
        put_sized(&mut message, &data);
    }
    message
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
            option::LIST_META_CONTEXT => self.match_contexts(option, data),
            option::SET_META_CONTEXT => {
                let replies = self.match_contexts(option, data);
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

    /// Answers with the export's size and block sizes, whichever information the client asked for.
    fn describe_export(&self, mut data: &[u8]) -> Replies {
        let name = take_sized(&mut data)?;
        let count = data.try_get_u16().map_err(|_| reply::INVALID)?;
        if data.len() != 2 * usize::from(count) {
            return Err(reply::INVALID);
        }
        self.check_name(name)?;

        let mut export = Vec::new();
        export.put_u16(info::EXPORT);
        export.put_u64(self.size);
        export.put_u16(EXPORT_FLAGS);

        // The minimum, preferred and maximum size of a request.
        let mut sizes = Vec::new();
        sizes.put_u16(info::BLOCK_SIZE);
        for size in [1, 4096, PAYLOAD_MAX] {
            sizes.put_u32(size);
        }
        Ok(vec![(reply::INFO, export), (reply::INFO, sizes)])
    }

    /// Answers an option that lists or selects metadata contexts. Only `base:allocation` exists.
    fn match_contexts(&self, option: u32, mut data: &[u8]) -> Replies {
        let is_listing = option == option::LIST_META_CONTEXT;
        let name = take_sized(&mut data)?;
        let count = data.try_get_u32().map_err(|_| reply::INVALID)?;

        // Only a listing has wildcards: no query at all, or a bare namespace.
        let mut found = is_listing && count == 0;
        for _ in 0..count {
            let query = take_sized(&mut data)?;
            found |= query == BASE_ALLOCATION.as_bytes() || (is_listing && query == b"base:");
        }

        // Block status is sent in structured replies, so a selection needs them.
        let is_allowed = is_listing || self.features.structured;
        if !data.is_empty() || !is_allowed {
            return Err(reply::INVALID);
        }
        self.check_name(name)?;

        let id = if is_listing { 0 } else { ALLOCATION_CONTEXT };
        let context = [&id.to_be_bytes(), BASE_ALLOCATION.as_bytes()].concat();
        Ok(if found { vec![(reply::META_CONTEXT, context)] } else { Vec::new() })
    }
}

fn take_sized<'a>(data: &mut &'a [u8]) -> Result<&'a [u8], u32> {
    let length = data.try_get_u32().map_err(|_| reply::INVALID)?;
    data.split_off(..length as usize).ok_or(reply::INVALID)
}
