//! Chunks: losslessly compressed runs of samples.
//!
//! Times are stored as differences of differences. Most values are short decimals, which are scaled
//! to integers and stored as differences too; others are stored as the XOR with their predecessor.

mod packing;

use crate::encoding::{Decoder, Encoder, unzigzag, zigzag};
use crate::{Error, Result, STALE, Sample, cast, is_stale};
use packing::{pack, unpack};

/// Two hours at the default scrape interval.
const SAMPLES_MAX: usize = 480;
const POWERS_OF_TEN: [f64; 10] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9];
/// Every integer below this has an exact `f64`.
const EXACT_MAX: f64 = 9e15;
/// The low bits of the flags are an index into [`POWERS_OF_TEN`], or this value.
const XOR: u8 = 0x0f;
const SECOND_ORDER: u8 = 0x10;
const ENDS_STALE: u8 = 0x20;

/// At least one sample, in ascending order of time. Only the last one may be a staleness marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    pub start: i64,
    pub end: i64,
    pub count: usize,
    data: Box<[u8]>,
}

impl Chunk {
    /// Compresses samples that are sorted by time.
    pub fn compress(samples: &[Sample]) -> Vec<Self> {
        let runs = samples.split_inclusive(|sample| is_stale(sample.value));
        runs.flat_map(|run| run.chunks(SAMPLES_MAX)).map(Self::new).collect()
    }

    fn new(samples: &[Sample]) -> Self {
        let (first, last) = (samples[0], samples[samples.len() - 1]);
        let mut data = Vec::new();
        let times: Vec<i64> = samples.iter().map(|sample| sample.time).collect();
        write_differences(&times, true, &mut data);

        let stale = is_stale(last.value);
        let values = &samples[..samples.len() - usize::from(stale)];
        write_values(values, if stale { ENDS_STALE } else { 0 }, &mut data);

        Self { start: first.time, end: last.time, count: samples.len(), data: data.into() }
    }

    /// Appends the samples to `out`.
    pub fn decompress(&self, out: &mut Vec<Sample>) -> Result<()> {
        let mut from = Decoder(&self.data);
        let offset = out.len();
        out.resize(offset + self.count, Sample::new(self.start, STALE));
        let samples = &mut out[offset..];
        read_differences(&mut from, self.start, true, samples, |sample, time| sample.time = time)?;

        let flags = from.byte()?;
        let samples = &mut samples[..self.count - usize::from(flags & ENDS_STALE != 0)];
        let Some(scale) = POWERS_OF_TEN.get(usize::from(flags & XOR)) else {
            let mut bits = 0;
            return unpack(&mut from, samples, |sample, change| {
                bits ^= change;
                sample.value = f64::from_bits(bits);
            });
        };

        let first = from.signed()?;
        read_differences(&mut from, first, flags & SECOND_ORDER != 0, samples, |sample, scaled| {
            sample.value = cast::float(scaled) / scale;
        })
    }

    /// Writes a list of chunks, with times relative to `base`.
    pub fn write_all(chunks: &[Self], mut base: i64, out: &mut Vec<u8>) {
        out.size(chunks.len());
        for chunk in chunks {
            out.signed(chunk.start.wrapping_sub(base));
            out.signed(chunk.end.wrapping_sub(chunk.start));
            out.size(chunk.count);
            out.bytes(&chunk.data);
            base = chunk.end;
        }
    }

    pub fn read_all(from: &mut Decoder<'_>, mut base: i64) -> Result<Vec<Self>> {
        let mut chunks = Vec::new();
        for _ in 0..from.size()? {
            let start = base.wrapping_add(from.signed()?);
            base = start.wrapping_add(from.signed()?);
            let count = from.size()?;
            if !(1..=SAMPLES_MAX).contains(&count) {
                return Err(Error::Corrupt("a chunk has an invalid number of samples"));
            }
            chunks.push(Self { start, end: base, count, data: from.bytes()?.into() });
        }
        Ok(chunks)
    }

    pub fn overlaps(&self, start: i64, end: i64) -> bool {
        self.start <= end && start <= self.end
    }
}

/// Writes the flags and the values: as scaled integers if that is exact, and otherwise as the XOR
/// with their predecessors.
fn write_values(samples: &[Sample], flags: u8, out: &mut Vec<u8>) {
    let scaled = (0..).zip(POWERS_OF_TEN).find_map(|(exponent, scale): (u8, f64)| {
        let integers = samples.iter().map(|sample| scale_exactly(sample.value, scale));
        Some((exponent, integers.collect::<Option<Vec<i64>>>()?))
    });
    let Some((exponent, integers)) = scaled else {
        let mut previous = 0;
        let bits = samples.iter().map(|sample| sample.value.to_bits());
        let changes: Vec<u64> =
            bits.map(|bits| bits ^ std::mem::replace(&mut previous, bits)).collect();
        out.push(flags | XOR);
        return pack(&changes, out);
    };

    let [first_order, second_order] = [0, SECOND_ORDER].map(|order| {
        let mut encoded = vec![flags | exponent | order];
        encoded.signed(integers.first().copied().unwrap_or(0));
        write_differences(&integers, order != 0, &mut encoded);
        encoded
    });
    out.extend(std::cmp::min_by_key(first_order, second_order, Vec::len));
}

