//! The protocol on a proxy's control socket: one length-prefixed JSON request and one response per
//! connection, each with optional file descriptors.

use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::{Blocked, Config, SocketId};
use crate::status::{LogQuery, Status};

const MESSAGE_MAX: usize = 16 << 20;
const DESCRIPTORS_MAX: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// With one descriptor per listener. `bans` are taken over from the previous process.
    Configure {
        config: Box<Config>,
        bans: Vec<Blocked>,
    },
    Status(LogQuery),
    /// Asks for the listening sockets.
    Sockets,
    /// Stop accepting, and exit once all connections have ended or after this many seconds.
    Retire {
        timeout: Option<u64>,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Response {
    Done,
    Refused(String),
    Status(Box<Status>),
    /// With one descriptor each.
    Sockets(Vec<SocketId>),
}

pub(crate) fn send(
    mut stream: &UnixStream,
    message: &impl Serialize,
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    stream.set_write_timeout(Some(TIMEOUT))?;
    let body = serde_json::to_vec(message)?;
    let length = u32::try_from(body.len()).map_err(io::Error::other)?.to_be_bytes();

    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() && !ancillary.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::Error::other("too many sockets"));
    }

    let head = [IoSlice::new(&length)];
    let sent = rustix::net::sendmsg(stream, &head, &mut ancillary, SendFlags::NOSIGNAL)?;
    stream.write_all(&length[sent..])?;
    stream.write_all(&body)
}

/// Reads one message and its descriptors, which arrive with the first bytes of its length.
pub(crate) fn receive<T: DeserializeOwned>(
    mut stream: &UnixStream,
) -> io::Result<(T, Vec<OwnedFd>)> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut length = [0; 4];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let received = rustix::io::retry_on_intr(|| {
        let head = &mut [IoSliceMut::new(&mut length)];
        rustix::net::recvmsg(stream, head, &mut ancillary, RecvFlags::CMSG_CLOEXEC)
    })?;

    let mut descriptors = Vec::new();
    for message in ancillary.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }

    stream.read_exact(&mut length[received.bytes..])?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MESSAGE_MAX {
        return Err(io::Error::other(format!("a message of {length} bytes is too large")));
    }

    let mut body = vec![0; length];
    stream.read_exact(&mut body)?;
    Ok((serde_json::from_slice(&body)?, descriptors))
}
