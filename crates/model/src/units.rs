//! Quantities with their unit in the type. On the wire each is a plain number of that unit,
//! a [`Time`] is an RFC 3339 string. Sizes and durations are also decoded from text with a unit.

mod duration;
mod size;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize, de};
use utoipa::ToSchema;

use crate::error::{Error, Result};

pub use duration::parse_millis;
pub use size::Measure;

/// A number of bytes. Requests may also give a string with a unit, such as `4GiB`.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, ToSchema,
)]
#[serde(transparent)]
#[schema(value_type = u64, example = 2_147_483_648_u64)]
pub struct Bytes(pub u64);

impl Bytes {
    pub const KIB: u64 = 1 << 10;
    pub const MIB: u64 = 1 << 20;
    pub const GIB: u64 = 1 << 30;

    pub const fn mib(n: u64) -> Self {
        Self(n * Self::MIB)
    }

    pub const fn gib(n: u64) -> Self {
        Self(n * Self::GIB)
    }
}

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = [("TiB", 1_u64 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
        let Some((unit, factor)) = units.into_iter().find(|(_, factor)| self.0 >= *factor) else {
            return write!(f, "{} B", self.0);
        };
        let tenths = (u128::from(self.0) * 10 + u128::from(factor / 2)) / u128::from(factor);
        if tenths.is_multiple_of(10) {
            write!(f, "{} {unit}", tenths / 10)
        } else {
            write!(f, "{}.{} {unit}", tenths / 10, tenths % 10)
        }
    }
}

/// Thousandths of a CPU.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    ToSchema,
)]
#[serde(transparent)]
#[schema(value_type = u64, example = 2000)]
pub struct MilliCpu(pub u64);

/// A whole number of seconds. Requests may also give a string with units, such as `1h30m`.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, ToSchema,
)]
#[serde(transparent)]
#[schema(value_type = u64, example = 60)]
pub struct Seconds(pub u64);

/// Splits `1.5 GiB` into `1.5` and `GiB`.
fn split_number(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}

/// Multiplies a decimal number by `factor`, exactly, and rounds down.
fn scale(number: &str, factor: u64) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    Some(digits.checked_mul(u128::from(factor))? / u128::from(divisor))
}

/// Decodes a quantity from a number of its base unit, or from text with a unit.
struct QuantityVisitor {
    expected: &'static str,
    parse: fn(&str) -> Result<u64>,
}

impl de::Visitor<'_> for QuantityVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<u64, E> {
        Ok(number)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<u64, E> {
        u64::try_from(number).map_err(|_| E::invalid_value(de::Unexpected::Signed(number), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        (self.parse)(text).map_err(|error| E::custom(error.with_hint()))
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let expected = "a number of bytes or a size such as \"4GiB\"";
        let parse = |text: &str| text.parse::<Self>().map(|bytes| bytes.0);
        from.deserialize_any(QuantityVisitor { expected, parse }).map(Self)
    }
}

impl<'de> Deserialize<'de> for Seconds {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let expected = "a number of seconds or a duration such as \"1h30m\"";
        let parse = |text: &str| text.parse::<Self>().map(|seconds| seconds.0);
        from.deserialize_any(QuantityVisitor { expected, parse }).map(Self)
    }
}

/// A timestamp in UTC with millisecond precision; RFC 3339 on the wire, milliseconds since the Unix
/// epoch internally.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, ToSchema)]
#[schema(value_type = String, format = DateTime, example = "2026-01-31T12:00:00Z")]
pub struct Time(pub i64);

impl Time {
    pub fn plus(self, seconds: Seconds) -> Self {
        let millis = i64::try_from(seconds.0).unwrap_or(i64::MAX).saturating_mul(1000);
        Self(self.0.saturating_add(millis))
    }

    /// Milliseconds from `earlier` to this time; zero if the clock went back.
    pub fn since(self, earlier: Self) -> u64 {
        u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_millisecond(self.0) {
            Ok(stamp) => write!(f, "{stamp}"),
            Err(_) => write!(f, "1970-01-01T00:00:00Z"),
        }
    }
}

impl FromStr for Time {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let stamp = text.parse::<jiff::Timestamp>().map_err(|_| {
            Error::new(crate::Code::Invalid, format!("\"{text}\" is not a time"))
                .hint("write RFC 3339, such as 2026-01-31T12:00:00Z")
        })?;
        Ok(Self(stamp.as_millisecond()))
    }
}

impl Serialize for Time {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_with_units() {
        let read = |text: &str| text.parse::<Bytes>().map(|bytes| bytes.0);
        assert_eq!(read("512MiB"), Ok(512 << 20));
        assert_eq!(read("1.5GiB"), Ok(3 << 29));
        assert_eq!(read("2G"), Ok(2 << 30));
        assert_eq!(read("10 GB"), Ok(10_000_000_000));
        assert_eq!(read("4096"), Ok(4096));
        for bad in
            ["", "GiB", "-1GiB", "1e9", "99999999999TiB", "1.x", "0.00000000000000000000001GiB"]
        {
            assert!(read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_cases_shared_with_the_console_hold() {
        let cases: Vec<serde_json::Value> =
            serde_json::from_str(include_str!("units/cases.json")).unwrap();
        for case in cases {
            let text = case["text"].as_str().unwrap();
            let size = |measure| Bytes::parse_as(text, measure).map(|bytes| bytes.0);
            let parsed = match case["as"].as_str().unwrap() {
                "memory" => size(Measure::Memory),
                "storage" => size(Measure::Storage),
                "bandwidth" => size(Measure::Bandwidth),
                _ => text.parse::<Seconds>().map(|seconds| seconds.0),
            };
            match case["error"].as_str() {
                Some(part) => assert!(parsed.unwrap_err().with_hint().contains(part), "{case}"),
                None => assert_eq!(parsed.ok(), case["value"].as_u64(), "{case}"),
            }
        }
    }

    #[test]
    fn quantities_decode_from_numbers_and_text_and_encode_as_numbers() {
        let decoded: (Bytes, Bytes, Seconds) = serde_json::from_str(r#"[7, "1k", "1m"]"#).unwrap();
        assert_eq!(serde_json::to_string(&decoded).unwrap(), "[7,1024,60]");
        assert!(serde_json::from_str::<Bytes>("-1").is_err());
    }

    #[test]
    fn sizes_show_one_decimal_at_most() {
        assert_eq!(Bytes::gib(2).to_string(), "2 GiB");
        assert_eq!(Bytes::mib(1536).to_string(), "1.5 GiB");
        assert_eq!(Bytes(1023).to_string(), "1023 B");
    }

    #[test]
    fn time_round_trips_through_json() {
        let time: Time = "2026-01-31T12:00:00.123Z".parse().unwrap();
        let wire = serde_json::to_string(&time).unwrap();
        assert_eq!(wire, "\"2026-01-31T12:00:00.123Z\"");
        assert_eq!(serde_json::from_str::<Time>(&wire).unwrap(), time);
    }
}
