//! What the writer does to each region of the disk, and what the region must then hold.
//!
//! A region consists of parts, and a part of slots. Each step works on the next part, and a pass has
//! one step for each part. The first pass fills the region with data. In each later step, all of the
//! region's actions run at the same time, each on another slot of the part. The slots move on by one
//! with each pass, so each slot meets the actions in their order.
//!
//! The content of a region therefore depends only on the number of steps. That number can be read
//! from the data, so a copy of the disk can be checked without knowing when it was made.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

pub const SECTOR_BYTES: usize = 512;
const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// The number of subclusters in a qcow2 cluster that has them.
const SUBCLUSTERS: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Data,
    /// An ordinary write of a buffer of zeros, which QEMU may detect.
    Zeros,
    /// The disk's command to write zeros, if it has one.
    ZeroOut,
    /// Leaves the slot's content undefined.
    Trim,
}

#[derive(Debug)]
pub struct Region {
    pub name: &'static str,
    start: usize,
    pub parts: usize,
    /// The number of slots in a part; a multiple of the number of actions.
    slots: usize,
    pub slot_bytes: usize,
    pub actions: &'static [Action],
    /// The time between two steps.
    pub pause: Duration,
}

/// The regions for a cluster size of up to 2 MiB. They lie between 16 and 64 MiB.
pub fn regions(cluster_bytes: usize) -> [Region; 3] {
    // After a snapshot, the first write to a cluster copies it. The other writes arrive meanwhile.
    let slot_bytes = (cluster_bytes / SUBCLUSTERS).max(4 * KIB);
    let race = Region {
        name: "race",
        start: 16 * MIB,
        parts: 16 * MIB / (SUBCLUSTERS * slot_bytes),
        slots: SUBCLUSTERS,
        slot_bytes,
        actions: &[Action::Data, Action::Zeros, Action::Data, Action::ZeroOut],
        pause: Duration::from_millis(2),
    };

    // In the other regions, the next pass would hide a write that a dirty bitmap has missed.
    let slow = Region {
        name: "slow",
        start: 32 * MIB,
        parts: 128,
        slots: 1,
        slot_bytes: 64 * KIB,
        actions: &[Action::Data],
        pause: Duration::from_millis(500),
    };

    // Each trim covers a whole cluster, and shares another one with the data next to it.
    let trim = Region {
        name: "trim",
        start: 40 * MIB,
        parts: 2,
        slots: 2,
        slot_bytes: 2 * cluster_bytes + 4 * KIB,
        actions: &[Action::Data, Action::Trim],
        pause: Duration::from_millis(10),
    };
    [race, slow, trim]
}

/// The eight bytes that fill a sector of data: its number and the pass that wrote it.
fn stamp(offset: usize, pass: usize) -> [u8; 8] {
    ((pass << 32) | (offset / SECTOR_BYTES)).to_le_bytes()
}

/// The pass that wrote a sector, if it holds data that belongs at this offset.
fn pass_of(sector: &[u8], offset: usize) -> Option<usize> {
    let word = *sector.first_chunk()?;
    let pass = usize::from_le_bytes(word) >> 32;
    (word == stamp(offset, pass)).then_some(pass)
}

/// Fills a buffer with the data that a pass writes at this offset.
pub fn fill(buffer: &mut [u8], offset: usize, pass: usize) {
    for (index, sector) in buffer.chunks_mut(SECTOR_BYTES).enumerate() {
        sector.as_chunks_mut().0.fill(stamp(offset + index * SECTOR_BYTES, pass));
    }
}

impl Region {
    pub fn range(&self) -> Range<usize> {
        self.start..self.start + self.parts * self.part_bytes()
    }

    pub fn part_bytes(&self) -> usize {
        self.slots * self.slot_bytes
    }

    /// The offset of the part that a step works on.
    pub fn part_offset(&self, step: usize) -> usize {
        self.start + step % self.parts * self.part_bytes()
    }

    /// The offset of the slot that the action with this index works on in a step.
    pub fn slot_offset(&self, step: usize, action: usize) -> usize {
        let lag = action * self.slots / self.actions.len();
        let slot = (step / self.parts + self.slots - lag) % self.slots;
        self.part_offset(step) + slot * self.slot_bytes
    }

