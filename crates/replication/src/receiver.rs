//! The standby's side: its disks with their journal, and a connection that changes them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use novacron_driver::Duplex;
use novacron_driver::offline::OpenDisk;
use novacron_model::site::replicated_vm::ReplicationPoint;
use novacron_model::{Code, Error, Result, Time};
use uuid::Uuid;

use crate::extents::Extents;
use crate::journal::{Damaged, Header, Journal, Previous, Staged};
use crate::protocol::{
    self, Control, Frame, FrameReader, FrameWriter, Pass, Position, Status, TakenOver,
    firmware_digest, violation,
};
use crate::{compute, hashes};

/// How often a long pass records its position, from which it can be resumed.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// How long a sender has to read why its cycle has failed.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(5);

pub struct ReplicaDisk {
    pub volume: Uuid,
    /// `None` while something else reads the volume. The journal then keeps its changes.
    pub open: Option<Box<dyn OpenDisk>>,
    pub size: u64,
    /// Both the volume and the journal are encrypted.
    pub is_encrypted: bool,
}

/// The copy of one VM. After a failed or cancelled call, it must be closed and opened again.
pub struct Replica {
    journal: Journal,
    disks: Disks,
}

/// What is done with the committed part of the log.
#[derive(Clone, Copy)]
enum Replay {
    Reserve,
    Apply,
}

struct Disks(BTreeMap<String, ReplicaDisk>);

impl Disks {
    fn are_open(&self) -> bool {
        self.0.values().all(|disk| disk.open.is_some())
    }

    fn get(&self, name: &str) -> Result<&dyn OpenDisk> {
        let disk = self.0.get(name).and_then(|disk| disk.open.as_deref());
        disk.ok_or_else(|| Error::conflict("the standby's disks are held for a copy or a snapshot"))
    }

    async fn flush(&self) -> Result<()> {
        for disk in self.0.values().filter_map(|disk| disk.open.as_deref()) {
            disk.flush().await?;
        }
        Ok(())
    }
}

impl Replica {
    /// `journal_id` is unique to the journal's volume. If that was never written, the disks hold the
    /// point `initial`.
    pub async fn open(
        journal: Box<dyn OpenDisk>,
        journal_id: Uuid,
        disks: BTreeMap<String, ReplicaDisk>,
        initial: Option<ReplicationPoint>,
    ) -> Result<Self> {
        let mut journal = Journal::open(journal, journal_id, initial).await?;

        // A point is whole only with all its disks, on the volumes that it was written to.
        let volumes = disks.iter().map(|(name, disk)| (name.clone(), disk.volume)).collect();
        if journal.header().volumes != volumes {
            let mut header =
                Header { volumes, staged: None, previous: None, ..journal.header().clone() };
            let old = &journal.header().volumes;
            let is_kept = |name: &String| {
                let volume = header.volumes.get(name);
                volume.is_some() && (old.is_empty() || volume == old.get(name))
            };
            header.point.take_if(|point| !point.disks.keys().all(is_kept));
            journal.store(header).await?;
        }
        Ok(Self { journal, disks: Disks(disks) })
    }

    /// The newest point. The disks hold it after [`Self::apply`].
    pub fn point(&self) -> Option<&ReplicationPoint> {
        self.journal.header().point.as_ref()
    }

    /// The point's archive of UEFI variables and TPM state.
    pub async fn firmware(&self) -> Result<Option<Bytes>> {
        if self.point().is_none_or(|point| point.firmware.is_none()) {
            return Ok(None);
        }
        self.journal.read_firmware().await.map(Some)
    }

    /// Writes the committed changes to the disks, if those are open.
    ///
    /// A damaged journal leaves them between two points. The standby then has no point until the
    /// source has compared them.
    pub async fn apply(&mut self) -> Result<()> {
        self.reserve().await?;

        let mut header = self.journal.header().clone();
        if header.is_applied() || !self.disks.are_open() {
            return Ok(());
        }

        let result = self.replay(&header, Replay::Apply).await;
        match &result {
            Ok(()) => self.disks.flush().await?,
            Err(error) if error.source_as::<Damaged>().is_some() => {
                header.point = None;
                header.staged = None;
            }
            Err(_) => return result,
        }
        header.applied_end = header.committed_end;
        self.journal.store(header).await?;
        result
    }

