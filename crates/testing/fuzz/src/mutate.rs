//! Derives damaged inputs from valid samples, without knowing their format.

use std::ops::Range;

use fastrand::Rng;

const MUTATIONS_MAX: usize = 4;
/// A mutation starts at most this far from a byte that is not zero. Most of a disk image is zeros
/// that no parser reads, but a field that is zero lies near others that are not.
const WINDOW_BYTES: usize = 16;
const PIECE_MAX: usize = 256;
/// Pieces of text start and end at these.
const DELIMITERS: &[u8] = b"\n <>,;\"={}[]";
/// Decimal numbers at which arithmetic and conversions overflow.
const NUMBERS: [&str; 12] = [
    "0",
    "-1",
    "256",
    "65536",
    "2147483648",
    "4294967295",
    "9223372036854775807",
    "-9223372036854775808",
    "18446744073709551615",
    "99999999999999999999999",
    "1e308",
    "0.000000000000000000000000000000000000000001",
];
/// Text that breaks assumptions about the length of a character, quotes and lines.
const TEXTS: [&str; 8] = ["é", "年", "\u{1f4be}", "\u{feff}", "\0", "\"", "\r", "\n"];

pub struct Mutator<'a> {
    samples: &'a [&'a [u8]],
    /// For each sample, the starts of the ranges of [`WINDOW_BYTES`] bytes that are not all zeros.
    anchors: Vec<Vec<usize>>,
    input_max: usize,
}

impl<'a> Mutator<'a> {
    pub fn new(samples: &'a [&'a [u8]], input_max: usize) -> Self {
        let anchors = samples.iter().map(|sample| {
            let ranges = sample.chunks(WINDOW_BYTES).enumerate();
            let with_data = ranges.filter(|(_, bytes)| **bytes != [0; WINDOW_BYTES]);
            with_data.map(|(number, _)| number * WINDOW_BYTES).collect()
        });
        Self { samples, anchors: anchors.collect(), input_max }
    }

    /// The same seed gives the same input.
    pub fn generate(&self, seed: u64) -> Vec<u8> {
        let mut rng = Rng::with_seed(seed);
        let sample = rng.usize(..self.samples.len());
        let mut input = self.samples[sample].to_vec();
        for _ in 0..rng.usize(1..=MUTATIONS_MAX) {
            let anchor = rng.choice(&self.anchors[sample]).copied().unwrap_or(0);
            let offset = rng.usize(..2 * WINDOW_BYTES);
            let at = (anchor + offset).saturating_sub(WINDOW_BYTES / 2).min(input.len());
            self.mutate(&mut rng, &mut input, at);
        }
        input.truncate(self.input_max);
        input
    }

    fn mutate(&self, rng: &mut Rng, input: &mut Vec<u8>, at: usize) {
        match rng.u8(..16) {
            0 | 1 => {
                let flipped = input.get(at).map(|byte| byte ^ (1 << rng.u8(..8)));
                overwrite(input, at, flipped.as_slice());
            }
            2 => overwrite(input, at, &[rng.u8(..)]),
            3..=6 => overwrite_integer(rng, input, at),
            7 => replace(input, at..input.len().min(at + 1), &leb128(extreme_integer(rng, 64))),
            8 | 9 => replace_decimal(rng, input, at),
            10 => replace(input, at..at, TEXTS[rng.usize(..TEXTS.len())].as_bytes()),
            11 => input.truncate(at),
            12 => {
                let piece = piece_at(rng, input, at);
                replace(input, piece, &[]);
            }
            13 => {
                let other = self.samples[rng.usize(..self.samples.len())];
                let start = rng.usize(..=other.len());
                let place = piece_at(rng, input, at).start;
                replace(input, place..place, &other[piece_at(rng, other, start)]);
            }
            _ => self.repeat_piece(rng, input, at),
        }
    }

    /// Makes a list or a value long. Half of the time, the copies get different numbers.
    fn repeat_piece(&self, rng: &mut Rng, input: &mut Vec<u8>, at: usize) {
        let range = piece_at(rng, input, at);
        let piece = &input[range.clone()];
        if piece.is_empty() {
            return;
        }
        // Large inputs are slow, so they are rare.
        let bits_max = self.input_max.ilog2();
        let bytes = 1_usize << rng.u32(..=bits_max).min(rng.u32(..=bits_max));
        let count = bytes.min(self.input_max.saturating_sub(input.len())).div_ceil(piece.len());
        let copies = match decimal_from(piece, 0).filter(|_| rng.bool()) {
            None => piece.repeat(count),
            Some(digits) => {
                let mut copies = Vec::new();
                for number in 0..count {
                    copies.extend_from_slice(&piece[..digits.start]);
                    copies.extend_from_slice(number.to_string().as_bytes());
                    copies.extend_from_slice(&piece[digits.end..]);
                }
                copies
            }
        };
        replace(input, range.end..range.end, &copies);
    }
}

