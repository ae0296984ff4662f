//! Reads a column of numbers, with the marks of any locale and with units.

use super::table::Table;
use super::{DecimalMark, Result};

const GAPS: [&str; 23] = [
    "",
    "-",
    "null",
    "none",
    "na",
    "n/a",
    "<na>",
    "nan",
    "-nan",
    "inf",
    "+inf",
    "-inf",
    "infinity",
    "+infinity",
    "-infinity",
    "undefined",
    "#n/a",
    "#nv",
    "#div/0!",
    "#num!",
    "#value!",
    "#ref!",
    "#name?",
];
/// Marks between thousands, besides the point and the comma.
const GROUP_MARKS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];
const UNIT_LENGTH_MAX: usize = 8;
/// Grafana chooses one of these for each value.
const PREFIXES: [(&str, f64); 16] = [
    ("", 1.0),
    ("n", 1e-9),
    ("µ", 1e-6),
    ("u", 1e-6),
    ("m", 1e-3),
    ("k", 1e3),
    ("K", 1e3),
    ("M", 1e6),
    ("Mil", 1e6),
    ("G", 1e9),
    ("Bil", 1e9),
    ("T", 1e12),
    ("Ki", 1024.0),
    ("Mi", 1_048_576.0),
    ("Gi", 1_073_741_824.0),
    ("Ti", 1_099_511_627_776.0),
];

pub fn is_gap(cell: &str) -> bool {
    GAPS.iter().any(|gap| gap.eq_ignore_ascii_case(cell))
}

pub fn is_number(cell: &str) -> bool {
    parse(cell, DecimalMark::Point).or_else(|| parse(cell, DecimalMark::Comma)).is_some()
}

/// A cell without a unit, in which a comma can only be the decimal mark.
pub fn plain(cell: &str) -> Option<f64> {
    cell.replace(',', ".").parse().ok().filter(|number: &f64| number.is_finite())
}

/// A number and its unit.
type Quantity<'a> = (f64, &'a str);

fn parse(cell: &str, mark: DecimalMark) -> Option<Quantity<'_>> {
    let end = cell.rfind(|last: char| last.is_ascii_digit())? + 1;
    let (text, unit) = cell.split_at(end);
    let unit = unit.strip_prefix('.').filter(|rest| rest.is_empty()).unwrap_or(unit).trim();
    let is_unit = |letter: char| letter.is_alphabetic() || "%°/".contains(letter);
    if !unit.chars().all(is_unit) || unit.chars().count() > UNIT_LENGTH_MAX {
        return None;
    }

    let (decimal, group) = if mark == DecimalMark::Point { ('.', ',') } else { (',', '.') };
    let text = text.replace('−', "-");
    let (whole, fraction) = text.split_once(decimal).unwrap_or((&text, ""));

    let groups: Vec<&str> =
        whole.split(|other| other == group || GROUP_MARKS.contains(&other)).collect();
    let leading = groups[0].trim_start_matches(['+', '-']);
    let is_grouped = (1..=3).contains(&leading.len())
        && !leading.starts_with('0')
        && groups[1..].iter().all(|digits| digits.len() == 3);
    if groups.len() > 1 && !is_grouped {
        return None;
    }

    let point = if fraction.is_empty() { "" } else { "." };
    let number = format!("{}{point}{fraction}", groups.concat()).parse().ok()?;
    Some((number, unit))
}

/// Reads a column's values, with `None` for a gap. Units that differ only in their prefix are
/// converted to their base unit.
pub fn read(table: &Table, column: usize, mark: Option<DecimalMark>) -> Result<Vec<Option<f64>>> {
    let mark = match mark {
        Some(mark) => mark,
        None => detect_mark(table, column)?,
    };

    let mut quantities = Vec::new();
    for row in &table.rows {
        let cell = row.cell(column);
        let quantity = parse(cell, mark);
        if quantity.is_none() && !is_gap(cell) {
            return Err(table.problem(row, cell, "is not a number"));
        }
        quantities.push(quantity.filter(|(number, _)| number.is_finite()));
    }

    let Some((_, first_unit)) = quantities.iter().flatten().next().copied() else {
        return Err(format!("{} has no values", table.title(column)));
    };
    let Some((_, other_unit)) = quantities.iter().flatten().find(|(_, unit)| *unit != first_unit)
    else {
        return Ok(quantities.iter().map(|quantity| quantity.map(|(number, _)| number)).collect());
    };

    let mut bases = PREFIXES.iter().filter_map(|(prefix, _)| first_unit.strip_prefix(prefix));
    let base = bases.find(|base| factor(other_unit, base).is_some()).unwrap_or(first_unit);
    let scaled = table.rows.iter().zip(&quantities).map(|(row, quantity)| {
        let Some((number, unit)) = quantity else { return Ok(None) };
        let mixed = "has another unit than the first value; export the values without formatting";
        let factor =
            factor(unit, base).ok_or_else(|| table.problem(row, row.cell(column), mixed))?;
        Ok(Some(number * factor))
    });
    scaled.collect()
}

fn factor(unit: &str, base: &str) -> Option<f64> {
    let prefix = unit.strip_suffix(base)?;
    PREFIXES.iter().find(|(known, _)| *known == prefix).map(|(_, factor)| *factor)
}

fn detect_mark(table: &Table, column: usize) -> Result<DecimalMark> {
    let cells = || table.rows.iter().map(|row| row.cell(column));
    let readable = |mark| cells().filter(|cell| parse(cell, mark).is_some()).count();
    match readable(DecimalMark::Point).cmp(&readable(DecimalMark::Comma)) {
        std::cmp::Ordering::Greater => return Ok(DecimalMark::Point),
        std::cmp::Ordering::Less => return Ok(DecimalMark::Comma),
        std::cmp::Ordering::Equal => {}
    }

    // A point before three digits is a decimal point, unless whole numbers just below 1.000 are there.
    let has_hundreds = cells().any(|cell| cell.len() == 3 && cell.parse::<u16>().is_ok());
    let is_ambiguous = |cell: &str| {
        is_number(cell) && (cell.contains(',') || (has_hundreds && cell.contains('.')))
    };
    match table.rows.iter().find(|row| is_ambiguous(row.cell(column))) {
        Some(row) => Err(table.problem(
            row,
            row.cell(column),
            "may have decimals or thousands; give --decimal-mark point or comma",
        )),
        None => Ok(DecimalMark::Point),
    }
}
