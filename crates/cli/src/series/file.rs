//! Reads the series that a command names, and fits its values into a request.

use std::path::Path;

use serde_json::json;

use super::{ReadOptions, Series, Usage};
use crate::failure::{Failure, Result};
use crate::{input, output};

/// The API takes 1 MiB, of which the other fields need little.
const VALUES_BYTES_MAX: usize = 1000 << 10;
/// Values are rounded to the first of these numbers of significant digits at which they fit.
const DIGITS: [usize; 6] = [12, 9, 8, 7, 6, 5];
/// Rounding may change a value by this share of the range of all values.
const ROUNDING_MAX: f64 = 1e-3;

/// Reads the file, and tells the user which parts of it are used.
pub fn read(path: &Path, options: &ReadOptions, usage: Usage) -> Result<Series> {
    let name = input::display_name(path);
    let bytes = input::read_bytes(path)?;
    if bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        let problem = format!("cannot read {name}: it is a workbook or an archive");
        return Err(Failure::usage(problem).hint("save the sheet as CSV"));
    }

    // Excel saves CSV in the legacy encoding of Windows, which matters only for names and units.
    let text = novacron_model::text::decode(&bytes).unwrap_or_else(|_| {
        novacron_model::text::normalize(&novacron_model::text::decode_declared(&bytes))
    });
    let parsed = if text.contains('\0') {
        Err("it is not a text file".to_owned())
    } else {
        super::parse(&text, options, usage)
    };
    let (series, notes) =
        parsed.map_err(|problem| Failure::usage(format!("cannot read {name}: {problem}")))?;

    for note in notes {
        output::note(format!("{name}: {note}"));
    }
    Ok(series)
}

/// The values, rounded if the request would otherwise be too large.
pub fn round_to_fit(values: &[Option<f64>]) -> Result<Vec<Option<f64>>> {
    let fits = |values: &[Option<f64>]| json!(values).to_string().len() <= VALUES_BYTES_MAX;
    if fits(values) {
        return Ok(values.to_vec());
    }

    let known = || values.iter().flatten().copied();
    let range = known().fold(f64::MIN, f64::max) - known().fold(f64::MAX, f64::min);
    for digits in DIGITS {
        let round = |value: f64| format!("{value:.*e}", digits - 1).parse().unwrap_or(value);
        let rounded: Vec<_> = values.iter().map(|value| value.map(round)).collect();
        if fits(&rounded)
            && known().all(|value| (round(value) - value).abs() <= range * ROUNDING_MAX)
        {
            output::note(format!(
                "the values are rounded to {digits} digits to fit into a request"
            ));
            return Ok(rounded);
        }
    }

    Err(Failure::usage(format!("{} values of this size do not fit into a request", values.len()))
        .hint("use a larger --resolution"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_series_is_rounded_only_while_its_changes_remain() {
        let wave = |level: f64| -> Vec<_> {
            (0..100_000).map(|index| Some(level + (f64::from(index) / 229.0).sin())).collect()
        };
        let rounded = round_to_fit(&wave(50.0)).unwrap();
        assert!((rounded[1].unwrap() - 50.004_366_8).abs() < 1e-5, "{:?}", rounded[1]);
        assert!(round_to_fit(&wave(1e9)).unwrap_err().message.contains("do not fit"));
        assert_eq!(round_to_fit(&wave(50.0)[..9]).unwrap(), wave(50.0)[..9]);
    }
}
