//! Reads Proxmox VE's backup archives (`vma_spec.txt` of pve-qemu) from start to end.
//!
//! A header with the VM's configuration and its drives is followed by extents. Each lists up to 59
//! clusters of any drives, in any order, and then has those of their blocks that are not zeros.
//! Numbers are big-endian, except for the lengths of the header's blobs.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::ops::Range;

use md5::{Digest, Md5};

use crate::{Error, Result};

pub const MAGIC: &[u8] = b"VMA\0";
const EXTENT_MAGIC: &[u8] = b"VMAE";
const UUID: Range<usize> = 8..24;
const HEADER_CHECKSUM: Range<usize> = 32..48;
const CONFIG_NAMES: usize = 2044;
const CONFIG_DATA: usize = 3068;
const DRIVES: usize = 4096;
const FIXED_HEADER: usize = 12 << 10;
const HEADER_MAX: usize = 32 << 20;
const EXTENT_HEADER: usize = 512;
const EXTENT_CHECKSUM: Range<usize> = 24..40;
const BLOCK: usize = 4096;
const CLUSTER: u64 = 64 << 10;
/// Cluster numbers have 32 bits.
const DRIVE_BYTES_MAX: u64 = CLUSTER << 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drive {
    /// Where the configuration has it, such as `scsi0`.
    pub slot: String,
    pub size: u64,
    id: u8,
}

/// An archive whose header has been read.
pub struct Archive<R> {
    input: R,
    uuid: Vec<u8>,
    /// The text of the VM's `.conf`.
    pub configuration: String,
    pub drives: Vec<Drive>,
    /// The clusters that have been read, in the order of `drives`.
    clusters: Vec<ClusterTally>,
}

/// Checks that a drive's cluster numbers are a permutation of `0..count`, in constant memory. A
/// bitmap would take up to 512 MiB for each drive.
///
/// A sum of hashes does not depend on their order. The hash has a random key, so any other list of
/// numbers has the same sum only with negligible probability.
#[derive(Clone, Default)]
struct ClusterTally {
    hasher: RandomState,
    count: u64,
    /// The sum of the hashes of the recorded numbers.
    sum: u128,
    /// The sum of the hashes of `0..count`.
    expected_sum: u128,
}

impl ClusterTally {
    fn record(&mut self, cluster: u64) {
        self.sum += u128::from(self.hasher.hash_one(cluster));
        self.expected_sum += u128::from(self.hasher.hash_one(self.count));
        self.count += 1;
    }

    fn is_permutation(&self) -> bool {
        self.sum == self.expected_sum
    }
}

/// A part of a drive that is not zeros.
pub struct Run {
    /// The position in [`Archive::drives`].
    pub drive: usize,
    pub offset: u64,
    pub data: Vec<u8>,
}

