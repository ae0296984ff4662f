//! Reads the frames of one segment and classifies what follows them: unused space, a torn write, or
//! corruption. Pure; the input is a whole segment file.

use std::ops::Range;

use super::frame::{self, FORMAT, HEADER, Header, Kind, SECTOR};

/// The frames of a segment.
#[derive(Debug, Default)]
pub struct Scan {
    pub frames: Vec<Found>,
    /// Where the next frame goes.
    pub end: usize,
    /// Parts of an unfinished write follow `end`; they must be zeroed.
    pub torn: bool,
}

#[derive(Debug, Clone)]
pub struct Found {
    pub kind: Kind,
    pub index: u64,
    pub payload: Range<usize>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Fault {
    Damaged { offset: usize, why: &'static str },
    Format { found: u8 },
}

/// Scans segment `number`. Only the segment that was written last may end in a torn write.
pub fn scan(bytes: &[u8], number: u32, is_last: bool) -> Result<Scan, Fault> {
    let mut scan = Scan::default();
    loop {
        let header = match frame_at(bytes, scan.end, number) {
            Ok(header) => header,
            Err(invalid) => {
                scan.torn = is_torn(bytes, scan.end, &invalid, number, is_last)?;
                return Ok(scan);
            }
        };

        if header.format != FORMAT {
            return Err(Fault::Format { found: header.format });
        }
        let Some(kind) = header.kind() else {
            return Err(Fault::Damaged { offset: scan.end, why: "unknown kind of frame" });
        };

        let payload_start = scan.end + HEADER;
        let payload = payload_start..payload_start + header.len as usize;
        scan.end += frame::size(header.len as usize);
        scan.frames.push(Found { kind, index: header.index, payload });
    }
}

/// Why there is no valid frame at an offset.
struct InvalidFrame {
    why: &'static str,
    /// The invalid bytes: the header, or else the payload.
    extent: Range<usize>,
}

/// The header of the frame at `offset`, if the frame is intact and belongs to segment `number`.
fn frame_at(bytes: &[u8], offset: usize, number: u32) -> Result<Header, InvalidFrame> {
    let body = offset + HEADER;
    let bad_header = |why| InvalidFrame { why, extent: offset..body.min(bytes.len()) };
    let rest = bytes.get(offset..).unwrap_or_default();
    let header = Header::read(rest).ok_or_else(|| bad_header("checksum of a header"))?;
    if header.segment != number {
        return Err(bad_header("a frame of another segment"));
    }

    let end = body + header.len as usize;
    let payload = bytes.get(body..end).ok_or_else(|| bad_header("a frame that is too long"))?;
    if crc32fast::hash(payload) != header.payload_crc {
        return Err(InvalidFrame { why: "checksum", extent: body..end });
    }
    Ok(header)
}

/// Classifies the bytes after the last valid frame: `false` if unused, `true` if a torn write.
fn is_torn(
    bytes: &[u8],
    offset: usize,
    invalid: &InvalidFrame,
    number: u32,
    is_last: bool,
) -> Result<bool, Fault> {
    let rest = bytes.get(offset..).unwrap_or_default();
    if is_zero(rest) {
        return Ok(false);
    }

    // A torn write is discarded, so anything that may have been acknowledged must count as damage.
    let is_unfinished_write =
        is_last && !was_durable(bytes, offset, number) && has_hole(bytes, &invalid.extent);
    if !is_unfinished_write {
        return Err(Fault::Damaged { offset, why: invalid.why });
    }
    Ok(true)
}

/// Whether a later frame proves that the bytes at `offset` had been synced.
fn was_durable(bytes: &[u8], byte_offset: usize, number: u32) -> bool {
    let later = (byte_offset + HEADER..bytes.len()).step_by(HEADER);
    later
        .filter_map(|offset| Header::read(&bytes[offset..]))
        .any(|header| header.segment == number && header.durable as usize > byte_offset)
}

/// Whether the invalid header or payload at `extent` of the segment `bytes` looks like a torn write
/// rather than corruption.
///
/// Segments are filled with zeros in advance. So a torn write leaves a hole: a sector that is still
/// zero, at least from some byte on to its end.
fn has_hole(bytes: &[u8], extent: &Range<usize>) -> bool {
    /// Fewer zeros than these at the end of a sector may be a flipped byte.
    const MIN_ZERO_RUN: usize = 8;

    let mut start = extent.start;
    while start < extent.end {
        let sector_end = (start / SECTOR + 1) * SECTOR;
        let sector = &bytes[start..sector_end.min(bytes.len())];
        let trailing_zeros = sector.iter().rev().take_while(|byte| **byte == 0).count();

        // Zeros after the extent's end prove nothing about it.
        let bytes_after_extent = (start + sector.len()).saturating_sub(extent.end);
        let zeros_in_extent = trailing_zeros.saturating_sub(bytes_after_extent);

        // The extent may end only a few bytes into a hole. So a shorter run counts if the zeros
        // continue: they fill the whole sector, or the rest of the segment.
        let sector_is_zero = start.is_multiple_of(SECTOR) && trailing_zeros == sector.len();
        let rest_is_zero = || is_zero(&bytes[extent.end.min(bytes.len())..]);
        if zeros_in_extent >= MIN_ZERO_RUN
            || (zeros_in_extent > 0 && (sector_is_zero || rest_is_zero()))
        {
            return true;
        }
        start = sector_end;
    }
    false
}

/// Compares in words: segments are megabytes of zeros.
pub fn is_zero(bytes: &[u8]) -> bool {
    let (words, tail) = bytes.as_chunks::<16>();
    words.iter().all(|word| u128::from_ne_bytes(*word) == 0) && tail.iter().all(|byte| *byte == 0)
}
