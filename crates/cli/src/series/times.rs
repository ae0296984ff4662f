//! Reads a column of times: dates, timestamps, or the time since the start of the series.

use std::borrow::Cow;
use std::ops::Range;

use novacron_model::Time;

use super::dates::{self, Order};
use super::table::{Kind, Row, Table};
use super::{Result, TimeFormat, numbers};

/// Unix seconds from 1973 to 2100. A smaller number is the time since the start of the series.
const UNIX_SECONDS: Range<f64> = 1e8..4.1e9;
/// Units of a Unix timestamp in a second. Their ranges do not overlap.
const UNIX_UNITS: [f64; 4] = [1.0, 1e3, 1e6, 1e9];
/// The years 1982 to 2064 as spreadsheets count them.
const SERIAL_DAYS: Range<f64> = 30_000.0..60_000.0;
const SERIAL_DAY_OF_1970: f64 = 25_569.0;
const DAY_SECONDS: f64 = 86_400.0;
/// Words in the name of a column of elapsed times, and their length in seconds.
const NAMED_UNITS: [(&str, f64); 9] = [
    ("ms", 1e-3),
    ("millisecond", 1e-3),
    ("min", 60.0),
    ("minute", 60.0),
    ("h", 3600.0),
    ("hr", 3600.0),
    ("hour", 3600.0),
    ("d", DAY_SECONDS),
    ("day", DAY_SECONDS),
];
/// Fewer numbers in no order can be evenly spaced by chance.
const SHUFFLED_ROWS_MIN: usize = 12;
const NOT_A_TIME: &str = "is not a time such as 2026-01-31 12:00:00 or 2026-01-31T12:00:00+01:00";

