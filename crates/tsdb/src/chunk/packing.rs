//! Bit-packs unsigned integers in small groups, so that one large value widens only its group.

use crate::encoding::Decoder;
use crate::{Error, Result};

const GROUP: usize = 8;
/// Set in a group's first byte if a second byte gives the number of omitted trailing zero bits.
const SHIFTED: u8 = 0x80;
/// A first byte above 64 and below [`SHIFTED`] stands for that many groups of zeros, minus 64.
const ZERO_GROUPS_MAX: usize = 63;

/// Appends `values` to `out`, each group with a header that gives its width in bits.
pub fn pack(values: &[u64], out: &mut Vec<u8>) {
    let mut groups = values.chunks(GROUP).peekable();
    while let Some(group) = groups.next() {
        let used_bits = group.iter().fold(0, |bits, value| bits | value);
        if used_bits == 0 {
            let is_zero = |group: &&[u64]| group.iter().all(|value| *value == 0);
            let more = std::iter::from_fn(|| groups.next_if(is_zero)).take(ZERO_GROUPS_MAX - 1);
            out.push((65 + more.count()).to_le_bytes()[0]);
            continue;
        }

        // A shift costs a header byte, which omitting one bit of eight values would only just
        // repay.
        let shift = Some(used_bits.trailing_zeros()).filter(|shift| *shift > 1).unwrap_or(0);
        let width = 64 - used_bits.leading_zeros() - shift;
        match shift {
            0 => out.push(width.to_le_bytes()[0]),
            _ => out.extend([width.to_le_bytes()[0] | SHIFTED, shift.to_le_bytes()[0]]),
        }

        let mut pending = 0_u128;
        let mut pending_bits = 0;
        for value in group {
            pending |= u128::from(value >> shift) << pending_bits;
            pending_bits += width;
            while pending_bits >= 8 {
                out.push(pending.to_le_bytes()[0]);
                pending >>= 8;
                pending_bits -= 8;
            }
        }
        if pending_bits > 0 {
            out.push(pending.to_le_bytes()[0]);
        }
    }
}

/// Calls `store` with each of `targets` and the next packed value.
#[inline]
pub fn unpack<T>(
    from: &mut Decoder<'_>,
    mut targets: &mut [T],
    mut store: impl FnMut(&mut T, u64),
) -> Result<()> {
    while !targets.is_empty() {
        let first = from.byte()?;
        let zero_groups = if first < SHIFTED { usize::from(first.saturating_sub(64)) } else { 0 };
        let length = targets.len().min(GROUP * zero_groups.max(1));
        let (group, rest) = targets.split_at_mut(length);
        targets = rest;

        if zero_groups > 0 {
            for target in group {
                store(target, 0);
            }
            continue;
        }

        let width = usize::from(first & !SHIFTED);
        let shift = if first >= SHIFTED { usize::from(from.byte()?) } else { 0 };
        if width == 0 || width + shift > 64 {
            return Err(Error::Corrupt("a chunk has an invalid bit width"));
        }

        let packed = from.take((length * width).div_ceil(8))?;
        // The padding lets every value be read as 16 bytes, also the last one.
        let mut padded = [0; GROUP * 8 + 16];
        padded[..packed.len()].copy_from_slice(packed);
        let mask = u64::MAX >> (64 - width);
        for (index, target) in group.iter_mut().enumerate() {
            let bit = index * width;
            let window = padded[bit / 8..].first_chunk().copied().unwrap_or_default();
            #[expect(clippy::cast_possible_truncation, reason = "a value has at most 64 bits")]
            let value = (u128::from_le_bytes(window) >> (bit % 8)) as u64;
            store(target, (value & mask) << shift);
        }
    }
    Ok(())
}
