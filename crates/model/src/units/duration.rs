//! Parses durations, and points in time that may be relative to the present.

use std::str::FromStr;

use super::{Seconds, Time, scale, split_number};
use crate::error::{Code, Error, Result};
use crate::text::excerpt;

const DAY_MILLIS: i64 = 86_400_000;

/// Parses `300ms`, `90`, `1h30m`, `1.5h` or `2 weeks` into milliseconds. A bare number counts
/// seconds, and a year has 365 days.
pub fn parse_millis(text: &str) -> Result<u64> {
    let mut rest = text.trim();
    if rest.bytes().all(|byte| byte.is_ascii_digit()) {
        let millis = rest.parse::<u64>().ok().and_then(|seconds| seconds.checked_mul(1000));
        return millis.ok_or_else(|| not_a_duration(text));
    }

    let mut total = 0_u64;
    while !rest.is_empty() {
        let (number, tail) = split_number(rest);
        let end = tail.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(end);
        if unit == "M" || unit.to_ascii_lowercase().starts_with("mo") {
            return Err(not_a_duration(text).hint("write m for minutes, and a month as 30d"));
        }

        let millis = unit_millis(unit).and_then(|factor| scale(number, factor));
        let sum = millis.and_then(|millis| total.checked_add(u64::try_from(millis).ok()?));
        total = sum.ok_or_else(|| not_a_duration(text))?;
        rest = tail.trim_start();
    }
    Ok(total)
}

fn unit_millis(unit: &str) -> Option<u64> {
    Some(match unit.to_ascii_lowercase().as_str() {
        "ms" | "msec" | "millisecond" | "milliseconds" => 1,
        "s" | "sec" | "secs" | "second" | "seconds" => 1000,
        "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000,
        "d" | "day" | "days" => 86_400_000,
        "w" | "wk" | "week" | "weeks" => 7 * 86_400_000,
        "y" | "yr" | "year" | "years" => 365 * 86_400_000,
        _ => return None,
    })
}

fn not_a_duration(text: &str) -> Error {
    Error::new(Code::Invalid, format!("\"{}\" is not a duration", excerpt(text)))
        .hint("write a number with a unit, such as 60s, 5m, 1h30m or 7d")
}

impl FromStr for Seconds {
    type Err = Error;

    /// Any duration of [`parse_millis`] that is a whole number of seconds.
    fn from_str(text: &str) -> Result<Self> {
        if let Ok(seconds) = text.parse() {
            return Ok(Self(seconds));
        }
        let millis = parse_millis(text)?;
        if !millis.is_multiple_of(1000) {
            let message = format!("\"{}\" is not a whole number of seconds", excerpt(text));
            return Err(Error::new(Code::Invalid, message));
        }
        Ok(Self(millis / 1000))
    }
}

impl Time {
    /// Parses a point in the past: `7d`, `7 days ago`, `now`, `today`, `yesterday`, `@UNIXTIME`, a
    /// date or a timestamp. Days begin, and times without an offset are read, in UTC.
    pub fn parse_past(text: &str, now: Self) -> Result<Self> {
        let text = text.trim();
        let lower = text.to_ascii_lowercase();
        let midnight = now.0 - now.0.rem_euclid(DAY_MILLIS);
        let time = match lower.as_str() {
            "now" => Some(now),
            "today" => Some(Self(midnight)),
            "yesterday" => Some(Self(midnight - DAY_MILLIS)),
            // 20260131 or 1769860800 is a date or a Unix time, not a number of seconds ago.
            digits if digits.len() >= 8 && digits.bytes().all(|byte| byte.is_ascii_digit()) => None,
            other => before(other, now).or_else(|| absolute(text)),
        };

        time.ok_or_else(|| {
            Error::new(Code::Invalid, format!("\"{}\" is not a time", excerpt(text)))
                .hint("write 7d, yesterday, 2026-01-31, 2026-01-31T12:00:00Z or @UNIXTIME")
        })
    }
}

fn before(text: &str, now: Time) -> Option<Time> {
    let duration = text.strip_suffix("ago").or_else(|| text.strip_prefix('-')).unwrap_or(text);
    let millis = i64::try_from(parse_millis(duration).ok()?).unwrap_or(i64::MAX);
    Some(Time(now.0.saturating_sub(millis).max(0)))
}

fn absolute(text: &str) -> Option<Time> {
    if let Some(seconds) = text.strip_prefix('@') {
        return Some(Time(
            jiff::Timestamp::from_second(seconds.parse().ok()?).ok()?.as_millisecond(),
        ));
    }
    let local = text.strip_suffix(" UTC").unwrap_or(text);
    let forms = [text.to_owned(), format!("{local}Z"), format!("{local}T00:00:00Z")];
    forms.iter().find_map(|form| form.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_absolute_or_relative_to_now() {
        let now: Time = "2026-01-31T12:00:00Z".parse().unwrap();
        for (text, expected) in [
            ("7d", "2026-01-24T12:00:00Z"),
            ("7d ago", "2026-01-24T12:00:00Z"),
            ("1 Week ago", "2026-01-24T12:00:00Z"),
            ("-1h30m", "2026-01-31T10:30:00Z"),
            ("90", "2026-01-31T11:58:30Z"),
            ("now", "2026-01-31T12:00:00Z"),
            ("Yesterday", "2026-01-30T00:00:00Z"),
            ("2026-01-02", "2026-01-02T00:00:00Z"),
            ("2026-01-02 03:04", "2026-01-02T03:04:00Z"),
            ("2026-01-02 03:04:05 UTC", "2026-01-02T03:04:05Z"),
            ("2026-01-02T03:04:05+02:00", "2026-01-02T01:04:05Z"),
            ("@86400", "1970-01-02T00:00:00Z"),
        ] {
            assert_eq!(Time::parse_past(text, now), expected.parse(), "{text}");
        }
        for invalid in ["", "ago", "01/02/2026", "20260131", "1769860800", "2026-02-30"] {
            assert!(Time::parse_past(invalid, now).is_err(), "{invalid}");
        }
    }
}