/// A series without dates starts at the Unix epoch, and its times are shown as time since then.
pub fn format_time(time: Time) -> String {
    let seconds = time.0.div_euclid(1000);
    if !(0..100_000_000).contains(&seconds) {
        return Time(seconds * 1000).to_string();
    }
    let clock = format!("{:02}:{:02}:{:02}", seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    format!("+{}d {clock}", seconds / 86_400)
}

fn numbers_of(table: &Table, column: usize) -> Vec<f64> {
    table.rows.iter().filter_map(|row| numbers::plain(row.cell(column))).collect()
}

fn unix_unit(number: f64) -> Option<f64> {
    UNIX_UNITS.into_iter().find(|unit| UNIX_SECONDS.contains(&(number / unit)))
}

/// Whether the numbers of a column only rise or only fall.
pub fn are_ordered(table: &Table, column: usize) -> bool {
    let numbers = numbers_of(table, column);
    numbers.first() != numbers.last() && (numbers.is_sorted() || numbers.iter().rev().is_sorted())
}

/// The usual difference between the sorted numbers of a column, if most differences are that.
/// Numbers in no order must also be many and distinct, which measured values on a scale are not.
pub fn regular_step(table: &Table, column: usize) -> Option<f64> {
    let mut numbers = numbers_of(table, column);
    let count = numbers.len();
    numbers.sort_by(f64::total_cmp);
    numbers.dedup();

    let mut steps: Vec<f64> = numbers.windows(2).map(|pair| pair[1] - pair[0]).collect();
    steps.sort_by(f64::total_cmp);
    let median = *steps.get(steps.len() / 2)?;

    let regular = steps.iter().filter(|step| (*step / median - 1.0).abs() < 0.05).count();
    let is_shuffled = count >= SHUFFLED_ROWS_MIN && 10 * numbers.len() >= 9 * count;
    let is_mostly_regular = 2 * regular > steps.len();
    if is_mostly_regular && (is_shuffled || are_ordered(table, column)) {
        Some(median)
    } else {
        None
    }
}

/// Whether a column has Unix times or day numbers at regular steps.
pub fn are_timestamps(table: &Table, column: usize) -> bool {
    let numbers = numbers_of(table, column);
    let first = numbers.iter().copied().fold(f64::INFINITY, f64::min);
    let last = numbers.iter().copied().fold(f64::NEG_INFINITY, f64::max);

    let unit = match unix_unit(first) {
        Some(unit) if unix_unit(last) == Some(unit) => unit,
        _ if SERIAL_DAYS.contains(&first)
            && SERIAL_DAYS.contains(&last)
            && has_day_fractions(table, column) =>
        {
            1.0 / DAY_SECONDS
        }
        _ => return false,
    };

    regular_step(table, column).is_some_and(|step| step / unit <= 7.0 * DAY_SECONDS)
}

/// Whether the first cells of two columns are times within a year of each other.
pub fn start_together(table: &Table, left: usize, right: usize) -> bool {
    let seconds = |column: usize| {
        let cell = table.rows[0].cell(column);
        let Some(number) = numbers::plain(cell) else {
            let time =
                dates::parse(cell, Order::DayFirst).or(dates::parse(cell, Order::MonthFirst));
            return u32::try_from(time?.0 / 1000).ok().map(f64::from);
        };
        let of_serial = (number - SERIAL_DAY_OF_1970) * DAY_SECONDS;
        unix_unit(number)
            .map(|unit| number / unit)
            .or(SERIAL_DAYS.contains(&number).then_some(of_serial))
    };
    let both = seconds(left).zip(seconds(right));
    both.is_some_and(|(left, right)| (left - right).abs() < 366.0 * DAY_SECONDS)
}

/// Seconds have at most three decimals.
fn has_day_fractions(table: &Table, column: usize) -> bool {
    let mut fractions = table.rows.iter().filter_map(|row| row.cell(column).split_once(['.', ',']));
    fractions.any(|(_, decimals)| decimals.trim_end_matches('0').len() > 3)
}

pub fn read(table: &Table, column: usize, format: Option<TimeFormat>) -> Result<Vec<Time>> {
    match table.kinds[column] {
        Kind::Number => read_numbers(table, column, format),
        Kind::Clock if table.columns_of(Kind::Date).next().is_none() => {
            Err(format!("{} has times of day without dates", table.title(column)))
        }
        Kind::Clock => read_dates(table, table.columns_of(Kind::Date).next().unwrap_or(0), format),
        _ => read_dates(table, column, format),
    }
}

/// Reads a column of dates, whose times of day may be in another column. Fails if the order of day
/// and month is ambiguous.
fn read_dates(table: &Table, column: usize, format: Option<TimeFormat>) -> Result<Vec<Time>> {
    let first = &table.rows[0];
    let has_own_clock = table.rows.iter().any(|row| day_of(row.cell(column)).contains(':'));
    let clock = table.columns_of(Kind::Clock).next().filter(|_| !has_own_clock);
    let parse_all = |order: Order| -> std::result::Result<Vec<Time>, &Row> {
        let rows = table.rows.iter();
        rows.map(|row| dates::parse(&date_text(row, column, clock), order).ok_or(row)).collect()
    };
    let unreadable = |row: &Row| table.problem(row, &date_text(row, column, clock), NOT_A_TIME);

    let order = match format {
        Some(TimeFormat::DayFirst) => Order::DayFirst,
        Some(TimeFormat::MonthFirst) => Order::MonthFirst,
        _ if starts_with_short_year(table, column) => {
            let problem = "may start with its year; \
                           export years with four digits, or give --time-format day-first";
            return Err(table.problem(first, first.cell(column), problem));
        }
        _ if has_dots(table, column) => Order::DayFirst,
        _ => {
            return match (parse_all(Order::DayFirst), parse_all(Order::MonthFirst)) {
                (Ok(times), Ok(others)) if times != others => {
                    let problem = "may start with the day or the month; \
                                   give --time-format day-first or month-first";
                    Err(table.problem(first, first.cell(column), problem))
                }
                (Ok(times), _) | (_, Ok(times)) => Ok(times),
                // The order that got further is more likely the right one, so its row is reported.
                (Err(row), Err(other)) => {
                    Err(unreadable(if row.number > other.number { row } else { other }))
                }
            };
        }
    };
    parse_all(order).map_err(unreadable)
}

/// A date without the midnight that a data frame adds to it.
fn day_of(cell: &str) -> &str {
    let midnights = [" 00:00:00", "T00:00:00", " 00:00", " 0:00"];
    midnights.iter().find_map(|midnight| cell.strip_suffix(midnight)).unwrap_or(cell)
}

/// The date, with its time of day if that has a column of its own.
fn date_text(row: &Row, date: usize, clock: Option<usize>) -> Cow<'_, str> {
    match clock {
        Some(clock) => format!("{} {}", day_of(row.cell(date)), row.cell(clock)).into(),
        None => row.cell(date).into(),
    }
}

