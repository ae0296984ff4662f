//! What a disk holds, in a form that is short enough for an error message.

use std::ops::Range;

const MIB: usize = 1 << 20;
const SIZE_MAX_MIB: usize = 4;
const PARTS_PER_MIB: usize = 2;
/// Parts begin and end inside of sectors, and have holes between them.
const PART_OFFSET: usize = 777;
const PART_LENGTH: usize = 130_001;

/// Each part of a disk is filled with one byte, and the rest is zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Content {
    pub mib: usize,
    parts: [u8; SIZE_MAX_MIB * PARTS_PER_MIB],
}

impl Content {
    pub const EMPTY: Self = Self { mib: 1, parts: [0; SIZE_MAX_MIB * PARTS_PER_MIB] };
    /// That of the image that some volumes are created from.
    pub const IMAGE: Self = Self { mib: 1, parts: [17, 18, 0, 0, 0, 0, 0, 0] };

    pub fn parse(disk: &[u8]) -> Result<Self, String> {
        let mut content = Self::EMPTY.grown_to(disk.len() / MIB);
        if disk.len() != content.mib * MIB {
            return Err(format!("its size is {} bytes", disk.len()));
        }

        for part in 0..content.mib * PARTS_PER_MIB {
            content.fill(part, disk[range_of(part).start]);
        }
        if disk == content.bytes() {
            Ok(content)
        } else {
            Err("nobody wrote these bytes".to_owned())
        }
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut disk = vec![0; self.mib * MIB];
        for part in 0..self.mib * PARTS_PER_MIB {
            disk[range_of(part)].copy_from_slice(&vec![self.parts[part]; PART_LENGTH]);
        }
        disk
    }

    /// Fills the part that `choice` selects, and returns its place on the disk.
    pub fn fill(&mut self, choice: usize, byte: u8) -> Range<usize> {
        let part = choice % (self.mib * PARTS_PER_MIB);
        self.parts[part] = byte;
        range_of(part)
    }

    pub fn grown_to(self, mib: usize) -> Self {
        Self { mib: mib.clamp(self.mib, SIZE_MAX_MIB), ..self }
    }
}

fn range_of(part: usize) -> Range<usize> {
    let start = part * MIB / PARTS_PER_MIB + PART_OFFSET;
    start..start + PART_LENGTH
}