/// The integer that gives exactly `value` when it is divided by `scale`.
fn scale_exactly(value: f64, scale: f64) -> Option<i64> {
    let scaled = (value * scale).round();
    let integer = cast::integer(scaled);
    let exact = (cast::float(integer) / scale).to_bits() == value.to_bits();
    (exact && scaled.abs() < EXACT_MAX).then_some(integer)
}

/// Writes all values but the first, in units of the greatest common divisor of their differences.
fn write_differences(values: &[i64], second_order: bool, out: &mut Vec<u8>) {
    let differences = || values.windows(2).map(|pair| pair[1].wrapping_sub(pair[0]));
    let unit = differences().fold(0, |unit, next| common_divisor(unit, next.unsigned_abs()));
    let unit = i64::try_from(unit).unwrap_or(1).max(1);

    let mut previous = i64::from(second_order);
    let encoded = differences().map(|difference| {
        let units = difference / unit;
        let change = units.wrapping_sub(previous);
        previous = if second_order { units } else { 0 };
        zigzag(change)
    });

    out.signed(unit);
    pack(&encoded.collect::<Vec<u64>>(), out);
}

#[inline]
fn read_differences(
    from: &mut Decoder<'_>,
    mut value: i64,
    second_order: bool,
    samples: &mut [Sample],
    store: impl Fn(&mut Sample, i64),
) -> Result<()> {
    let unit = from.signed()?;
    let Some((first, rest)) = samples.split_first_mut() else { return Ok(()) };
    store(first, value);

    let mut previous = i64::from(second_order);
    unpack(from, rest, |sample, change| {
        let units = previous.wrapping_add(unzigzag(change));
        previous = if second_order { units } else { 0 };
        value = value.wrapping_add(units.wrapping_mul(unit));
        store(sample, value);
    })
}

fn common_divisor(mut left: u64, mut right: u64) -> u64 {
    while right != 0 {
        (left, right) = (right, left % right);
    }
    left
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn step() -> impl Strategy<Value = i64> {
        prop_oneof![Just(15_000), 1_i64..1 << 40]
    }

    fn value() -> impl Strategy<Value = f64> {
        prop_oneof![
            20 => (-100_000_i32..100_000).prop_map(|hundredths| f64::from(hundredths) / 100.0),
            20 => Just(7.0),
            1 => any::<u64>().prop_map(f64::from_bits),
            1 => prop::sample::select(vec![STALE, f64::NAN, f64::INFINITY, -0.0, 9e15, 1e300]),
        ]
    }

    proptest! {
        #[test]
        fn compression_is_lossless(
            start in -1_000_000_i64..2_000_000_000_000,
            steps in prop::collection::vec((step(), value()), 0..60),
        ) {
            let mut time = start;
            let samples = steps.iter().map(|(step, value)| {
                time += step;
                Sample::new(time, *value)
            });
            let samples: Vec<Sample> = samples.collect();
            let (mut bytes, mut read) = (Vec::new(), Vec::new());
            Chunk::write_all(&Chunk::compress(&samples), 5, &mut bytes);
            for chunk in Chunk::read_all(&mut Decoder(&bytes), 5).unwrap() {
                chunk.decompress(&mut read).unwrap();
            }
            let bits = |all: &[Sample]| -> Vec<_> {
                all.iter().map(|it| (it.time, it.value.to_bits())).collect()
            };
            prop_assert_eq!(bits(&read), bits(&samples));
        }

        #[test]
        fn arbitrary_bytes_give_an_error_or_the_stated_count(
            count in 1_usize..40,
            data in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            let mut read = Vec::new();
            let result = Chunk { start: 0, end: 1, count, data: data.into() }.decompress(&mut read);
            prop_assert!(result.is_err() || read.len() == count);
        }
    }

    #[test]
    fn a_regular_constant_series_takes_a_few_bytes() {
        let samples: Vec<Sample> = (0..480).map(|step| Sample::new(step * 15_000, 2.5)).collect();
        let chunks = Chunk::compress(&samples);
        assert!(chunks.len() == 1 && chunks[0].data.len() <= 10, "{chunks:?}");
    }
}
