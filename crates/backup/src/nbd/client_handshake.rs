//! The client's side of NBD option negotiation.

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, BufMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::protocol::{
    INIT_MAGIC, OPTION_MAGIC, OPTION_MAX, OPTION_REPLY_MAGIC, PAYLOAD_MAX, ensure, handshake, info,
    option, put_sized, read_sized, reply, send, violation,
};

/// Bounds the memory that the answer to one option can take.
const REPLIES_MAX: usize = 256;

/// The negotiated properties of an export.
#[derive(Debug)]
pub struct Export {
    pub size: u64,
    pub block_min: u64,
    /// A multiple of `block_min`.
    pub payload_max: u64,
    /// The ids of the metadata contexts that the server granted.
    pub contexts: BTreeMap<String, u32>,
}

/// The replies to an option by type, or the server's reason for refusing it.
type Replies = Result<Vec<(u32, Vec<u8>)>, String>;

/// Opens the export `name`, with those of the metadata `contexts` that the server offers.
pub async fn negotiate<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    name: &str,
    contexts: &[String],
) -> io::Result<Export> {
    ensure(stream.read_u64().await? == INIT_MAGIC, "not an NBD server")?;
    ensure(stream.read_u64().await? == OPTION_MAGIC, "oldstyle negotiation")?;
    ensure(stream.read_u16().await? & handshake::FIXED_NEWSTYLE != 0, "no fixed newstyle")?;
    send(stream, &u32::from(handshake::FIXED_NEWSTYLE).to_be_bytes()).await?;

    // The protocol allows metadata contexts only with structured replies. The option that enables
    // them has no payload. If the server refuses it, the export opens without any context.
    let granted = if request_option(stream, option::STRUCTURED_REPLY, &[]).await?.is_ok() {
        select_contexts(stream, name, contexts).await?
    } else {
        BTreeMap::new()
    };

    // `NBD_OPT_GO` takes the name, the number of information requests, and those requests. The
    // server sends the export's size without being asked.
    let mut go = Vec::new();
    put_sized(&mut go, name.as_bytes());
    go.put_u16(1);
    go.put_u16(info::BLOCK_SIZE);

    let replies = request_option(stream, option::GO, &go).await?;
    let replies = replies.map_err(|why| io::Error::other(format!("the server refused: {why}")))?;
    parse_export(&replies, granted)
}

/// Asks for metadata contexts, and returns the ids of the granted ones. A refusal grants none.
async fn select_contexts<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    name: &str,
    contexts: &[String],
) -> io::Result<BTreeMap<String, u32>> {
    let mut query = Vec::new();
    put_sized(&mut query, name.as_bytes());
    query.put_u32(contexts.len() as u32);
    for context in contexts {
        put_sized(&mut query, context.as_bytes());
    }
    let replies = request_option(stream, option::SET_META_CONTEXT, &query).await?;

    let mut granted = BTreeMap::new();
    for (kind, data) in replies.unwrap_or_default() {
        ensure(kind == reply::META_CONTEXT && data.len() >= 4, "bad metadata context")?;
        let mut data = &data[..];
        let id = data.get_u32();
        granted.insert(String::from_utf8_lossy(data).into_owned(), id);
    }
    Ok(granted)
}

/// Reads the export's size and its optional block sizes from the replies to `NBD_OPT_GO`.
fn parse_export(replies: &[(u32, Vec<u8>)], contexts: BTreeMap<String, u32>) -> io::Result<Export> {
    let mut size = None;
    let mut block_min = 1;
    let mut payload_max = PAYLOAD_MAX;
    for (_, data) in replies.iter().filter(|(kind, _)| *kind == reply::INFO) {
        let mut data = &data[..];
        match data.try_get_u16()? {
            info::EXPORT => size = Some(data.try_get_u64()?),
            info::BLOCK_SIZE => {
                block_min = data.try_get_u32()?;
                let _preferred = data.try_get_u32()?;
                payload_max = data.try_get_u32()?.min(PAYLOAD_MAX);
            }
            // The protocol requires a client to ignore information that it does not know.
            _ => {}
        }
    }

    // The client aligns offsets with these values, which must not divide by zero or overflow.
    ensure(block_min.is_power_of_two() && block_min <= payload_max, "bad block sizes")?;
    let size = size.filter(|size| i64::try_from(*size).is_ok());
    Ok(Export {
        size: size.ok_or_else(|| violation("no valid export size"))?,
        block_min: block_min.into(),
        payload_max: (payload_max - payload_max % block_min).into(),
        contexts,
    })
}

/// Sends an option, and collects its replies until the server acknowledges or refuses it.
///
/// The outer error is a failure of the connection or a violation of the protocol. The inner error
/// is the server's reason for a refusal, after which the negotiation can continue.
async fn request_option<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    option: u32,
    data: &[u8],
) -> io::Result<Replies> {
    let mut message = Vec::new();
    message.put_u64(OPTION_MAGIC);
    message.put_u32(option);
    put_sized(&mut message, data);
    send(stream, &message).await?;

    let mut replies = Vec::new();
    loop {
        ensure(stream.read_u64().await? == OPTION_REPLY_MAGIC, "bad option reply magic")?;
        ensure(stream.read_u32().await? == option, "reply to another option")?;
        let kind = stream.read_u32().await?;
        let data = read_sized(stream, OPTION_MAX).await?;

        if kind == reply::ACK {
            return Ok(Ok(replies));
        }
        if kind & reply::ERROR != 0 {
            let text = String::from_utf8_lossy(&data);
            return Ok(Err(format!("{text} (error {})", kind - reply::ERROR)));
        }

        ensure(replies.len() < REPLIES_MAX, "too many option replies")?;
        replies.push((kind, data));
    }
}
