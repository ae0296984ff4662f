//! A time of day with a resolution of one minute.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Error, Result};

/// A time of day as `HH:MM`. It is in UTC unless its schedule or policy has a `time_zone`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ToSchema)]
#[schema(value_type = String, pattern = "^([01][0-9]|2[0-3]):[0-5][0-9]$", example = "02:00")]
pub struct TimeOfDay(u16);

impl TimeOfDay {
    /// Minutes since midnight.
    pub fn minutes(self) -> u16 {
        self.0
    }

    /// The same minute in the first hour of the day.
    pub(crate) fn in_first_hour(self) -> Self {
        Self(self.0 % 60)
    }
}

impl fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02}:{:02}", self.0 / 60, self.0 % 60)
    }
}

impl FromStr for TimeOfDay {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let two_digits = |part: &str| {
            let is_valid = part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_digit());
            part.parse::<u16>().ok().filter(|_| is_valid)
        };
        let time = text.split_once(':').and_then(|(hour, minute)| {
            let hour = two_digits(hour)?;
            let minute = two_digits(minute)?;
            (hour < 24 && minute < 60).then_some(Self(hour * 60 + minute))
        });

        time.ok_or_else(|| {
            let shown: String = text.chars().filter(|c| !c.is_control()).take(16).collect();
            Error::new(crate::Code::Invalid, format!("\"{shown}\" is not a time of day"))
                .hint("write hours and minutes, such as 02:00")
        })
    }
}

impl Serialize for TimeOfDay {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for TimeOfDay {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_is_read_strictly() {
        assert_eq!("23:59".parse::<TimeOfDay>().unwrap().to_string(), "23:59");
        for bad in ["", "24:00", "12:60", "1:00", "12", "+1:00", "12:00:00", "-1:00"] {
            assert!(bad.parse::<TimeOfDay>().is_err(), "{bad}");
        }
    }
}
