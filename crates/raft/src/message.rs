//! Messages between members, and their wire format.
//!
//! ```text
//!  message := length of the head (u32, little endian) | head (JSON) | body
//! ```
//!
//! Only snapshot parts and padding have a body.

use std::io;

use novacron_store::{CommitError, Revision};
use openraft::error::RaftError;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::log;
use crate::members::Member;
use crate::types::{LogId, Proposal, TypeConfig, Vote};

#[derive(Serialize, Deserialize)]
pub enum Request {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<u64>),
    /// A part of a snapshot file; the body is its bytes.
    Snapshot(SnapshotPart),
    /// A transaction, for the leader to commit.
    Commit(Proposal),
    /// The members, as the leader sees them.
    Members,
    /// Asks whether the receiver still holds this vote.
    Confirm(Vote),
    /// Asks for the read index: the entry that a member must apply to see all current commits.
    ReadIndex,
    /// Asks whether the receiver would vote for a candidate whose log ends with this entry.
    PreVote(Option<LogId>),
    /// Asks whether the receiver's disk is full.
    IsFull,
    /// Asks for a response that does not fit into one jumbo frame.
    Padding,
}

/// The body of the response to [`Request::Padding`].
pub const PADDING: &[u8] = &[0; 10_000];

impl Request {
    /// The approximate size of the message's head, in bytes.
    pub fn size_hint(&self) -> usize {
        let entries = match self {
            Self::Append(rpc) => rpc.entries.as_slice(),
            _ => &[],
        };
        entries.iter().map(log::entry_size_hint).sum::<usize>() + INITIAL_CAPACITY
    }
}

/// [`Request::Commit`] by reference.
#[derive(Serialize)]
pub enum RequestRef<'a> {
    Commit(&'a Proposal),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotPart {
    pub vote: Vote,
    /// The same for all parts of one transfer.
    pub transfer: String,
    /// The body's offset in the file; zero starts a transfer.
    pub offset: u64,
    /// The body is the end of the file.
    pub last: bool,
}

/// The response to a snapshot part.
#[derive(Debug, Serialize, Deserialize)]
pub enum PartResponse {
    /// Send the next part.
    #[serde(rename = "Go")]
    Continue,
    Installed(SnapshotResponse<u64>),
    /// The part does not continue the current transfer; restart it.
    #[serde(rename = "Again")]
    Restart,
    Failed(String),
}

/// The response to a transaction that was forwarded to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub enum CommitResponse {
    Done {
        outcome: Result<Revision, CommitError>,
        /// The leader's revision when it responded.
        revision: Revision,
    },
    /// Nothing was done, because this member is not the leader.
    NotLeader,
}

pub type AppendResponse = Result<AppendEntriesResponse<u64>, RaftError<u64>>;
pub type ConfirmResponse = bool;
pub type VoteReply = Result<VoteResponse<u64>, RaftError<u64>>;
/// `None`: this member is not the leader. `Some(None)`: nothing is committed.
pub type ReadIndexResponse = Option<Option<u64>>;
/// `None`: this member is not the leader.
pub type MembersResponse = Option<Vec<Member>>;

/// The initial buffer size, which is enough for most messages.
const INITIAL_CAPACITY: usize = 512;

pub fn encode(head: &impl Serialize, body: &[u8]) -> io::Result<Vec<u8>> {
    encode_into(Vec::with_capacity(INITIAL_CAPACITY + body.len()), head, body)
}

/// Like `encode`, into a buffer that the caller has sized.
pub fn encode_into(
    mut message: Vec<u8>,
    head: &impl Serialize,
    body: &[u8],
) -> io::Result<Vec<u8>> {
    // The head's length is filled in once it is known.
    message.extend([0; 4]);
    serde_json::to_writer(&mut message, head)?;
    let length = u32::try_from(message.len() - 4).map_err(io::Error::other)?;
    message[..4].copy_from_slice(&length.to_le_bytes());

    message.extend_from_slice(body);
    Ok(message)
}

pub fn decode<T: DeserializeOwned>(message: &[u8]) -> io::Result<(T, &[u8])> {
    let truncated =
        || io::Error::new(io::ErrorKind::InvalidData, "a member's message is truncated");
    let (length, rest) = message.split_first_chunk::<4>().ok_or_else(truncated)?;
    let length = usize::try_from(u32::from_le_bytes(*length)).map_err(io::Error::other)?;
    let (head, body) = rest.split_at_checked(length).ok_or_else(truncated)?;
    Ok((serde_json::from_slice(head)?, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_is_cut_anywhere_is_refused() {
        let part =
            SnapshotPart { vote: Vote::new(1, 2), transfer: "t".to_owned(), offset: 0, last: true };
        let whole = encode(&Request::Snapshot(part), b"").unwrap();
        for length in 0..whole.len() {
            assert!(decode::<Request>(&whole[..length]).is_err(), "{length}");
        }
        let with_body = [whole.as_slice(), b"body"].concat();
        let (request, body) = decode::<Request>(&with_body).unwrap();
        assert!(matches!(request, Request::Snapshot(part) if part.last));
        assert_eq!(body, b"body");
    }

    #[test]
    fn borrowed_commit_request_decodes_as_a_commit() {
        let proposal = Proposal::new(novacron_store::Txn::new()).unwrap();
        let message = encode(&RequestRef::Commit(&proposal), &[]).unwrap();
        assert!(matches!(decode::<Request>(&message), Ok((Request::Commit(_), _))));
    }
}
