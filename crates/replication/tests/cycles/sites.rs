//! A source with dirty bitmaps, and a standby whose disks lose unflushed writes in a power failure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use novacron_backup::{BlockSource, Throttle};
use novacron_driver::offline::OpenDisk;
use novacron_model::{Code, Error, Result, Time};
use novacron_replication::{
    DiskState, Plan, Receiver, Replica, ReplicaDisk, Sender, SourceDisk, firmware_digest, plan,
};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, DuplexStream};
use uuid::Uuid;

const BLOCK: usize = 4096;
const JOURNAL_BYTES: usize = 48 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    /// After this many bytes from the source.
    CutLink(usize),
    /// After this many writes and flushes of the standby.
    PowerFailureAfter(usize),
    /// From then on, writes to the standby's volumes fail, except those of the journal's header.
    FullAfter(usize),
}

#[derive(Clone, PartialEq)]
struct Content {
    disks: BTreeMap<String, Vec<u8>>,
    firmware: Option<Vec<u8>>,
}

pub struct Sites {
    random: fastrand::Rng,
    disks: BTreeMap<String, Vec<u8>>,
    /// The dirty blocks, by disk and pass.
    bitmaps: BTreeMap<String, BTreeMap<Uuid, BTreeSet<usize>>>,
    pub firmware: Option<Vec<u8>>,
    /// The source's content at each capture that may become a point.
    history: BTreeMap<Uuid, Content>,
    next_id: u128,
    volumes: BTreeMap<String, Volume>,
    journal: Volume,
    fault: Arc<Mutex<Fault>>,
    pub is_held: bool,
    /// The source's disks are encrypted. The standby's never are.
    pub is_encrypted: bool,
}

impl Sites {
    pub fn new(seed: u64, disks: &[(&str, usize)]) -> Self {
        let fault = Arc::new(Mutex::new(Fault::None));
        let mut sites = Self {
            random: fastrand::Rng::with_seed(seed),
            disks: BTreeMap::new(),
            bitmaps: BTreeMap::new(),
            firmware: None,
            history: BTreeMap::new(),
            next_id: 0,
            volumes: BTreeMap::new(),
            journal: Volume::new(JOURNAL_BYTES, &fault),
            fault,
            is_held: false,
            is_encrypted: false,
        };
        for (name, size) in disks {
            sites.add_disk(name, *size);
        }
        sites
    }

    pub fn add_disk(&mut self, name: &str, size: usize) {
        self.disks.insert(name.into(), vec![0; size]);
        self.lose_bitmaps(name);
        self.replace_standby_volume(name);
    }

    pub fn replace_standby_volume(&mut self, name: &str) {
        self.volumes.insert(name.into(), Volume::new(self.disks[name].len(), &self.fault));
    }

    /// The standby's new part is not zero, as on an encrypted raw volume.
    pub fn grow(&mut self, name: &str, bytes: usize) {
        self.disks.get_mut(name).unwrap().extend(vec![0; bytes]);
        self.volumes[name].state.lock().content.extend(vec![9; bytes]);
    }

    /// Only the source gets another disk.
    pub fn replace_disk(&mut self, name: &str, size: usize) {
        self.disks.insert(name.into(), vec![0; size]);
        self.lose_bitmaps(name);
    }

    pub fn lose_bitmaps(&mut self, name: &str) {
        self.bitmaps.insert(name.into(), BTreeMap::new());
    }

    pub fn write(&mut self, name: &str, offset: usize, data: &[u8]) {
        self.disks.get_mut(name).unwrap()[offset..][..data.len()].copy_from_slice(data);
        for bitmap in self.bitmaps.get_mut(name).unwrap().values_mut() {
            bitmap.extend(offset / BLOCK..(offset + data.len()).div_ceil(BLOCK));
        }
    }

    pub fn write_random(&mut self, name: &str, offset: usize, length: usize) {
        let mut data = vec![0; length];
        let seed = self.random.u64(..).to_be_bytes();
        blake3::Hasher::new().update(&seed).finalize_xof().fill(&mut data);
        self.write(name, offset, &data);
    }

    pub fn standby_content(&self, name: &str) -> Vec<u8> {
        self.volumes[name].state.lock().content.clone()
    }

    pub fn damage_journal(&self, offset: usize) {
        self.journal.state.lock().content[offset] ^= 1;
    }