/// In dates such as `26/03/11` and `26/03/12`, the last field changes while the first does not.
/// A single day such as `26/03/11` does not show where its year is.
fn starts_with_short_year(table: &Table, column: usize) -> bool {
    let fields = |row: &Row| -> Option<[u8; 3]> {
        let mut fields =
            row.cell(column).split(['/', '-', '.', ' ']).map(|field| field.parse().ok());
        Some([fields.next()??, fields.next()??, fields.next()??])
    };
    let dates: Vec<[u8; 3]> = table.rows.iter().filter_map(fields).collect();
    let is_single_day = dates.first().is_some_and(|first| {
        matches!(first, [13..=99, ..=12, ..=31]) && dates.iter().all(|date| date == first)
    });
    (is_single_day && !has_dots(table, column))
        || dates.windows(2).any(|pair| pair[0][..2] == pair[1][..2] && pair[0][2] != pair[1][2])
}

fn has_dots(table: &Table, column: usize) -> bool {
    table.rows[0].cell(column).trim_start_matches(char::is_numeric).starts_with('.')
}

/// Reads a column of numeric times: compact dates, a spreadsheet's day numbers, Unix times, or
/// offsets in the unit that the column's name states.
fn read_numbers(table: &Table, column: usize, format: Option<TimeFormat>) -> Result<Vec<Time>> {
    let compact = table.rows.iter().map(|row| dates::parse_compact(row.cell(column)));
    if format.is_none()
        && let Some(times) = compact.collect::<Option<Vec<_>>>()
    {
        return Ok(times);
    }

    let first = numbers::plain(table.rows[0].cell(column)).unwrap_or_default();
    let is_serial = match format {
        Some(format) => format == TimeFormat::Serial,
        None => are_day_numbers(table, column)?,
    };

    let name = table.name(column);
    let words: Vec<&str> = name.split(|letter: char| !letter.is_alphabetic()).collect();
    let is_named =
        |unit: &str| words.iter().any(|word| *word == unit || word.strip_suffix('s') == Some(unit));
    let named_unit = NAMED_UNITS.iter().find(|(unit, _)| format.is_none() && is_named(unit));

    let seconds = |number: f64| {
        let (seconds, plausible) = if is_serial {
            (((number - SERIAL_DAY_OF_1970) * DAY_SECONDS).round(), UNIX_SECONDS)
        } else if let Some(unit) = unix_unit(first) {
            (number / unit, UNIX_SECONDS)
        } else {
            let unit_seconds = named_unit.map_or(1.0, |(_, length)| *length);
            (number * unit_seconds, 0.0..UNIX_SECONDS.start)
        };
        plausible.contains(&seconds).then_some(seconds)
    };

    let time = |row: &Row| {
        let cell = row.cell(column);
        let seconds = numbers::plain(cell).and_then(seconds);
        let seconds = seconds.ok_or_else(|| table.problem(row, cell, "is not a plausible time"))?;
        #[expect(clippy::cast_possible_truncation, reason = "the range has been checked")]
        Ok(Time((seconds * 1000.0).round() as i64))
    };
    let times: Vec<Time> = table.rows.iter().map(time).collect::<Result<_>>()?;

    // A spreadsheet shows and saves a long number as 1.77319E+12.
    let is_rounded = |pair: &&[Row]| {
        pair[0].cell(column).contains(['e', 'E']) && pair[0].cell(column) == pair[1].cell(column)
    };
    match table.rows.windows(2).find(is_rounded) {
        Some(pair) => Err(table.problem(
            &pair[0],
            pair[0].cell(column),
            "is rounded; export times with all digits",
        )),
        None => Ok(times),
    }
}

fn are_day_numbers(table: &Table, column: usize) -> Result<bool> {
    let numbers = numbers_of(table, column);
    if !numbers.iter().all(|number| SERIAL_DAYS.contains(number)) {
        return Ok(false);
    }
    if has_day_fractions(table, column) || table.name(column).contains("date") {
        return Ok(true);
    }

    if numbers.windows(2).any(|pair| (pair[1] - pair[0]).abs() <= 1.0) {
        let first = &table.rows[0];
        let problem =
            "may be seconds or a spreadsheet's day number; give --time-format seconds or serial";
        return Err(table.problem(first, first.cell(column), problem));
    }
    Ok(false)
}