    /// Takes the space that the committed changes need on the disks, if those are open. Applying them
    /// gives the previous point up, so that must not run out of space halfway. If they do not fit,
    /// the standby returns to the previous point.
    ///
    /// This follows the commit, because a power failure may lose a block that was being allocated.
    /// The committed changes overwrite all such blocks.
    async fn reserve(&mut self) -> Result<()> {
        let mut header = self.journal.header().clone();
        let Some(previous) = header.previous.take().filter(|_| self.disks.are_open()) else {
            return Ok(());
        };

        let reserved = self.replay(&header, Replay::Reserve).await;
        let flushed = self.disks.flush().await;
        match reserved.and(flushed) {
            Err(error) if error.code == Code::StorageFull => {
                self.journal.store(header.rolled_back_to(previous)).await?;
                Err(error)
            }
            // Applying the changes finds the damage again, and deals with it.
            Err(error) if error.source_as::<Damaged>().is_none() => Err(error),
            _ => self.journal.store(header).await,
        }
    }

    async fn replay(&self, header: &Header, purpose: Replay) -> Result<()> {
        let mut offset = header.applied_end;
        while offset < header.committed_end {
            let (record, next) = self.journal.read_log(offset).await?;
            offset = next;

            let extents = compute(move || Extents::decode(&record)).await?;
            if is_in_point(header, &extents.disk) {
                let disk = self.disks.get(&extents.disk)?;
                match purpose {
                    Replay::Reserve => extents.reserve(disk).await?,
                    Replay::Apply => extents.apply(disk).await?,
                }
            }
        }
        Ok(())
    }

    /// Frees the space of a pass that is not part of a point.
    pub async fn discard_staged(&mut self) -> Result<()> {
        self.journal.discard_staged().await
    }

    pub async fn close(self) {
        self.journal.close().await;
        for disk in self.disks.0.into_values().filter_map(|disk| disk.open) {
            disk.close().await;
        }
    }

    fn status(&self, now: Time) -> Status {
        let header = self.journal.header().clone();
        let staged = header.staged.map(|staged| (staged.pass, staged.position));
        let captured_at = header.point.as_ref().map(|point| point.captured_at);
        let age_ms = captured_at.filter(|time| *time <= now).map(|time| now.since(time));
        Status { point: header.point, age_ms, staged }
    }

    async fn confirm_unchanged(&mut self, id: Uuid, now: Time) -> Result<()> {
        let mut header = Header { staged: None, ..self.journal.header().clone() };
        let point = header.point.as_mut().filter(|point| point.id == id);
        point.ok_or_else(|| violation("the ID of an unknown point"))?.captured_at = now;
        self.journal.store(header).await
    }

    /// Makes a pass the staged one. It follows the pass that was staged, or replaces it.
    async fn begin(&mut self, pass: Pass) -> Result<()> {
        let mut header = self.journal.header().clone();
        let is_base = |staged: &Staged| {
            Some(staged.pass.id) == pass.base && staged.position == staged.pass.end()
        };
        let previous = header.staged.take().filter(is_base);

        for disk in &pass.disks {
            let has_base = match (&previous, &header.point) {
                (Some(staged), _) => staged.pass.disks.iter().any(|old| old.name == disk.name),
                (None, Some(point)) => {
                    Some(point.id) == pass.base && point.disks.contains_key(&disk.name)
                }
                (None, None) => false,
            };
            // A comparison sees only the disks, and not what is staged.
            let is_valid = if disk.is_compared() { previous.is_none() } else { has_base };
            if !is_valid {
                return Err(violation("changes that do not continue from the standby's data"));
            }
        }
        self.check_disks(&pass)?;

        let log_end = previous.map_or(header.committed_end, |staged| staged.log_end);
        header.staged = Some(Staged { pass, position: Position::default(), log_end });
        self.journal.store(header).await
    }

    /// Checks that the standby has the disks of a pass, and can open those that it needs at once.
    fn check_disks(&self, pass: &Pass) -> Result<()> {
        for disk in &pass.disks {
            let name = &disk.name;
            let Some(ours) = self.disks.0.get(name).filter(|ours| ours.size >= disk.size) else {
                return Err(Error::conflict(format!("disk \"{name}\" is not yet added or grown")));
            };
            if disk.is_encrypted && !ours.is_encrypted {
                return Err(Error::conflict(format!("disk \"{name}\" would not be encrypted")));
            }

            if disk.is_compared() || !is_in_point(self.journal.header(), &disk.name) {
                self.disks.get(&disk.name)?;
            }
        }
        Ok(())
    }
}

