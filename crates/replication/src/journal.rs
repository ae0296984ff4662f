//! The journal of a standby: a block device that holds changes until they are on the disks.
//!
//! ```text
//!  header A │ header B │ firmware A │ firmware B │ log: applied │ committed │ staged │ free
//! ```
//!
//! The valid header with the higher sequence number counts. Writing the other one is the only commit
//! point, and everything that it refers to is flushed first. The point is the content of the disks
//! with the committed part of the log, which can be applied any number of times.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use novacron_driver::offline::OpenDisk;
use novacron_model::site::replicated_vm::ReplicationPoint;
use novacron_model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::BLOCK_BYTES;
use crate::protocol::{FIRMWARE_BYTES_MAX, Pass, Position};

const FORMAT: u32 = 1;
const HEADER_SLOT_BYTES: u64 = 1 << 20;
const FIRMWARE_START: u64 = 2 * HEADER_SLOT_BYTES;
const FIRMWARE_SLOT_BYTES: u64 = FIRMWARE_BYTES_MAX as u64 + HEADER_SLOT_BYTES;
const LOG_START: u64 = FIRMWARE_START + 2 * FIRMWARE_SLOT_BYTES;
/// This much of an empty log stays allocated for the next pass.
const LOG_BYTES_KEPT: u64 = 32 << 20;
/// A record starts with the length of its body (`u32`) and a checksum.
const RECORD_HEAD_BYTES: usize = 4 + blake3::OUT_LEN;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Header {
    pub format: u32,
    /// Counts the writes of the header.
    pub sequence: u64,
    pub point: Option<ReplicationPoint>,
    /// Which of the two slots has the point's firmware.
    pub firmware_slot: u64,
    /// The volume of each of the standby's disks. The point says nothing about another one.
    pub volumes: BTreeMap<String, Uuid>,
    /// The ends of those parts of the log.
    pub applied_end: u64,
    pub committed_end: u64,
    pub staged: Option<Staged>,
    /// The point that the disks hold, until they are sure to have room for the committed changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Previous>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Previous {
    pub point: ReplicationPoint,
    pub firmware_slot: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Staged {
    pub pass: Pass,
    pub position: Position,
    pub log_end: u64,
}

impl Header {
    pub fn is_applied(&self) -> bool {
        self.applied_end == self.committed_end
    }

    /// The header without the changes that are not applied.
    pub fn rolled_back_to(self, previous: Previous) -> Self {
        Self {
            point: Some(previous.point),
            firmware_slot: previous.firmware_slot,
            committed_end: self.applied_end,
            staged: None,
            previous: None,
            ..self
        }
    }

    fn log_end(&self) -> u64 {
        self.staged.as_ref().map_or(self.committed_end, |staged| staged.log_end)
    }
}

/// After a failed or cancelled call, it must be opened again.
pub(crate) struct Journal {
    disk: Box<dyn OpenDisk>,
    /// Part of every checksum, so that nothing counts that an earlier user has left on the device.
    id: Uuid,
    header: Header,
    /// The log may be allocated up to here.
    written_end: u64,
}

impl Journal {
    /// A journal that was never written has the point `initial`.
    pub async fn open(
        disk: Box<dyn OpenDisk>,
        id: Uuid,
        initial: Option<ReplicationPoint>,
    ) -> Result<Self> {
        // It has no archive either. The VM's own firmware state is that of the point.
        let point = initial.map(|point| ReplicationPoint { firmware: None, ..point });
        let header = Header { format: FORMAT, point, ..Header::default() };
        let mut journal = Self { disk, id, header, written_end: 0 };

        for slot in 0..2 {
            let offset = slot * HEADER_SLOT_BYTES;
            let Some(json) = journal.read_record(offset, HEADER_SLOT_BYTES).await? else {
                continue;
            };
            let header = serde_json::from_slice::<Header>(&json).ok();
            let Some(header) = header.filter(|header| header.format == FORMAT) else {
                return Err(Error::unsupported(
                    "a newer version has written the standby's journal",
                )
                .hint("upgrade NovaCron on this node"));
            };
            if header.sequence > journal.header.sequence {
                journal.header = header;
            }
        }

        journal.written_end = journal.header.log_end();
        Ok(journal)
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Makes all records durable, and then the header. An empty log starts over.
    pub async fn store(&mut self, mut header: Header) -> Result<()> {
        if header.is_applied() {
            header.previous = None;
        }

        let is_log_empty = header.applied_end == header.log_end();
        if is_log_empty {
            header.applied_end = 0;
            header.committed_end = 0;
            if let Some(staged) = &mut header.staged {
                staged.log_end = 0;
            }
        }
        header.sequence = self.header.sequence + 1;
        let json =
            serde_json::to_vec(&header).map_err(|error| Error::internal(error.to_string()))?;

        self.disk.flush().await?;
        let offset = header.sequence % 2 * HEADER_SLOT_BYTES;
        self.write_record(offset, HEADER_SLOT_BYTES, &json).await?;
        self.disk.flush().await?;
        self.header = header;

        if is_log_empty && self.written_end > LOG_BYTES_KEPT {
            self.disk.write_zeros(LOG_START + LOG_BYTES_KEPT..LOG_START + self.written_end).await?;
            self.written_end = LOG_BYTES_KEPT;
        }
        Ok(())
    }

    pub async fn discard_staged(&mut self) -> Result<()> {
        if self.header.staged.is_none() {
            return Ok(());
        }
        self.store(Header { staged: None, ..self.header.clone() }).await
    }

    /// Writes a record at an offset of the log, and returns the offset of the next one.
    pub async fn append(&mut self, offset: u64, body: &[u8]) -> Result<u64> {
        let end = offset + record_length(body.len());
        self.written_end = self.written_end.max(end).min(self.log_size());
        self.write_record(LOG_START + offset, self.log_size().saturating_sub(offset), body).await?;
        Ok(end)
    }

    /// Reads a committed record of the log, and returns it with the offset of the next one.
    pub async fn read_log(&self, offset: u64) -> Result<(Bytes, u64)> {
        let space = self.header.committed_end - offset;
        let body = self.read_record(LOG_START + offset, space).await?.ok_or_else(damaged)?;
        let next = offset + record_length(body.len());
        Ok((body, next))
    }

    /// Writes an archive to the slot that is not in use, and returns that slot.
    pub async fn write_firmware(&self, archive: &[u8]) -> Result<u64> {
        let slot = 1 - self.header.firmware_slot;
        let offset = FIRMWARE_START + slot * FIRMWARE_SLOT_BYTES;
        self.write_record(offset, FIRMWARE_SLOT_BYTES, archive).await?;
        Ok(slot)
    }

    pub async fn read_firmware(&self) -> Result<Bytes> {
        let offset = FIRMWARE_START + self.header.firmware_slot * FIRMWARE_SLOT_BYTES;
        self.read_record(offset, FIRMWARE_SLOT_BYTES).await?.ok_or_else(damaged)
    }

    pub async fn close(self) {
        self.disk.close().await;
    }

    fn log_size(&self) -> u64 {
        self.disk.size().saturating_sub(LOG_START)
    }

    /// Records fill whole blocks, so that a torn write cannot damage the one before.
    async fn write_record(&self, offset: u64, space: u64, body: &[u8]) -> Result<()> {
        let length = record_length(body.len());
        if length > space {
            return Err(Error::new(Code::StorageFull, "the standby's journal is full"));
        }

        let mut record = Vec::with_capacity(length as usize);
        record.put_u32(body.len() as u32);
        record.put_slice(self.checksum(offset, body).as_bytes());
        record.put_slice(body);
        record.resize(length as usize, 0);
        self.disk.write(offset, record.into()).await
    }

    /// `None` if the `space` at the offset does not start with a whole record.
    async fn read_record(&self, offset: u64, space: u64) -> Result<Option<Bytes>> {
        let mut record = self.disk.read(offset..offset + BLOCK_BYTES).await?;
        let body_length = record.clone().get_u32() as usize;
        let length = record_length(body_length);
        if length > space.min(FIRMWARE_SLOT_BYTES) {
            return Ok(None);
        }
        if length > BLOCK_BYTES {
            record = self.disk.read(offset..offset + length).await?;
        }

        let body = record.slice(RECORD_HEAD_BYTES..RECORD_HEAD_BYTES + body_length);
        let is_whole = self.checksum(offset, &body) == record[4..RECORD_HEAD_BYTES];
        Ok(is_whole.then_some(body))
    }

    fn checksum(&self, offset: u64, body: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.id.as_bytes()).update(&offset.to_be_bytes()).update(body);
        hasher.finalize()
    }
}

fn record_length(body_length: usize) -> u64 {
    ((RECORD_HEAD_BYTES + body_length) as u64).next_multiple_of(BLOCK_BYTES)
}

/// A record that the header refers to has a wrong checksum.
#[derive(Debug)]
pub(crate) struct Damaged;

impl std::fmt::Display for Damaged {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("the standby's journal is damaged")
    }
}

impl std::error::Error for Damaged {}

fn damaged() -> Error {
    Error::unavailable(Damaged.to_string()).with_source(Damaged)
}