fn damaged(problem: &str) -> Error {
    Error::new(format!("the VMA archive is damaged: {problem}"))
        .hint("compare it with the original")
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to `map_err`")]
fn unreadable(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged("it is truncated"),
        _ => damaged(&error.to_string()),
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

fn position(header: &[u8], at: usize) -> usize {
    usize::try_from(number(&header[at..at + 4])).unwrap_or(usize::MAX)
}

/// A checksum covers its header with zeros in its own place.
fn check_sum(header: &mut [u8], place: Range<usize>) -> Result<()> {
    let stated = header[place.clone()].to_vec();
    header[place].fill(0);
    if Md5::digest(header)[..] == stated {
        Ok(())
    } else {
        Err(damaged("a checksum does not match"))
    }
}

impl<R: Read> Archive<R> {
    /// Reads and verifies the header, with the VM's configuration and its drives.
    pub fn open(mut input: R) -> Result<Self> {
        let mut header = vec![0; FIXED_HEADER];
        input.read_exact(&mut header).map_err(unreadable)?;
        if !header.starts_with(MAGIC) || number(&header[4..8]) != 1 {
            return Err(Error::new("this is not a VMA archive of version 1"));
        }

        let [blobs, blobs_size, size] = [48, 52, 56].map(|at| position(&header, at));
        if !(FIXED_HEADER..=HEADER_MAX).contains(&size) {
            return Err(damaged("its header has an impossible size"));
        }
        header.resize(size, 0);
        input.read_exact(&mut header[FIXED_HEADER..]).map_err(unreadable)?;
        check_sum(&mut header, HEADER_CHECKSUM)?;

        let blobs = header.get(blobs..blobs.saturating_add(blobs_size)).unwrap_or_default();
        let text = |pointer_at: usize| {
            let blob = blobs.get(Some(position(&header, pointer_at)).filter(|at| *at > 0)?..)?;
            let (length, rest) = blob.split_first_chunk()?;
            let text = String::from_utf8_lossy(rest.get(..u16::from_le_bytes(*length).into())?);
            Some(text.trim_end_matches('\0').to_owned())
        };

        let is_vm = |number: &usize| {
            text(CONFIG_NAMES + 4 * number).is_some_and(|name| name == "qemu-server.conf")
        };
        let configuration = (0..256).find(is_vm).and_then(|number| text(CONFIG_DATA + 4 * number));
        let configuration =
            configuration.ok_or_else(|| damaged("it has no configuration of a VM"))?;

        let drive = |id: u8| {
            let at = DRIVES + 32 * usize::from(id);
            let slot = text(at)?.trim_start_matches("drive-").to_owned();
            Some(Drive { slot, size: number(&header[at + 8..at + 16]), id })
        };
        let drives: Vec<_> = (1..=u8::MAX).filter_map(drive).collect();
        if drives.iter().any(|drive| drive.size > DRIVE_BYTES_MAX) {
            return Err(damaged("a drive has an impossible size"));
        }

        let clusters = vec![ClusterTally::default(); drives.len()];
        Ok(Self { input, uuid: header[UUID].to_vec(), configuration, drives, clusters })
    }

    /// The data of the next extent; `None` after the last one, if each cluster came exactly once.
    pub fn next_extent(&mut self) -> Result<Option<Vec<Run>>> {
        let mut header = Vec::with_capacity(EXTENT_HEADER);
        (&mut self.input)
            .take(EXTENT_HEADER as u64)
            .read_to_end(&mut header)
            .map_err(unreadable)?;
        if header.is_empty() {
            return self.check_complete().map(|()| None);
        }

        if header.len() < EXTENT_HEADER {
            return Err(damaged("it is truncated"));
        }
        if !header.starts_with(EXTENT_MAGIC) || header[UUID] != self.uuid {
            return Err(damaged("an extent belongs to no archive or to another one"));
        }
        check_sum(&mut header, EXTENT_CHECKSUM)?;

        let mut runs = Vec::new();
        for entry in header[EXTENT_CHECKSUM.end..].chunks(8).filter(|entry| entry[3] != 0) {
            self.read_cluster(entry[3], number(&entry[4..]), number(&entry[..2]), &mut runs)?;
        }
        Ok(Some(runs))
    }

    /// `mask` has a bit for each block that is stored, the lowest for the first.
    fn read_cluster(&mut self, id: u8, cluster: u64, mask: u64, runs: &mut Vec<Run>) -> Result<()> {
        let drive = self.drives.iter().position(|drive| drive.id == id);
        let drive = drive.ok_or_else(|| damaged("a cluster belongs to no drive"))?;
        let size = self.drives[drive].size;
        // The saved memory of a suspended VM is a drive without a size.
        if cluster * CLUSTER >= size && size > 0 {
            return Err(damaged("a cluster is outside its drive"));
        }

        self.clusters[drive].record(cluster);
        for block in (0..16).filter(|block| mask >> block & 1 == 1) {
            let mut data = [0; BLOCK];
            self.input.read_exact(&mut data).map_err(unreadable)?;

            // A drive may end inside its last cluster.
            let offset = cluster * CLUSTER + block * BLOCK as u64;
            let inside =
                usize::try_from(size.saturating_sub(offset)).map_or(BLOCK, |left| left.min(BLOCK));
            match runs.last_mut() {
                _ if inside == 0 => {}
                Some(run) if run.drive == drive && run.offset + run.data.len() as u64 == offset => {
                    run.data.extend(&data[..inside]);
                }
                _ => runs.push(Run { drive, offset, data: data[..inside].to_vec() }),
            }
        }
        Ok(())
    }

    fn check_complete(&self) -> Result<()> {
        for (drive, clusters) in self.drives.iter().zip(&self.clusters) {
            if clusters.count < drive.size.div_ceil(CLUSTER) {
                return Err(damaged("it is truncated"));
            }
            // A drive without a size is saved memory, whose data is not used.
            if drive.size > 0 && !clusters.is_permutation() {
                return Err(damaged("a cluster is repeated"));
            }
        }
        Ok(())
    }
}