    /// Runs one cycle on a new connection, and returns the bytes of its pass.
    pub async fn cycle(&mut self, fault: Fault) -> Result<usize> {
        let (source_end, standby_end) = link(fault);
        *self.fault.lock() = fault;

        let replica = self.open_replica();
        let standby = async move {
            let mut receiver = Receiver::new(Box::new(standby_end));
            let result = async {
                let mut replica = replica.await?;
                receiver.wait_for_poll().await?;
                receiver.receive(&mut replica, Time(0)).await?;
                replica.apply().await
            };
            if let Err(error) = result.await {
                receiver.fail(error).await;
            }
        };
        let (result, ()) = tokio::join!(self.send(Sender::new(Box::new(source_end))), standby);

        if matches!(fault, Fault::PowerFailureAfter(_)) {
            for volume in self.volumes.values().chain([&self.journal]) {
                volume.lose_power(&mut self.random);
            }
        }
        *self.fault.lock() = Fault::None;
        result
    }

    async fn send(&mut self, mut sender: Sender) -> Result<usize> {
        let status = sender.poll().await?;
        let needed = status.needed_bitmaps();

        let mut disk_states = Vec::new();
        for (name, bitmaps) in &mut self.bitmaps {
            bitmaps.retain(|id, _| needed.contains(id));
            let bitmaps = bitmaps.iter().map(|(id, blocks)| (*id, blocks.is_empty())).collect();
            let size = self.disks[name].len() as u64;
            disk_states.push(DiskState {
                name: name.clone(),
                size,
                is_encrypted: self.is_encrypted,
                bitmaps,
            });
        }

        self.next_id += 1;
        let digest = self.firmware.as_deref().map(firmware_digest);
        let new_id = Uuid::from_u128(self.next_id);
        let (pass, resume_at) = match plan(&status, &disk_states, digest.as_deref(), new_id) {
            Plan::Unchanged(id) => return sender.confirm_unchanged(id).await.map(|()| 0),
            Plan::Resume(pass, position) => (pass, Some(position)),
            Plan::Begin(pass) => {
                for bitmaps in self.bitmaps.values_mut() {
                    bitmaps.insert(pass.id, BTreeSet::new());
                }
                self.history.insert(pass.id, self.content());
                (pass, None)
            }
        };

        let mut disks = Vec::new();
        for disk in &pass.disks {
            let base = pass.base.filter(|_| !disk.is_compared());
            let dirty = base.map(|base| to_ranges(&self.bitmaps[&disk.name][&base]));
            let source = Arc::new(View(self.disks[&disk.name].clone().into()));
            disks.push(SourceDisk { source, dirty });
        }

        let is_new = status.point.and_then(|point| point.firmware) != digest;
        let firmware = self.firmware.clone().filter(|_| is_new).map(Bytes::from);
        let throttle = tokio::sync::Mutex::new(Throttle::new(None));
        let sent = sender.send(&pass, resume_at, disks, firmware, &throttle, async { Ok(()) });
        Ok(sent.await?.0 as usize)
    }

    fn content(&self) -> Content {
        Content { disks: self.disks.clone(), firmware: self.firmware.clone() }
    }

    fn open_replica(&self) -> impl Future<Output = Result<Replica>> + use<> {
        let mut disks = BTreeMap::new();
        for (name, volume) in &self.volumes {
            let open = (!self.is_held).then(|| Box::new(volume.clone()) as Box<dyn OpenDisk>);
            disks.insert(
                name.clone(),
                ReplicaDisk { volume: volume.uid, open, size: volume.size(), is_encrypted: false },
            );
        }
        Replica::open(Box::new(self.journal.clone()), self.journal.uid, disks, None)
    }

    /// Asserts that the standby holds the source's content at its point, and returns the point's ID.
    pub async fn check(&self) -> Option<Uuid> {
        let mut replica = self.open_replica().await.unwrap();
        replica.apply().await.unwrap();
        let point = replica.point()?;

        let expected = &self.history[&point.id];
        assert!(point.disks.keys().eq(expected.disks.keys()));
        for (name, content) in &expected.disks {
            assert!(self.standby_content(name).starts_with(content), "disk {name} is torn");
        }
        assert_eq!(replica.firmware().await.unwrap().as_deref(), expected.firmware.as_deref());
        Some(point.id)
    }

    pub async fn assert_current(&self) {
        let id = self.check().await.unwrap();
        assert!(self.history[&id] == self.content(), "the point is not the newest content");
    }

    /// Two cycles without faults are enough from any state.
    pub async fn converge(&mut self) {
        for _ in 0..2 {
            self.cycle(Fault::None).await.unwrap();
        }
        self.assert_current().await;
    }
}

fn to_ranges(blocks: &BTreeSet<usize>) -> Vec<Range<u64>> {
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for start in blocks.iter().map(|block| (block * BLOCK) as u64) {
        match ranges.last_mut() {
            Some(last) if last.end == start => last.end += BLOCK as u64,
            _ => ranges.push(start..start + BLOCK as u64),
        }
    }
    ranges
}

