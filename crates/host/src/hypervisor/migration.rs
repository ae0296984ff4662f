//! What a driver does for guests that go from machine to machine.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use novacron_model::vm::{MigrationMethod, Passage};
use novacron_model::{Bytes, Error, Result};
use uuid::Uuid;

use super::{Duplex, Handle};

/// Power `migration`: a live guest goes to another machine. Its memory leaves as streams of bytes and
/// enters as such; who carries them is the caller's matter. Disks that the other machine does not reach
/// are mirrored there before.
#[async_trait]
pub trait Migration: Send + Sync {
    /// How much of its memory the guest changes within a second. It may be watched for as long, unless that is
    /// soon known to be `little` or less.
    async fn changes(&self, handle: &Handle, little: Bytes) -> Result<Bytes>;

    /// Has another machine follow what the disk with the file at `path` holds: all that there is, then what
    /// the guest writes. The other side lends an empty disk that lies over the same image. `id` is that of
    /// the [`Sending`] which comes after this, once all disks are [alike](TransferState::Disks).
    async fn mirror(&self, handle: &Handle, id: Uuid, path: &Path) -> Result<Mirror>;

    /// The way into a disk of a process that waits for its guest, for what [`Migration::mirror`] sends.
    async fn lend(&self, handle: &Handle, path: &Path) -> Result<Box<dyn Duplex>>;

    /// Begins to send a guest. It runs on until little is left and halts then; when the other side has
    /// all, it is [sent](super::Phase::Sent), and mirrored disks hold the same on both sides. A stream that breaks
    /// before leaves it as it was.
    async fn send(&self, handle: &Handle, sending: &Sending) -> Result<Streams>;

    /// Has a process listen that was started [for a guest to come](super::Machine::incoming). It halts when it
    /// can go on; one whose streams break before ends. A post-copy needs [that power](PostCopy).
    async fn receive(&self, handle: &Handle, method: MigrationMethod) -> Result<()>;

    /// The way into a process that listens, for the next one of the other side's streams.
    async fn inlet(&self, handle: &Handle) -> Result<Box<dyn Duplex>>;

    /// Halts a guest [for good](super::Phase::Serving) that is being sent for a post-copy, so that the other side can
    /// go on without the rest of its memory. Does nothing if that is no longer on its way.
    async fn split(&self, handle: &Handle) -> Result<()>;

    /// Streams in place of those of a post-copy, which have broken.
    async fn send_again(&self, handle: &Handle) -> Result<Streams>;

    /// Keeps a guest that is being sent, or was, and its disks to itself. To be called only once nobody
    /// else can let it run. With `paused` it stays halted.
    async fn take_back(&self, handle: &Handle, paused: bool) -> Result<()>;
}

/// Power `post_copy`: a guest runs here before all of its memory has come, and waits for each page that it lacks.
#[async_trait]
pub trait PostCopy: Send + Sync {
    /// Has a process listen for [`Migration::send_again`]. Refused until it has noticed that its stream broke.
    async fn receive_again(&self, handle: &Handle) -> Result<()>;
}

/// What a hypervisor opens for a guest's memory, at any time while it sends. The other side tells them apart by their order.
pub type Streams = BoxStream<'static, Box<dyn Duplex>>;

/// A disk on its way to another machine.
pub struct Mirror {
    /// To be carried from here on.
    pub line: Box<dyn Duplex>,
    /// Ends when the other side has answered on the line, or has not.
    pub begun: BoxFuture<'static, Result<()>>,
}

/// How a guest is to be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sending {
    /// Tells this time from any other.
    pub id: Uuid,
    /// For how long the guest is to stand still for the last of its memory,
    pub pause: Duration,
    /// and for how long it may, should it be too busy for that.
    pub longest_pause: Duration,
    /// It may be slowed down, should it change its memory faster than that can be sent.
    pub slow_down: bool,
    /// The same on both sides.
    pub method: MigrationMethod,
    /// The most that is sent within a second, but for what the guest waits for.
    pub bandwidth: Option<Bytes>,
}

/// How far a guest has been sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// Of the [`Sending`].
    pub id: Uuid,
    pub state: TransferState,
    pub passage: Passage,
    /// Bytes that have yet to go, as far as is known.
    pub left: Bytes,
    /// Disks that are mirrored just now.
    pub mirrors: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferState {
    /// Its memory has yet to go. Its disks are `alike` on both sides, or on their way.
    Disks {
        alike: bool,
    },
    Active,
    /// The other side fetches the rest, unless the stream is `broken`.
    PostCopy {
        broken: bool,
    },
    /// The other side has all.
    Done,
    /// Why, as a sentence. The guest goes on here, unless it has halted for good.
    Failed(String),
}

pub(super) fn halted_for_good(handle: &Handle) -> Error {
    Error::conflict(format!(
        "guest {} has halted for a post-copy, and never goes on here",
        handle.uid
    ))
}
