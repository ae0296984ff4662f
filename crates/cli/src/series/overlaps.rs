//! Notices a table that has more than one series, because their mean is none of them.

use std::collections::{HashMap, HashSet};

use novacron_model::Time;
use novacron_model::text::excerpt;

use super::columns::is_identifier;
use super::table::{self, Kind, Row, Table};
use super::{ReadOptions, Result};

/// A row, and an earlier one with the same time.
struct Repeat<'a> {
    time: Time,
    first: &'a Row,
    row: &'a Row,
}

impl Repeat<'_> {
    fn differs_in(&self, column: usize) -> bool {
        self.first.cell(column) != self.row.cell(column)
    }
}

/// Refuses several series. Returns a note if some times have several values.
pub fn check(
    table: &Table,
    value: usize,
    times: &[Time],
    options: &ReadOptions,
) -> Result<Option<String>> {
    let mut rows: Vec<(Time, &Row)> = times.iter().copied().zip(&table.rows).collect();
    rows.sort_by_key(|(time, _)| *time);

    let mut first_rows = HashMap::new();
    let mut repeats = Vec::new();
    for (time, row) in rows.iter().copied() {
        let first = *first_rows.entry(time.0).or_insert(row);
        if first.number != row.number {
            repeats.push(Repeat { time, first, row });
        }
    }

    // Several series are told apart by a column of labels.
    for column in (0..table.kinds.len()).filter(|column| *column != value) {
        let is_label = table.kinds[column] == Kind::Text || is_identifier(table, column);
        if !is_label || table::is_counter(&table.rows, column) {
            continue;
        }

        let labels = at_the_same_time(&repeats, column, rows.len());
        if let Some([first, other]) = labels.or_else(|| in_turn(&rows, column)) {
            return Err(format!(
                "it has several series: {} has \"{}\" and \"{}\"; keep one, or sum them",
                table.title(column),
                excerpt(first),
                excerpt(other)
            ));
        }
    }

    let count = repeats.iter().filter(|repeat| repeat.differs_in(value)).count();
    let found = format!("{count} of {} rows repeat a time with another value", rows.len());
    let are_frequent = 4 * count > rows.len();
    if are_frequent && options.resolution.is_none() {
        return Err(format!(
            "{found}, as if it had several series or rounded times; \
             give --resolution to average them"
        ));
    }
    Ok((count > 0).then(|| format!("{found}, and are averaged")))
}

/// Two labels that often have the same time. The end of daylight saving time repeats only an hour.
fn at_the_same_time<'a>(
    repeats: &[Repeat<'a>],
    column: usize,
    rows: usize,
) -> Option<[&'a str; 2]> {
    let different: Vec<_> = repeats.iter().filter(|repeat| repeat.differs_in(column)).collect();
    let first = different.first()?;
    let is_long = different.last()?.time.since(first.time) > 3_600_000;
    let share_min = if is_long { 20 } else { 4 };
    let labels = [first.first.cell(column), first.row.cell(column)];
    (share_min * different.len() > rows).then_some(labels)
}

/// Two of a few labels that take turns, as those of hosts that are sampled one after the other.
fn in_turn<'a>(rows: &[(Time, &'a Row)], column: usize) -> Option<[&'a str; 2]> {
    let labels: Vec<&str> = rows.iter().map(|(_, row)| row.cell(column)).collect();
    let changes: Vec<&[&str]> = labels.windows(2).filter(|pair| pair[0] != pair[1]).collect();
    let distinct = labels.iter().collect::<HashSet<_>>().len();
    let first = changes.first()?;
    (10 * changes.len() > 9 * labels.len() && 4 * distinct <= labels.len())
        .then_some([first[0], first[1]])
}
