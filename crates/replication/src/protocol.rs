//! The messages between a sender and a receiver. Each is a frame: a 32-bit length, a type, and a
//! body.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use futures::{SinkExt, StreamExt};
use novacron_driver::Duplex;
use novacron_model::site::replicated_vm::ReplicationPoint;
use novacron_model::site::report::shorten;
use novacron_model::{Error, Result};
use serde::{Deserialize, Serialize};
use tokio::io::{ReadHalf, WriteHalf};
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};
use uuid::Uuid;

/// The largest archive of UEFI variables and TPM state.
pub(crate) const FIRMWARE_BYTES_MAX: usize = 4 << 20;
const FRAME_BYTES_MAX: usize = FIRMWARE_BYTES_MAX + 1;

const DISKS_MAX: usize = 256;
/// The longest name of a disk, and the length of a digest.
const TEXT_BYTES_MAX: usize = 64;

const CONTROL: u8 = 0;
const EXTENTS: u8 = 1;
const HASHES: u8 = 2;
const FIRMWARE: u8 = 3;

/// The value of [`ReplicationPoint::firmware`] for an archive.
pub fn firmware_digest(archive: &[u8]) -> String {
    blake3::hash(archive).to_string()
}

/// One transfer of the changes of all disks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    pub id: Uuid,
    /// The pass whose dirty bitmaps this one sends.
    pub base: Option<Uuid>,
    pub disks: Vec<PassDisk>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassDisk {
    pub name: String,
    pub size: u64,
    pub is_encrypted: bool,
    /// The disk's size in the base. `None` if it has no bitmap, and is compared by hashes.
    pub base_size: Option<u64>,
}

impl PassDisk {
    pub fn is_compared(&self) -> bool {
        self.base_size.is_none()
    }
}

/// The place before which a pass has sent all changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// An index into the disks of the pass.
    pub disk: usize,
    pub offset: u64,
}

impl Pass {
    /// The position after the last disk.
    pub(crate) fn end(&self) -> Position {
        Position { disk: self.disks.len(), offset: 0 }
    }

    /// The disks that are not finished at a position, each with the position in it.
    pub(crate) fn disks_from(&self, from: Position) -> Vec<(&PassDisk, Position)> {
        let mut remaining = Vec::new();
        for (index, disk) in self.disks.iter().enumerate().skip(from.disk) {
            remaining.push((disk, from.max(Position { disk: index, offset: 0 })));
        }
        remaining
    }
}

/// What a standby holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub point: Option<ReplicationPoint>,
    /// The point's age, because the clocks of the sites may differ. Release 0.4.0 sends none.
    #[serde(default)]
    pub age_ms: Option<u64>,
    /// A pass that is not part of a point, and how far it has come.
    pub staged: Option<(Pass, Position)>,
}

impl Status {
    /// The passes whose dirty bitmaps the source must keep.
    pub fn needed_bitmaps(&self) -> Vec<Uuid> {
        let mut ids: Vec<Uuid> = self.point.iter().map(|point| point.id).collect();
        if let Some((pass, _)) = &self.staged {
            ids.push(pass.id);
            ids.extend(pass.base);
        }
        ids
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Control {
    Poll,
    Status(Status),
    /// The source still has the content of this point.
    Unchanged(Uuid),
    Begin(Pass),
    /// Continues the staged pass.
    Resume,
    Commit,
    Done,
    Failed(Error),
    /// Replaces the status. Only a source that has asked for it gets it.
    TakenOver(TakenOver),
}

/// The other site has taken the VM over. It is the source of the error with which a poll fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenOver {
    /// The epoch in which that site is the source.
    pub epoch: u64,
}

impl fmt::Display for TakenOver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the other site has taken the VM over")
    }
}

impl std::error::Error for TakenOver {}

impl TakenOver {
    pub fn into_error(self) -> Error {
        Error::conflict(self.to_string()).with_source(self)
    }
}

