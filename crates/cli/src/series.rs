//! Reads a time series from a file, as spreadsheets, data frames and monitoring systems export it.
//!
//! CSV and JSON both become a table of text. The meaning of a column is decided from all its cells,
//! because a single one such as `03/04/2026` or `1,234` can have two.

mod columns;
mod dates;
mod delimited;
pub mod file;
#[cfg(test)]
mod fuzz;
mod json;
mod numbers;
mod overlaps;
pub mod resample;
mod table;
#[cfg(test)]
mod tests;
mod times;

use clap::{Args, ValueEnum};
use novacron_model::{Seconds, Time};

use self::columns::Selection;
use self::table::Table;
pub use self::times::format_time;
use crate::args::typed;

/// The error completes the sentence "cannot read FILE: ".
type Result<T> = std::result::Result<T, String>;

#[derive(Debug, Clone, Default, Args)]
pub struct ReadOptions {
    /// Name or number of the column with the times [default: detected]
    #[arg(long, value_name = "COLUMN")]
    time_column: Option<String>,
    /// Name or number of the column with the values [default: the first with numbers after the time]
    #[arg(long, visible_alias = "column", value_name = "COLUMN")]
    value_column: Option<String>,
    /// Meaning of times that can be read in several ways
    #[arg(long, value_enum, value_name = "FORMAT")]
    time_format: Option<TimeFormat>,
    /// Meaning of numbers such as 1,234 that can be read in two ways
    #[arg(long, value_enum, value_name = "MARK")]
    decimal_mark: Option<DecimalMark>,
    /// Average the samples into steps of this length [default: the file's own, or 1m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    resolution: Option<Seconds>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum TimeFormat {
    /// 03/04/2026 is in April
    DayFirst,
    /// 03/04/2026 is in March
    MonthFirst,
    /// A spreadsheet's days since 1899-12-30
    Serial,
    /// Seconds since 1970, or since the start of the series
    Seconds,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DecimalMark {
    Point,
    Comma,
}

/// What a command does with the series.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    pub steps_max: usize,
    /// At a finer resolution than the file's, repeat each value until the next is due.
    pub holds_values: bool,
}

/// Values at regular times. `None` is a gap.
#[derive(Debug, PartialEq)]
pub struct Series {
    pub start: Option<Time>,
    pub step: Seconds,
    pub values: Vec<Option<f64>>,
}

/// Returns the series, and sentences that say how the text was read.
fn parse(text: &str, options: &ReadOptions, usage: Usage) -> Result<(Series, Vec<String>)> {
    if options.resolution == Some(Seconds(0)) {
        return Err("the resolution must be at least 1 s".to_owned());
    }

    let text = without_code_fence(text);
    let is_json = json::is_json(text);
    let mut table = if is_json { json::read(text)? } else { delimited::read(text)? };
    let selection = columns::select(&table, options)?;

    let mut notes = Vec::new();
    let has_row_numbers = selection.value > 0 && table::is_counter(&table.rows, 0);
    let key_column = selection.time.or(has_row_numbers.then_some(0));
    if let Some(key) = key_column {
        notes.extend(table.drop_footer(key));
    }

    let mark = options.decimal_mark.or(is_json.then_some(DecimalMark::Point));
    let values = numbers::read(&table, selection.value, mark)?;

    let series = if let Some(time) = selection.time {
        let times = times::read(&table, time, options.time_format)?;
        notes.extend(overlaps::check(&table, selection.value, &times, options)?);
        resample::regular(times.into_iter().zip(values).collect(), options.resolution, usage)?
    } else if values.len() > usage.steps_max {
        return Err(format!("it has more than {} values", usage.steps_max));
    } else {
        Series { start: None, step: options.resolution.unwrap_or(Seconds(60)), values }
    };

    notes.insert(0, describe(&table, &selection, &series));
    if let Some(other) = selection.alternative {
        notes.push(format!("{} has numbers too; choose with --value-column", table.title(other)));
    }
    Ok((series, notes))
}

/// Text that was copied from Markdown.
fn without_code_fence(text: &str) -> &str {
    let fenced = || text.trim().strip_prefix("```")?.strip_suffix("```")?.split_once('\n');
    fenced().map_or(text, |(_language, content)| content)
}

fn describe(table: &Table, selection: &Selection, series: &Series) -> String {
    let count = series.values.iter().flatten().count();
    let gaps = match series.values.len() - count {
        0 => String::new(),
        1 => " and 1 gap".to_owned(),
        gaps => format!(" and {gaps} gaps"),
    };
    let values = format!("{count} values{gaps} in {}", table.title(selection.value));
    let step = resample::format_step(series.step);
    let Some((time, start)) = selection.time.zip(series.start) else {
        return format!("{values}, without times; taken to be {step} apart");
    };

    let end = start.plus(Seconds(series.step.0 * (series.values.len() as u64 - 1)));
    let range = format!("{} to {}", format_time(start), format_time(end));
    format!("{values}, {step} apart; {range} in {}", table.title(time))
}
