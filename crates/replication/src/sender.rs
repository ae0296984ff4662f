//! The source's side of a connection.

use std::future::Future;

use bytes::Bytes;
use novacron_backup::Throttle;
use novacron_driver::Duplex;
use novacron_model::{Error, Result};
use tokio::sync::{Mutex, mpsc};
use uuid::Uuid;

use crate::STALL_TIMEOUT;
use crate::protocol::{
    self, Control, Frame, FrameReader, FrameWriter, Pass, Position, Status, violation,
};
use crate::scan::{Scan, SourceDisk};

/// A pass of up to this many frames is read at once, so its capture does not wait for the link.
const QUEUED_FRAMES: usize = 32;
const QUEUED_HASH_FRAMES: usize = 4;

/// After a failed or cancelled call, it must be dropped.
pub struct Sender {
    reader: FrameReader,
    writer: FrameWriter,
}

/// The bytes of a pass on the link, in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transferred(pub u64);

impl Sender {
    pub fn new(stream: Box<dyn Duplex>) -> Self {
        let (reader, writer) = protocol::split(stream);
        Self { reader, writer }
    }

    /// Starts a cycle. The standby dates the next point by this call, so the capture must follow it.
    pub async fn poll(&mut self) -> Result<Status> {
        self.writer.write_control(Control::Poll).await?;
        match self.reader.read().await? {
            Frame::Control(Control::Status(status)) => Ok(status),
            _ => Err(violation("something other than its status")),
        }
    }

    /// Returns when the connection ends between two cycles. It can be cancelled.
    pub async fn closed(&mut self) {
        // The standby sends nothing before the next poll, so any frame also ends it.
        drop(self.reader.read().await);
    }

    /// Ends a cycle in which the source still has the content of the standby's point.
    pub async fn confirm_unchanged(&mut self, point: Uuid) -> Result<()> {
        self.writer.write_control(Control::Unchanged(point)).await?;
        read_until_done(&mut self.reader, &mpsc::channel(1).0).await.map(drop)
    }

    /// Ends a cycle with a pass, and returns when the standby has made it durable.
    ///
    /// `resume_at` continues the staged pass. `disks` are those of the pass, in order; `release`
    /// runs as soon as they have been read. `firmware` is an archive that the standby lacks.
    pub async fn send(
        &mut self,
        pass: &Pass,
        resume_at: Option<Position>,
        disks: Vec<SourceDisk>,
        firmware: Option<Bytes>,
        throttle: &Mutex<Throttle>,
        release: impl Future<Output = Result<()>>,
    ) -> Result<Transferred> {
        let Self { reader, writer } = self;
        let first =
            if resume_at.is_some() { Control::Resume } else { Control::Begin(pass.clone()) };
        writer.write_control(first).await?;

        let (hash_sender, mut hashes) = mpsc::channel(QUEUED_HASH_FRAMES);
        let (frame_sender, frames) = mpsc::channel(QUEUED_FRAMES);
        let scan = async move {
            for (disk, start) in pass.disks_from(resume_at.unwrap_or_default()) {
                let capture = disks.get(start.disk);
                let capture = capture.ok_or_else(|| Error::internal("a capture lacks a disk"))?;
                Scan::run(disk, capture, start.offset, &mut hashes, &frame_sender).await?;
            }
            drop(disks);
            release.await
        };

        // A failed scan ends the other two before they see its queue close, so nothing is committed.
        let write = write_frames(writer, frames, firmware, throttle);
        let read = read_until_done(reader, &hash_sender);
        let (received, (), sent) = tokio::try_join!(biased; read, scan, write)?;
        Ok(Transferred(sent + received))
    }
}

/// Sends the queued frames and commits them. Returns the number of bytes.
async fn write_frames(
    writer: &mut FrameWriter,
    mut frames: mpsc::Receiver<Bytes>,
    firmware: Option<Bytes>,
    throttle: &Mutex<Throttle>,
) -> Result<u64> {
    let mut sent = 0;
    while let Some(frame) = frames.recv().await {
        sent += frame.len() as u64;
        throttle.lock().await.admit(frame.len() as u64).await;

        let write = tokio::time::timeout(STALL_TIMEOUT, writer.write(Frame::Extents(frame)));
        write.await.map_err(|_| Error::unavailable("the standby has stopped taking data"))??;
    }

    if let Some(archive) = firmware {
        sent += archive.len() as u64;
        writer.write(Frame::Firmware(archive)).await?;
    }
    writer.write_control(Control::Commit).await?;
    Ok(sent)
}

/// Passes on the standby's hashes until it confirms the cycle. Returns the number of their bytes.
async fn read_until_done(reader: &mut FrameReader, hashes: &mpsc::Sender<Bytes>) -> Result<u64> {
    let mut received = 0;
    loop {
        match reader.read().await? {
            Frame::Control(Control::Done) => return Ok(received),
            Frame::Hashes(frame) => {
                received += frame.len() as u64;
                hashes.send(frame).await.map_err(|_| violation("too many hashes"))?;
            }
            _ => return Err(violation("an unexpected message during a pass")),
        }
    }
}