fn is_in_point(header: &Header, disk: &str) -> bool {
    header.point.as_ref().is_some_and(|point| point.disks.contains_key(disk))
}

/// A connection from a source. After an error other than from its caller, it must be dropped.
pub struct Receiver {
    reader: FrameReader,
    writer: FrameWriter,
}

impl Receiver {
    pub fn new(stream: Box<dyn Duplex>) -> Self {
        let (reader, writer) = protocol::split(stream);
        Self { reader, writer }
    }

    /// Waits until the source starts a cycle. It can be cancelled.
    pub async fn wait_for_poll(&mut self) -> Result<()> {
        match self.reader.read().await? {
            Frame::Control(Control::Poll) => Ok(()),
            _ => Err(violation("an unexpected message between two cycles")),
        }
    }

    /// Answers a poll, and stores the cycle in the journal. Returns whether the standby now holds
    /// what the source had at the time `now`.
    pub async fn receive(&mut self, replica: &mut Replica, now: Time) -> Result<bool> {
        replica.apply().await?;

        self.writer.write_control(Control::Status(replica.status(now))).await?;
        let is_current = match self.reader.read().await? {
            Frame::Control(Control::Unchanged(id)) => {
                replica.confirm_unchanged(id, now).await?;
                true
            }
            Frame::Control(Control::Begin(pass)) => {
                replica.begin(pass).await?;
                self.receive_pass(replica, Some(now)).await?;
                // The source must not take the pass for safe while it may still be rolled back.
                replica.reserve().await?;
                true
            }
            Frame::Control(Control::Resume) => {
                self.receive_pass(replica, None).await?;
                false
            }
            _ => return Err(violation("an unexpected message at the start of a cycle")),
        };

        self.writer.write_control(Control::Done).await?;
        Ok(is_current)
    }

    /// Tells the source why its cycle has failed, if it still listens.
    pub async fn fail(mut self, error: Error) {
        let taken_over = error.source_as::<TakenOver>().copied();
        let message = taken_over.map_or(Control::Failed(error), Control::TakenOver);

        // The source may be blocked in a write, and reads the message only if that ends.
        let drain = async { while self.reader.read().await.is_ok() {} };
        let write = self.writer.write_control(message);
        let both = futures::future::join(write, drain);
        drop(tokio::time::timeout(FAILURE_TIMEOUT, both).await);
    }

    /// Receives the rest of the staged pass. With `captured_at`, it becomes the point.
    async fn receive_pass(
        &mut self,
        replica: &mut Replica,
        captured_at: Option<Time>,
    ) -> Result<()> {
        let staged = replica.journal.header().staged.clone();
        let staged = staged.ok_or_else(|| violation("the rest of an unknown pass"))?;
        replica.check_disks(&staged.pass)?;

        let Replica { journal, disks } = replica;
        let pass = staged.pass.clone();
        let hashes = send_hashes(&mut self.writer, disks, &pass, staged.position);
        let mut staging = Staging { journal, disks, staged };
        let (firmware, ()) = tokio::try_join!(staging.store_frames(&mut self.reader), hashes)?;

        staging.clear_surplus().await?;
        staging.staged.position = pass.end();
        match captured_at {
            Some(captured_at) => staging.commit(captured_at, firmware).await,
            None => staging.checkpoint().await,
        }
    }
}

async fn send_hashes(
    writer: &mut FrameWriter,
    disks: &Disks,
    pass: &Pass,
    from: Position,
) -> Result<()> {
    for (disk, start) in pass.disks_from(from) {
        if !disk.is_compared() {
            continue;
        }
        for window in hashes::windows(start.offset..disk.size) {
            let frame = hashes::hash_window(disks.get(&disk.name)?, window).await?;
            writer.write(Frame::Hashes(frame)).await?;
        }
    }
    Ok(())
}

/// A pass that is being received. `staged` is ahead of the journal's header.
struct Staging<'a> {
    journal: &'a mut Journal,
    disks: &'a Disks,
    staged: Staged,
}