/// The source's and the standby's ends of a link.
fn link(fault: Fault) -> (DuplexStream, DuplexStream) {
    let Fault::CutLink(bytes) = fault else { return tokio::io::duplex(1 << 16) };

    let (source_end, near) = tokio::io::duplex(1 << 16);
    let (far, standby_end) = tokio::io::duplex(1 << 16);
    tokio::spawn(async move {
        let (near_reader, mut near_writer) = tokio::io::split(near);
        let (mut far_reader, mut far_writer) = tokio::io::split(far);
        let mut limited = near_reader.take(bytes as u64);
        tokio::select! {
            _ = tokio::io::copy(&mut limited, &mut far_writer) => {}
            _ = tokio::io::copy(&mut far_reader, &mut near_writer) => {}
        }
    });
    (source_end, standby_end)
}

/// The parts of a range that are not zero, in units of 64 KiB.
fn allocated(content: &[u8], range: Range<u64>) -> Vec<Range<u64>> {
    let zeros = vec![0; 1 << 16];
    let has_data =
        |part: &Range<u64>| !zeros.starts_with(&content[part.start as usize..part.end as usize]);
    let parts = range.clone().step_by(1 << 16).map(|start| start..range.end.min(start + (1 << 16)));
    parts.filter(has_data).collect()
}

struct View(Bytes);

#[async_trait]
impl BlockSource for View {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    async fn read_at(&self, offset: u64, length: usize) -> novacron_backup::Result<Bytes> {
        Ok(self.0.slice(offset as usize..offset as usize + length))
    }

    async fn allocated(&self, range: Range<u64>) -> novacron_backup::Result<Vec<Range<u64>>> {
        Ok(allocated(&self.0, range))
    }
}

#[derive(Clone)]
struct Volume {
    uid: Uuid,
    state: Arc<Mutex<VolumeState>>,
    fault: Arc<Mutex<Fault>>,
}

struct VolumeState {
    content: Vec<u8>,
    /// The offset and the old content of each write since the last flush.
    undo: Vec<(usize, Vec<u8>)>,
}

impl Volume {
    fn new(size: usize, fault: &Arc<Mutex<Fault>>) -> Self {
        let state = VolumeState { content: vec![0; size], undo: Vec::new() };
        Self { uid: Uuid::now_v7(), state: Arc::new(Mutex::new(state)), fault: Arc::clone(fault) }
    }

    /// Each unflushed write is kept, lost or torn.
    fn lose_power(&self, random: &mut fastrand::Rng) {
        let state = &mut *self.state.lock();
        for (offset, old) in state.undo.drain(..).rev() {
            let lost = [0, old.len(), random.usize(0..=old.len())][random.usize(0..3)];
            state.content[offset..][..lost].copy_from_slice(&old[..lost]);
        }
    }

    fn count_operation(&self, needs_space: bool) -> Result<()> {
        match &mut *self.fault.lock() {
            Fault::PowerFailureAfter(0) => return Err(Error::unavailable("the power has failed")),
            Fault::FullAfter(0) if needs_space => {
                return Err(Error::new(Code::StorageFull, "the pool is full"));
            }
            Fault::PowerFailureAfter(left) | Fault::FullAfter(left) => {
                *left = left.saturating_sub(1);
            }
            Fault::None | Fault::CutLink(_) => {}
        }
        Ok(())
    }
}

#[async_trait]
impl OpenDisk for Volume {
    fn size(&self) -> u64 {
        self.state.lock().content.len() as u64
    }

    async fn read(&self, range: Range<u64>) -> Result<Bytes> {
        let state = self.state.lock();
        Ok(Bytes::copy_from_slice(&state.content[range.start as usize..range.end as usize]))
    }

    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        Ok(allocated(&self.state.lock().content, range))
    }

    async fn write(&self, offset: u64, data: Bytes) -> Result<()> {
        let is_header = self.size() == JOURNAL_BYTES as u64 && offset < 2 << 20;
        self.count_operation(!is_header)?;

        let state = &mut *self.state.lock();
        let target = &mut state.content[offset as usize..][..data.len()];
        state.undo.push((offset as usize, target.to_vec()));
        target.copy_from_slice(&data);
        Ok(())
    }

    async fn write_zeros(&self, range: Range<u64>) -> Result<()> {
        self.write(range.start, vec![0; (range.end - range.start) as usize].into()).await
    }

    async fn flush(&self) -> Result<()> {
        self.count_operation(false)?;
        self.state.lock().undo.clear();
        Ok(())
    }

    async fn close(self: Box<Self>) {}
}