    /// The last action on the slot at this offset within the first `steps`, and its pass.
    fn last_action(&self, offset: usize, steps: usize) -> (Action, usize) {
        let part = (offset - self.start) / self.part_bytes();
        let passes = (steps + self.parts - 1 - part) / self.parts;

        for pass in (1..passes).rev() {
            let step = pass * self.parts + part;
            for (index, action) in self.actions.iter().enumerate() {
                if self.slot_offset(step, index) == offset {
                    return (*action, pass);
                }
            }
        }
        (Action::Data, 0)
    }

    /// Checks whole slots that were read from `offset`. Each sector must be as after one of these
    /// numbers of steps.
    pub fn verify(
        &self,
        bytes: &[u8],
        offset: usize,
        steps: RangeInclusive<usize>,
    ) -> Result<(), String> {
        for (index, slot) in bytes.chunks(self.slot_bytes).enumerate() {
            let slot_at = offset + index * self.slot_bytes;
            let allowed: Vec<_> =
                steps.clone().map(|steps| self.last_action(slot_at, steps)).collect();

            for (index, sector) in slot.chunks(SECTOR_BYTES).enumerate() {
                let at = slot_at + index * SECTOR_BYTES;
                if !allowed.iter().any(|(action, pass)| is_result_of(sector, at, *action, *pass)) {
                    let (action, pass) = allowed[0];
                    return Err(format!(
                        "region {}: after {action:?} in pass {pass}, the sector at byte {at} has {}",
                        self.name,
                        describe(sector, at)
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that the whole region is as it was at one instant, and returns the number of steps that
    /// had written data by then.
    pub fn verify_copy(&self, bytes: &[u8]) -> Result<usize, String> {
        let mut last_step = 0;
        for (index, sector) in bytes.chunks(SECTOR_BYTES).enumerate() {
            let at = index * SECTOR_BYTES;
            if let Some(pass) = pass_of(sector, self.start + at) {
                last_step = last_step.max(pass * self.parts + at / self.part_bytes());
            }
        }

        // That step may be incomplete. Or the next one has begun, and has written no data yet.
        self.verify(bytes, self.start, last_step..=last_step + 2)?;
        Ok(last_step + 1)
    }
}

fn is_result_of(sector: &[u8], offset: usize, action: Action, pass: usize) -> bool {
    let expected = match action {
        Action::Data => stamp(offset, pass),
        Action::Zeros | Action::ZeroOut => [0; 8],
        Action::Trim => return true,
    };
    sector.as_chunks().0.iter().all(|word| *word == expected)
}

fn describe(sector: &[u8], offset: usize) -> String {
    match pass_of(sector, offset) {
        Some(pass) => format!("data of pass {pass}"),
        None => format!("the bytes {:02x?}…", &sector[..8]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: Region = Region {
        name: "test",
        start: MIB,
        parts: 8,
        slots: 4,
        slot_bytes: SECTOR_BYTES,
        actions: &[Action::Data, Action::Zeros],
        pause: Duration::ZERO,
    };

    /// The region after 30 steps, without the action of one step and index.
    fn written_without(lost: Option<(usize, usize)>) -> Vec<u8> {
        let mut bytes = vec![0; REGION.range().len()];
        fill(&mut bytes, REGION.start, 0);

        for step in REGION.parts..30 {
            for (index, action) in REGION.actions.iter().enumerate() {
                let offset = REGION.slot_offset(step, index);
                let slot = &mut bytes[offset - REGION.start..][..REGION.slot_bytes];
                match action {
                    _ if lost == Some((step, index)) => {}
                    Action::Data => fill(slot, offset, step / REGION.parts),
                    _ => slot.fill(0),
                }
            }
        }
        bytes
    }

    #[test]
    fn a_copy_may_lack_a_part_of_its_last_step() {
        assert_eq!(REGION.verify_copy(&written_without(None)), Ok(30));
        assert_eq!(REGION.verify_copy(&written_without(Some((29, 1)))), Ok(30));
        assert_eq!(REGION.verify_copy(&written_without(Some((29, 0)))), Ok(29));
    }

    #[test]
    fn a_copy_that_lacks_an_earlier_write_is_refused() {
        for (index, action) in ["Data", "Zeros"].into_iter().enumerate() {
            let error = REGION.verify_copy(&written_without(Some((28, index)))).unwrap_err();
            assert!(error.contains(&format!("after {action} in pass 3")), "{error}");
        }
    }
}