impl Staging<'_> {
    /// Stores frames up to the source's commit, and returns the firmware archive among them.
    async fn store_frames(&mut self, reader: &mut FrameReader) -> Result<Option<Bytes>> {
        let mut firmware = None;
        let mut checkpointed_at = Instant::now();
        loop {
            match reader.read().await {
                Ok(Frame::Extents(frame)) => self.store_extents(frame).await?,
                Ok(Frame::Firmware(archive)) => firmware = Some(archive),
                Ok(Frame::Control(Control::Commit)) => return Ok(firmware),
                Ok(_) => return Err(violation("an unexpected message during a pass")),
                Err(error) => return self.checkpoint().await.and(Err(error)),
            }

            if checkpointed_at.elapsed() >= CHECKPOINT_INTERVAL {
                self.checkpoint().await?;
                checkpointed_at = Instant::now();
            }
        }
    }

    async fn store_extents(&mut self, frame: Bytes) -> Result<()> {
        // A record that could not be applied must never be committed.
        let encoded = frame.clone();
        let extents = compute(move || Extents::decode(&encoded)).await?;
        let disks = &self.staged.pass.disks;
        let index =
            disks.iter().position(|disk| disk.name == extents.disk && extents.end <= disk.size);
        let index = index.ok_or_else(|| violation("changes outside the disks of its pass"))?;
        let position = Position { disk: index, offset: extents.end };

        if !is_in_point(self.journal.header(), &extents.disk) {
            // The disk has no content to protect, so the first copy needs no space in the journal.
            let disk = self.disks.get(&extents.disk)?;
            extents.apply(disk).await?;
        } else if !extents.is_empty() {
            self.append(&frame).await?;
        }
        self.staged.position = position;
        Ok(())
    }

    /// Zeroes what lies beyond the end of the source's disks. A disk that was replaced by a smaller
    /// one has no dirty bitmap, so only those that were compared can have old data there.
    async fn clear_surplus(&mut self) -> Result<()> {
        for disk in self.staged.pass.disks.clone() {
            let own_size = self.disks.0.get(&disk.name).map_or(0, |own| own.size);
            if !disk.is_compared() || own_size <= disk.size {
                continue;
            }

            let mut zeros = Extents::new(&disk.name);
            zeros.push_zeros(disk.size..own_size);
            zeros.end = own_size;
            if is_in_point(self.journal.header(), &disk.name) {
                self.append(&zeros.encode()?).await?;
            } else {
                zeros.apply(self.disks.get(&disk.name)?).await?;
            }
        }
        Ok(())
    }

    async fn append(&mut self, record: &[u8]) -> Result<()> {
        match self.journal.append(self.staged.log_end, record).await {
            Ok(end) => self.staged.log_end = end,
            Err(error) if error.code == Code::StorageFull => {
                // What is staged would keep the space, and a single pass may still fit.
                self.journal.discard_staged().await?;
                return Err(error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn checkpoint(&mut self) -> Result<()> {
        self.disks.flush().await?;
        let header = Header { staged: Some(self.staged.clone()), ..self.journal.header().clone() };
        self.journal.store(header).await?;

        // Storing a header can move an empty log to the start.
        if let Some(staged) = &self.journal.header().staged {
            self.staged.log_end = staged.log_end;
        }
        Ok(())
    }

    async fn commit(self, captured_at: Time, firmware: Option<Bytes>) -> Result<()> {
        let mut header = Header { staged: None, ..self.journal.header().clone() };
        if header.is_applied() {
            let firmware_slot = header.firmware_slot;
            header.previous = header.point.clone().map(|point| Previous { point, firmware_slot });
        }

        let mut digest = header.point.as_ref().and_then(|point| point.firmware.clone());
        if let Some(archive) = firmware {
            // While the disks are closed, a second archive needs the slot of the previous point's.
            let free_slot = 1 - header.firmware_slot;
            if header.previous.take_if(|previous| previous.firmware_slot == free_slot).is_some() {
                self.journal
                    .store(Header { previous: None, ..self.journal.header().clone() })
                    .await?;
            }

            header.firmware_slot = self.journal.write_firmware(&archive).await?;
            digest = Some(firmware_digest(&archive));
        }

        let Staged { pass, log_end, .. } = self.staged;
        let disks = pass.disks.into_iter().map(|disk| (disk.name, disk.size)).collect();
        header.point = Some(ReplicationPoint { id: pass.id, captured_at, disks, firmware: digest });
        header.committed_end = log_end;

        self.disks.flush().await?;
        self.journal.store(header).await
    }
}
