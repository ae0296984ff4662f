//! Chooses the columns with the times and the values.

use novacron_model::text::excerpt;

use super::dates::is_date;
use super::table::{self, Kind, Table};
use super::{ReadOptions, Result, times};

const TIME_NAMES: [&str; 8] =
    ["time", "timestamp", "timestamps", "date", "datetime", "ts", "epoch", "when"];
/// Parts of the name of a first column that has times, but also of some that have values.
const TIME_WORDS: [&str; 8] = ["time", "date", "day", "hour", "minute", "second", "epoch", "unix"];
const IDENTIFIER_NAMES: [&str; 7] = ["id", "index", "row", "no", "nr", "table", "unnamed: 0"];

pub struct Selection {
    pub time: Option<usize>,
    pub value: usize,
    /// Another column that may be the one that the user wants.
    pub alternative: Option<usize>,
}

pub fn select(table: &Table, options: &ReadOptions) -> Result<Selection> {
    let given = |name: &Option<String>| name.as_deref().map(|name| find(table, name)).transpose();
    let value = given(&options.value_column)?;
    let time = match given(&options.time_column)? {
        Some(time) => Some(time),
        None => detect_time(table, value)?,
    };
    match value {
        Some(value) if Some(value) == time => {
            Err(format!("{} has the times, not values", table.title(value)))
        }
        Some(value) => Ok(Selection { time, value, alternative: None }),
        None => detect_value(table, time),
    }
}

pub fn is_time_name(name: &str) -> bool {
    let name = name.trim_start_matches(['_', '@']).to_ascii_lowercase();
    TIME_NAMES.contains(&name.as_str()) || name.ends_with("_at")
}

fn find(table: &Table, name: &str) -> Result<usize> {
    let width = table.kinds.len();
    let exact = table.header.iter().position(|other| other == name);
    let similar = || (0..width).find(|column| table.name(*column) == name.trim().to_lowercase());
    let numbered = || name.parse::<usize>().ok()?.checked_sub(1).filter(|column| *column < width);
    exact.or_else(similar).or_else(numbered).ok_or_else(|| {
        let titles: Vec<String> = (0..width.min(12)).map(|column| table.title(column)).collect();
        format!("there is no column \"{}\"; it has {}", excerpt(name), titles.join(", "))
    })
}

/// Finds the column of times, if there is one. `value` is the column of values, if it is known.
fn detect_time(table: &Table, value: Option<usize>) -> Result<Option<usize>> {
    // Exports may repeat the start of their period in every row.
    let varies = |column: &usize| {
        table.rows.iter().any(|row| row.cell(*column) != table.rows[0].cell(*column))
    };
    let dates = || table.columns_of(Kind::Date);
    let named = || {
        let has_data = |column: &usize| table.kinds[*column] != Kind::Empty;
        (0..table.kinds.len()).filter(has_data).find(|column| is_time_name(&table.name(*column)))
    };
    let numeric = || table.columns_of(Kind::Number).filter(|column| Some(*column) != value);
    // Times in an unknown notation are reported, and not left out.
    let starts_with_date =
        |column: &usize| table.rows[0].cell(*column).split(' ').next().is_some_and(is_date);

    // The strongest evidence comes first.
    let found = (dates().find(varies).or_else(|| dates().next()))
        .or_else(named)
        .or_else(|| numeric().find(|column| times::are_timestamps(table, *column)))
        .or_else(|| table.columns_of(Kind::Clock).next())
        .or_else(|| table.columns_of(Kind::Text).find(starts_with_date));
    if found.is_some() || table.columns_of(Kind::Number).count() < 2 {
        return Ok(found);
    }

    let has_column = |name: &str| (0..table.kinds.len()).any(|column| table.name(column) == name);
    if has_column("year") && has_column("month") {
        return Err("its dates are split into year and month; join them in one column".to_owned());
    }
    if numeric().next() == Some(0) { detect_time_in_first(table, value) } else { Ok(None) }
}

/// Decides whether the first of several columns of numbers has times.
fn detect_time_in_first(table: &Table, value: Option<usize>) -> Result<Option<usize>> {
    let name = table.name(0);
    let may_be_time = table.header.is_empty() || TIME_WORDS.iter().any(|word| name.contains(word));
    let is_ordered = times::are_ordered(table, 0);
    if !may_be_time && (!is_ordered || is_identifier(table, 0) || table::is_counter(&table.rows, 0))
    {
        return Ok(None);
    }

    if (may_be_time && is_ordered) || times::regular_step(table, 0).is_some() {
        return Ok(Some(0));
    }
    match value {
        Some(_) => Ok(None),
        None => Err(format!(
            "it is unclear whether {} has times or values; give --time-column or --value-column",
            table.title(0)
        )),
    }
}

pub fn is_identifier(table: &Table, column: usize) -> bool {
    let name = table.name(column);
    let is_index = column == 0 && name.is_empty() && !table.header.is_empty();
    is_index
        || IDENTIFIER_NAMES.contains(&name.as_str())
        || name.ends_with("_id")
        || name.ends_with(" id")
}

/// Chooses the column of values: the first whose numbers are not times, IDs or row numbers.
fn detect_value(table: &Table, time: Option<usize>) -> Result<Selection> {
    let is_other = |column: &usize| Some(*column) != time && !is_identifier(table, *column);
    let mut candidates: Vec<usize> = table.columns_of(Kind::Number).filter(is_other).collect();

    // The size of a growing disk can look like a Unix time, but not like that of its own row.
    let has_times = |column: usize| {
        times::are_timestamps(table, column)
            && time.is_none_or(|time| times::start_together(table, time, column))
    };
    candidates.retain(|column| !has_times(*column));

    let is_row_number = |column: usize| {
        time.is_none_or(|time| column < time) && table::is_counter(&table.rows, column)
    };
    if candidates.len() > 1 && is_row_number(candidates[0]) {
        candidates.remove(0);
    }

    // A column of damaged numbers is chosen, so that its first cell is reported.
    let damaged = || table.columns_of(Kind::Text).filter(is_other).last();
    let first = candidates.first().copied().or_else(damaged).ok_or("it has no column of values")?;

    // With numbers on both sides of the times, only a column's name can decide.
    let surrounds = |time: usize| first < time && candidates.last() > Some(&time);
    let value = if time.is_some_and(surrounds) {
        let is_named = |column: &&usize| table.name(**column).trim_start_matches('_') == "value";
        *candidates.iter().find(is_named).ok_or_else(|| {
            let last = table.title(candidates[candidates.len() - 1]);
            format!("{} and {last} both have numbers; give --value-column", table.title(first))
        })?
    } else {
        first
    };

    let alternative = candidates.into_iter().find(|column| *column != value);
    Ok(Selection { time, value, alternative })
}