impl Control {
    /// Disks and digests reach the cluster's store, in the report of a VM.
    fn is_within_limits(&self) -> bool {
        let texts: Vec<&String> = match self {
            Self::Status(Status { point: Some(point), .. }) => {
                point.disks.keys().chain(&point.firmware).collect()
            }
            Self::Begin(pass) => pass.disks.iter().map(|disk| &disk.name).collect(),
            _ => Vec::new(),
        };
        texts.len() <= DISKS_MAX && texts.iter().all(|text| text.len() <= TEXT_BYTES_MAX)
    }
}

#[derive(Debug)]
pub(crate) enum Frame {
    Control(Control),
    /// See [`crate::extents`].
    Extents(Bytes),
    /// See [`crate::hashes`].
    Hashes(Bytes),
    Firmware(Bytes),
}

pub(crate) fn violation(what: &str) -> Error {
    Error::unavailable(format!("the other site has sent {what}"))
}

fn link_error(error: &std::io::Error) -> Error {
    Error::unavailable(format!("the connection to the other site has failed: {error}"))
}

/// Reading and writing frames can be cancelled without a loss of their boundaries.
pub(crate) fn split(stream: Box<dyn Duplex>) -> (FrameReader, FrameWriter) {
    let codec = || LengthDelimitedCodec::builder().max_frame_length(FRAME_BYTES_MAX).new_codec();
    let (reader, writer) = tokio::io::split(stream);
    (FrameReader(FramedRead::new(reader, codec())), FrameWriter(FramedWrite::new(writer, codec())))
}

pub(crate) struct FrameReader(FramedRead<ReadHalf<Box<dyn Duplex>>, LengthDelimitedCodec>);

impl FrameReader {
    /// Returns the peer's `Failed` or `TakenOver` as an error.
    pub async fn read(&mut self) -> Result<Frame> {
        let Some(frame) = self.0.next().await else {
            return Err(Error::unavailable("the other site has closed the connection"));
        };
        let mut body = frame.map_err(|error| link_error(&error))?.freeze();
        if body.is_empty() {
            return Err(violation("an empty frame"));
        }

        match body.split_to(1)[0] {
            CONTROL => match serde_json::from_slice(&body) {
                Ok(Control::Failed(error)) => Err(Error::new(error.code, shorten(&error.message))),
                Ok(Control::TakenOver(taken_over)) => Err(taken_over.into_error()),
                Ok(control) if !control.is_within_limits() => {
                    Err(violation("an oversized message"))
                }
                Ok(control) => Ok(Frame::Control(control)),
                Err(error) => Err(violation(&shorten(&format!("an unreadable message ({error})")))),
            },
            EXTENTS => Ok(Frame::Extents(body)),
            HASHES => Ok(Frame::Hashes(body)),
            FIRMWARE => Ok(Frame::Firmware(body)),
            _ => Err(violation("a frame of an unknown type")),
        }
    }
}

pub(crate) struct FrameWriter(FramedWrite<WriteHalf<Box<dyn Duplex>>, LengthDelimitedCodec>);

impl FrameWriter {
    pub async fn write(&mut self, frame: Frame) -> Result<()> {
        let (kind, body) = match frame {
            Frame::Control(control) => {
                let json = serde_json::to_vec(&control);
                (CONTROL, json.map_err(|error| Error::internal(error.to_string()))?.into())
            }
            Frame::Extents(body) => (EXTENTS, body),
            Frame::Hashes(body) => (HASHES, body),
            Frame::Firmware(body) => (FIRMWARE, body),
        };

        let mut bytes = BytesMut::with_capacity(body.len() + 1);
        bytes.put_u8(kind);
        bytes.put(body);
        self.0.send(bytes.freeze()).await.map_err(|error| link_error(&error))
    }

    pub async fn write_control(&mut self, control: Control) -> Result<()> {
        self.write(Frame::Control(control)).await
    }
}