fn replace(input: &mut Vec<u8>, range: Range<usize>, bytes: &[u8]) {
    *input = [&input[..range.start], bytes, &input[range.end..]].concat();
}

fn overwrite(input: &mut [u8], at: usize, bytes: &[u8]) {
    input[at..].iter_mut().zip(bytes).for_each(|(old, new)| *old = *new);
}

/// Zero, the maximum, or a power of two or its neighbour.
fn extreme_integer(rng: &mut Rng, bits: usize) -> u64 {
    let power = 1_u64 << rng.usize(..bits);
    [0, u64::MAX, u64::MAX - 1, power - 1, power, power + 1][rng.usize(..6)]
}

/// Writes an integer of any width and byte order, which is usually aligned.
fn overwrite_integer(rng: &mut Rng, input: &mut [u8], at: usize) {
    let width = 2_usize << rng.u8(..3);
    let mut bytes = extreme_integer(rng, 8 * width).to_le_bytes()[..width].to_vec();
    if rng.bool() {
        bytes.reverse();
    }
    let alignment = if rng.u8(..4) == 0 { 1 } else { width.min(4) };
    overwrite(input, at - at % alignment, &bytes);
}

fn leb128(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    bytes.push(value.to_le_bytes()[0]);
    bytes
}

fn replace_decimal(rng: &mut Rng, input: &mut Vec<u8>, at: usize) {
    if let Some(digits) = decimal_from(input, at) {
        replace(input, digits, NUMBERS[rng.usize(..NUMBERS.len())].as_bytes());
    }
}

/// The next run of digits, if it is near.
fn decimal_from(bytes: &[u8], at: usize) -> Option<Range<usize>> {
    let start = at + bytes[at..].iter().take(PIECE_MAX).position(u8::is_ascii_digit)?;
    let length = bytes[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    Some(start..start + length)
}

/// A few bytes from `at`, or the text around it between two equal delimiters, such as a line.
fn piece_at(rng: &mut Rng, bytes: &[u8], at: usize) -> Range<usize> {
    let length = 1_usize << rng.u8(..6);
    let plain = at..bytes.len().min(at + length);
    let delimiter = match rng.u8(..3) {
        0 => return plain,
        1 => b'\n',
        _ => DELIMITERS[rng.usize(..DELIMITERS.len())],
    };
    let is_delimiter = |byte: &u8| *byte == delimiter;
    let before = bytes[..at].iter().rev().take(PIECE_MAX).position(is_delimiter);
    let after = bytes[at..].iter().take(PIECE_MAX).position(is_delimiter);
    before.zip(after).map_or(plain, |(before, after)| at - before..at + after + 1)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn inputs_vary_with_the_seed_and_reach_the_size_limit() {
        let samples: [&[u8]; 2] = [b"a = 1\nb = 22\nc = 3\n", b""];
        let mutator = Mutator::new(&samples, 1024);
        let inputs: BTreeSet<Vec<u8>> = (0..5000).map(|seed| mutator.generate(seed)).collect();
        assert!(inputs.len() > 1000, "{}", inputs.len());
        assert_eq!(inputs.iter().map(Vec::len).max(), Some(1024));
        assert!(inputs.iter().any(|input| input.windows(12).any(|part| part == b"b = 0\nb = 1\n")));
        assert_eq!(mutator.generate(7), mutator.generate(7));
    }
}
