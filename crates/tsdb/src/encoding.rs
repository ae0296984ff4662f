//! The primitives of the file and message formats: variable-length integers, strings and frames.

use crate::{Error, Labels, Result};

/// The version of all formats that this release writes.
pub const VERSION: u8 = 1;

/// About 140,000 years. Sums and differences of stored times cannot overflow.
const TIME_MAX: u64 = 1 << 52;

const TRUNCATED: Error = Error::Corrupt("the data is truncated or malformed");

/// Maps small negative and positive numbers to small unsigned ones.
#[inline]
pub fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

#[inline]
pub fn unzigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

/// Appends encoded values to a buffer.
pub trait Encoder {
    fn unsigned(&mut self, value: u64);

    /// Writes the length, then the bytes.
    fn bytes(&mut self, bytes: &[u8]);

    /// Like [`Encoder::bytes`], followed by their CRC-32.
    fn frame(&mut self, bytes: &[u8]);

    fn signed(&mut self, value: i64) {
        self.unsigned(zigzag(value));
    }

    fn size(&mut self, value: usize) {
        self.unsigned(value as u64);
    }

    fn labels(&mut self, labels: &Labels) {
        self.size(labels.iter().count());
        for (name, value) in labels.iter() {
            self.bytes(name.as_bytes());
            self.bytes(value.as_bytes());
        }
    }
}

impl Encoder for Vec<u8> {
    fn unsigned(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.push(value.to_le_bytes()[0]);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.size(bytes.len());
        self.extend_from_slice(bytes);
    }

    fn frame(&mut self, bytes: &[u8]) {
        self.bytes(bytes);
        self.extend_from_slice(&crc32fast::hash(bytes).to_le_bytes());
    }
}

/// Reads what an [`Encoder`] wrote. No input makes it panic.
pub struct Decoder<'a>(pub &'a [u8]);

impl<'a> Decoder<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(taken)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| TRUNCATED)
    }

    #[inline]
    pub fn byte(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    pub fn unsigned(&mut self) -> Result<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(TRUNCATED)
    }

    pub fn signed(&mut self) -> Result<i64> {
        self.unsigned().map(unzigzag)
    }

    pub fn time(&mut self) -> Result<i64> {
        Some(self.signed()?).filter(|time| time.unsigned_abs() <= TIME_MAX).ok_or(TRUNCATED)
    }

    pub fn size(&mut self) -> Result<usize> {
        usize::try_from(self.unsigned()?).map_err(|_| TRUNCATED)
    }

    pub fn bytes(&mut self) -> Result<&'a [u8]> {
        let length = self.size()?;
        self.take(length)
    }

    pub fn text(&mut self) -> Result<&'a str> {
        std::str::from_utf8(self.bytes()?).map_err(|_| TRUNCATED)
    }

    pub fn frame(&mut self) -> Result<Self> {
        let bytes = self.bytes()?;
        if self.array()? != crc32fast::hash(bytes).to_le_bytes() {
            return Err(Error::Corrupt("a checksum does not match"));
        }
        Ok(Self(bytes))
    }

    /// Appends encoded labels to `pairs`.
    pub fn label_pairs(&mut self, pairs: &mut Vec<(&'a str, &'a str)>) -> Result<()> {
        for _ in 0..self.size()? {
            pairs.push((self.text()?, self.text()?));
        }
        Ok(())
    }

    pub fn labels(&mut self) -> Result<Labels> {
        let mut pairs = Vec::new();
        self.label_pairs(&mut pairs)?;
        Ok(Labels::new(pairs))
    }

    /// Checks the magic number and the version with which a file or message starts.
    pub fn header(&mut self, magic: [u8; 4]) -> Result<()> {
        if self.array()? != magic {
            return Err(Error::Corrupt("the header is not recognized"));
        }
        match self.byte()? {
            VERSION => Ok(()),
            0 => Err(TRUNCATED),
            newer => Err(Error::NewerFormat(newer)),
        }
    }
}

/// The length of a [`header`].
pub const HEADER_LENGTH: usize = 5;

pub fn header(magic: [u8; 4]) -> Vec<u8> {
    magic.into_iter().chain([VERSION]).collect()
}
