//! Parses sizes. The console's parser is tested against the same table, `cases.json`.

use std::str::FromStr;

use super::{Bytes, scale, split_number};
use crate::error::{Code, Error, Result};

/// The kind of a size. It decides which numbers without a unit are implausible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    Memory,
    Storage,
    /// Bytes per second.
    Bandwidth,
}

impl Measure {
    /// Refuses a number of bytes so small that its author must have meant a larger unit.
    pub fn check_unitless(self, number: u64) -> Result<()> {
        let unit = match (self, number) {
            (Self::Memory, 1..256) | (Self::Storage, 1..4096) => "GiB",
            (Self::Memory | Self::Storage, 1..Bytes::MIB) | (Self::Bandwidth, 1..16_384) => "MiB",
            _ => return Ok(()),
        };
        let message = format!("{number} has no unit; did you mean {number}{unit}?");
        Err(Error::new(Code::Invalid, message))
    }
}

impl Bytes {
    /// Parses like `from_str`, but refuses an implausibly small number without a unit. A bandwidth
    /// may end in `/s`.
    pub fn parse_as(text: &str, measure: Measure) -> Result<Self> {
        let mut text = text.trim();
        if measure == Measure::Bandwidth
            && let Some(size) = text.strip_suffix("/s")
        {
            if size.ends_with('b') {
                return Err(not_a_size(text).hint("write bytes, not bits, such as 100MiB/s"));
            }
            text = size;
        }

        if let Ok(number) = text.parse::<u64>() {
            measure.check_unitless(number)?;
        }
        text.parse()
    }

    /// Rounds up to a multiple of `unit`. A size too large for that is returned unchanged.
    pub fn round_up(self, unit: u64) -> Self {
        Self(self.0.checked_next_multiple_of(unit).unwrap_or(self.0))
    }
}

impl FromStr for Bytes {
    type Err = Error;

    /// `G`, `Gi` and `GiB` are binary and `GB` is decimal, in any case. A bare number counts bytes.
    fn from_str(text: &str) -> Result<Self> {
        let text = text.trim();
        if text.contains(',') {
            let hint = "write a decimal point and no thousands separator, such as 1.5GiB";
            return Err(not_a_size(text).hint(hint));
        }
        if text.starts_with(['+', '-']) {
            return Err(not_a_size(text).hint("write the total size, without a sign"));
        }

        let (number, unit) = split_number(text);
        let factor = factor(&unit.to_ascii_lowercase());
        let factor = factor.filter(|factor| *factor > 1 || !number.contains('.'));
        let bytes = factor.and_then(|factor| u64::try_from(scale(number, factor)?).ok());
        bytes.map(Self).ok_or_else(|| not_a_size(text))
    }
}

fn factor(unit: &str) -> Option<u64> {
    if matches!(unit, "" | "b" | "byte" | "bytes") {
        return Some(1);
    }
    let (prefix, rest) = unit.split_at_checked(1)?;
    let power = u32::try_from("kmgtp".find(prefix)?).ok()? + 1;
    match rest {
        "" | "i" | "ib" => Some(1024_u64.pow(power)),
        "b" => Some(1000_u64.pow(power)),
        _ => None,
    }
}

fn not_a_size(text: &str) -> Error {
    Error::new(Code::Invalid, format!("\"{}\" is not a size", crate::text::excerpt(text)))
        .hint("write a number with a unit, such as 512MiB or 20GiB")
}
