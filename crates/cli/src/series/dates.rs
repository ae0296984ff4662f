//! Parses one date or time of day in the notations that programs write.

use jiff::civil::Date;
use jiff::tz::Offset;
use novacron_model::Time;

const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const YEARS: std::ops::RangeInclusive<i16> = 1970..=2100;
const LENGTH_MAX: usize = 80;

/// The order in a date of numbers that ends with the year.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    DayFirst,
    MonthFirst,
}

pub fn is_date(text: &str) -> bool {
    parse(text, Order::DayFirst).or_else(|| parse(text, Order::MonthFirst)).is_some()
}

pub fn is_clock(text: &str) -> bool {
    split_clock(text).is_some_and(|(before, _, _)| before.is_empty())
}

/// A time without an offset is in UTC.
pub fn parse(text: &str, order: Order) -> Option<Time> {
    if text.len() > LENGTH_MAX {
        return None;
    }
    let Some((date, clock, suffix)) = split_clock(text) else {
        // The basic format of ISO 8601 has no colons.
        return parse_date(text, order).or_else(|| text.parse().ok());
    };
    let suffix = Suffix::parse(suffix)?;
    let date =
        date.strip_suffix(['T', 't']).filter(|rest| rest.ends_with(is_digit)).unwrap_or(date);
    let midnight = parse_date(&format!("{date} {}", suffix.year), order)?;
    Some(Time(midnight.0 + parse_clock(clock, suffix.is_afternoon)? - suffix.offset_millis))
}

/// Digits only: `YYYYMMDD`, and optionally the hour, minute and second.
pub fn parse_compact(text: &str) -> Option<Time> {
    if ![8, 10, 12, 14].contains(&text.len()) || !text.chars().all(is_digit) {
        return None;
    }
    let pair = |start: usize| text.get(start..start + 2).unwrap_or("00");
    let date = format!("{}-{}-{}", &text[..4], pair(4), pair(6));
    parse(&format!("{date} {}:{}:{}", pair(8), pair(10), pair(12)), Order::DayFirst)
}

fn is_digit(letter: char) -> bool {
    letter.is_ascii_digit()
}

/// The text before the time of day, the time, and the text after it.
fn split_clock(text: &str) -> Option<(&str, &str, &str)> {
    // Web servers' logs also have a colon after the year.
    let start = text.match_indices(':').find_map(|(colon, _)| {
        let start = text[..colon].trim_end_matches(is_digit).len();
        (1..=2).contains(&(colon - start)).then_some(start)
    })?;
    let (before, rest) = text.split_at(start);
    let suffix = rest.trim_start_matches(|letter| is_digit(letter) || ":.,".contains(letter));
    Some((before, &rest[..rest.len() - suffix.len()], suffix))
}

/// Milliseconds since midnight.
fn parse_clock(text: &str, is_afternoon: Option<bool>) -> Option<i64> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    let fields: Vec<u8> =
        whole.split(':').map(|field| field.parse().ok()).collect::<Option<_>>()?;
    let (hour, minute, second) = match fields[..] {
        // A spreadsheet's `40:00.0` has minutes and seconds.
        [hour, minute] if fraction.is_empty() => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };

    let hour = match is_afternoon {
        Some(is_afternoon) if (1..=12).contains(&hour) => hour % 12 + 12 * u8::from(is_afternoon),
        Some(_) => return None,
        None => hour,
    };

    let millis: i64 = format!("{fraction:0<3}").get(..3)?.parse().ok()?;
    let seconds = (i64::from(hour) * 60 + i64::from(minute)) * 60 + i64::from(second);
    let is_valid = minute < 60 && second <= 60 && seconds <= 86_400;
    is_valid.then_some(seconds * 1000 + millis)
}

/// What may follow the time of day.
#[derive(Default)]
struct Suffix<'a> {
    is_afternoon: Option<bool>,
    offset_millis: i64,
    /// `date` prints the year last.
    year: &'a str,
}

impl<'a> Suffix<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut suffix = Self::default();
        for word in text.split(|letter: char| letter.is_whitespace() || letter == '[') {
            let lower = word.to_ascii_lowercase().replace('.', "");
            let zone = lower.strip_prefix("utc").or(lower.strip_prefix("gmt")).unwrap_or(&lower);
            match zone {
                "" | "z" => {}
                "am" | "pm" => suffix.is_afternoon = Some(zone == "pm"),
                _ if zone.len() == 4 && zone.chars().all(is_digit) => suffix.year = word,
                // The name of a zone is ambiguous, and is accepted only after its offset.
                _ => {
                    suffix.offset_millis = parse_offset(zone)?;
                    break;
                }
            }
        }
        Some(suffix)
    }
}

fn parse_offset(text: &str) -> Option<i64> {
    let digits = text.strip_prefix(['+', '-'])?.replace(':', "");
    let number = i64::from(digits.parse::<u16>().ok()?);
    let minutes = if digits.len() <= 2 { number * 60 } else { number / 100 * 60 + number % 100 };
    let sign = if text.starts_with('-') { -1 } else { 1 };
    (minutes <= 14 * 60).then_some(sign * minutes * 60_000)
}

/// Midnight of the date.
fn parse_date(text: &str, order: Order) -> Option<Time> {
    let text = text.to_ascii_lowercase();
    let is_mark = |letter: char| letter.is_whitespace() || "-/.,:_年月日".contains(letter);
    let is_weekday = |word: &str| WEEKDAYS.iter().any(|name| word.starts_with(name));
    let words: Vec<&str> =
        text.split(is_mark).filter(|word| !word.is_empty() && !is_weekday(word)).collect();
    let [first, second, third] = words[..] else { return None };

    let month_by_name = |word: &str| {
        (1..).zip(MONTHS).find(|(_, name)| word.starts_with(name)).map(|(month, _)| month)
    };
    // `order` decides only if neither a leading year nor the name of a month does.
    let (year, month, day) = if first.len() == 4 && first.chars().all(is_digit) {
        (first, second, third)
    } else if month_by_name(second).is_some()
        || (month_by_name(first).is_none() && order == Order::DayFirst)
    {
        (third, second, first)
    } else {
        (third, first, second)
    };

    let year = match (year.len(), year.parse::<i16>().ok()?) {
        (2, year @ ..70) => 2000 + year,
        (2, year) => 1900 + year,
        (_, year) => year,
    };
    if !YEARS.contains(&year) {
        return None;
    }

    let month: i8 = month_by_name(month).or_else(|| month.parse().ok())?;
    let date = Date::new(year, month, day.parse().ok()?).ok()?;
    Some(Time(Offset::UTC.to_timestamp(date.into()).ok()?.as_millisecond()))
}
