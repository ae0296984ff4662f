//! Reads a load series from CSV, or from the JSON output of a range query.

use novacron_model::autoscaling::simulation::VALUES_MAX;
use novacron_model::monitoring::query::QueryResult;
use novacron_model::text::excerpt;
use novacron_model::{Seconds, Time};
use serde_json::Value;

/// Values at regular times. `None` is a gap.
#[derive(Debug, PartialEq)]
pub struct Series {
    pub start: Option<Time>,
    pub step: Seconds,
    pub values: Vec<Option<f64>>,
}

/// Headers of a first column that holds times.
const TIME_HEADERS: [&str; 6] = ["time", "date", "minute", "second", "epoch", "unix"];
/// The years 1982 to 2064 as spreadsheets count them, in days since 1899.
const SERIAL_DAYS: std::ops::Range<f64> = 30_000.0..60_000.0;

pub fn parse(text: &str, column: Option<&str>, step: Option<Seconds>) -> Result<Series, String> {
    if step == Some(Seconds(0)) {
        return Err("the resolution must be at least 1 s".to_owned());
    }
    if text.trim_start().starts_with('{') || text.trim_start().starts_with("[{") {
        return resample(from_json(text)?, step);
    }
    let lines = text.lines().enumerate().map(|(index, line)| (index + 1, line.trim()));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    // Excel's declaration of the separator.
    let lines = lines.skip_while(|(_, line)| line.starts_with("sep="));
    let mut rows: Vec<_> = lines.map(|(number, line)| (number, fields(line))).collect();
    // Spreadsheets end with rows of separators only.
    while rows.last().is_some_and(|(_, row)| row.iter().all(|field| field.is_empty())) {
        rows.pop();
    }
    let (_, first) = rows.first().ok_or("the series is empty")?;
    let is_data = |field: &&str| value(field).is_ok() || time(field).is_some();
    let header = if first.iter().all(is_data) { Vec::new() } else { rows.remove(0).1 };
    let (_, first) = rows.first().ok_or("the series has a header but no values")?;
    let times = time_column(&header, first);
    let position = match column {
        None => usize::from(times == Some(0)),
        Some(name) => (header.iter().position(|it| *it == name))
            .or_else(|| name.parse::<usize>().ok()?.checked_sub(1))
            .ok_or_else(|| format!("there is no column \"{}\"", excerpt(name)))?,
    };
    let (mut values, mut samples) = (Vec::new(), Vec::new());
    for (number, row) in &rows {
        let field = |position: usize| {
            row.get(position).copied().ok_or_else(|| format!("line {number} has too few columns"))
        };
        if !header.is_empty() && row.iter().skip(header.len()).any(|field| !field.is_empty()) {
            return Err(format!(
                "line {number} has more columns than the header; write numbers without commas"
            ));
        }
        let load =
            value(field(position)?).map_err(|problem| format!("line {number}: {problem}"))?;
        if let Some(times) = times {
            let text = field(times)?;
            let unreadable = || {
                let text = excerpt(text);
                format!("line {number}: \"{text}\" is not a time such as 2026-01-31 12:00:00")
            };
            if is_serial_date(text) && first.get(times).is_some_and(|it| is_day_number(it)) {
                return Err(format!(
                    "line {number}: \"{}\" looks like a spreadsheet's day number; \
                     export times as 2026-01-31 12:00:00",
                    excerpt(text)
                ));
            }
            samples.push((time(text).ok_or_else(unreadable)?, load));
        } else {
            values.push(load);
        }
    }
    if times.is_some() {
        return resample(samples, step);
    }
    Ok(Series { start: None, step: step.unwrap_or(Seconds(60)), values })
}

/// The first column if it can hold times, or another one that is named exactly like a time column.
fn time_column(header: &[&str], row: &[&str]) -> Option<usize> {
    let is_first = row.len() > 1
        && header.first().is_none_or(|name| {
            let name = name.to_ascii_lowercase();
            TIME_HEADERS.iter().any(|it| name.contains(it)) || value(row[0]).is_err()
        });
    let names = ["time", "timestamp", "date", "datetime"];
    let is_named = |name: &&str| names.iter().any(|it| name.eq_ignore_ascii_case(it));
    if is_first { Some(0) } else { header.iter().position(is_named).filter(|it| *it > 0) }
}

fn from_json(text: &str) -> Result<Vec<(Time, Option<f64>)>, String> {
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    // The Prometheus API wraps the list of series that `promtool query range -o json` prints.
    if let Some(matrix) = json.as_array().or_else(|| json["data"]["result"].as_array()) {
        return from_prometheus(matrix);
    }
    let result: QueryResult = serde_json::from_str(text)
        .map_err(|error| format!("it is not the JSON output of a metrics query: {error}"))?;
    let [series] = &result.series[..] else {
        return Err(format!("it has {} series; sum them into one", result.series.len()));
    };
    Ok(series.points.iter().map(|it| (it.time, it.value.is_finite().then_some(it.value))).collect())
}

fn from_prometheus(matrix: &[Value]) -> Result<Vec<(Time, Option<f64>)>, String> {
    let [series] = matrix else {
        return Err(format!("it has {} series; sum them into one", matrix.len()));
    };
    let sample = |pair: &Value| Some((time(&pair[0].to_string())?, value(pair[1].as_str()?).ok()?));
    let pairs = series["values"].as_array();
    let samples: Option<Vec<_>> = pairs.and_then(|pairs| pairs.iter().map(sample).collect());
    samples.ok_or_else(|| "it is not the result of a range query".to_owned())
}

/// Whether a field is a day number with a time of day. Seconds have at most three decimals.
fn is_serial_date(field: &str) -> bool {
    field.split_once('.').is_some_and(|(_, decimals)| decimals.trim_end_matches('0').len() > 3)
        && is_day_number(field)
}

fn is_day_number(field: &str) -> bool {
    field.parse::<f64>().is_ok_and(|days| SERIAL_DAYS.contains(&days))
}

fn fields(line: &str) -> Vec<&str> {
    let separator = [';', '\t', ','].into_iter().find(|it| line.contains(*it)).unwrap_or(' ');
    let mut is_quoted = false;
    let fields = line.split(move |character: char| {
        is_quoted ^= character == '"';
        character == separator && !is_quoted
    });
    let fields = fields.filter(|field| separator != ' ' || !field.is_empty());
    fields.map(|field| field.trim().trim_matches('"')).collect()
}

/// An empty field and a value that is not finite are gaps.
fn value(field: &str) -> Result<Option<f64>, String> {
    if ["", "null", "na", "n/a"].iter().any(|gap| field.eq_ignore_ascii_case(gap)) {
        return Ok(None);
    }
    let number =
        field.parse::<f64>().map_err(|_| format!("\"{}\" is not a number", excerpt(field)))?;
    Ok(number.is_finite().then_some(number))
}

/// Unix seconds or milliseconds, or a date and time.
fn time(field: &str) -> Option<Time> {
    // A date such as 31.01.2026 is not a number of seconds.
    let decimal =
        field.split_once('.').filter(|(_, rest)| rest.bytes().all(|it| it.is_ascii_digit()));
    let whole = decimal.map_or(field, |(whole, _)| whole);
    match whole.parse::<i64>() {
        Ok(seconds @ 0..100_000_000_000) => Some(Time(seconds * 1000)),
        Ok(millis @ 0..100_000_000_000_000) => Some(Time(millis)),
        Err(_) if field.contains('-') => Time::parse_past(field, Time(0)).ok(),
        // Only a date that starts with the year is unambiguous.
        Err(_) if field.find('/') == Some(4) => {
            Time::parse_past(&field.replace('/', "-"), Time(0)).ok()
        }
        _ => None,
    }
}

/// Averages samples into steps. By default a step is the median time between them.
fn resample(
    mut samples: Vec<(Time, Option<f64>)>,
    step: Option<Seconds>,
) -> Result<Series, String> {
    samples.sort_by_key(|(time, _)| *time);
    let (Some((start, _)), Some((end, _))) = (samples.first(), samples.last()) else {
        return Err("the series is empty".to_owned());
    };
    let mut gaps: Vec<u64> = samples.windows(2).map(|it| it[1].0.since(it[0].0)).collect();
    gaps.retain(|gap| *gap > 0);
    gaps.sort_unstable();
    let median = gaps.get(gaps.len() / 2).map_or(60, |gap| ((gap + 500) / 1000).max(1));
    // At the file's own step, a sample that is slightly early still belongs to its own slot.
    let tolerance = if step.is_none() { median * 500 } else { 0 };
    let step = step.unwrap_or(Seconds(median));
    let width = step.0.saturating_mul(1000);
    let slot = |time: &Time| {
        usize::try_from((time.since(*start) + tolerance) / width).unwrap_or(usize::MAX)
    };
    if slot(end) >= VALUES_MAX {
        return Err(format!(
            "the series has more than {VALUES_MAX} steps; use a larger --resolution"
        ));
    }
    let mut sums = vec![(0.0, 0.0); slot(end) + 1];
    for (time, load) in &samples {
        if let Some(load) = load {
            let (sum, count) = &mut sums[slot(time)];
            *sum += load;
            *count += 1.0;
        }
    }
    let mean = |(sum, count): (f64, f64)| (count > 0.0).then_some(sum / count);
    Ok(Series { start: Some(*start), step, values: sums.into_iter().map(mean).collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_give_the_step_and_reveal_gaps() {
        let text = "minute,count\r\n1995-07-01 00:00:00,4\r\n1995-07-01 00:01:00,NaN\r\n\
                    1995-07-01 00:02:00,6\r\n1995-07-01 00:04:00,7\r\n";
        let series = parse(text, None, None).unwrap();
        assert_eq!(series.values, [Some(4.0), None, Some(6.0), None, Some(7.0)]);
        assert_eq!(series.step, Seconds(60));
        let coarse = parse("0 1\n300 3\n600 8\n", None, Some(Seconds(600))).unwrap();
        assert_eq!(coarse.values, [Some(2.0), Some(8.0)]);
        let swapped = parse("value,timestamp\n1,0\n2,300\n,\n", None, None).unwrap();
        assert_eq!((swapped.step, swapped.values), (Seconds(300), vec![Some(1.0), Some(2.0)]));
    }

    #[test]
    fn samples_with_jitter_keep_their_own_steps() {
        let series = parse("1 1\n60 2\n120 3\n181 4\n241 5\n", None, None).unwrap();
        assert_eq!(series.values, [1.0, 2.0, 3.0, 4.0, 5.0].map(Some));
    }

    #[test]
    fn exports_of_prometheus_and_spreadsheets_are_read() {
        let matrix = r#"[{"metric":{},"values":[[0.5,"1"],[60.5,"NaN"],[120.5,"3"]]}]"#;
        let response = format!(r#"{{"status":"success","data":{{"result":{matrix}}}}}"#);
        let sheet = "sep=;\ntime;load\n1970/01/01 00:00:00;1\n1970/01/01 00:01:00;\n\
                     1970/01/01 00:02:00;3\n";
        for text in [matrix, response.as_str(), sheet] {
            let series = parse(text, None, None).unwrap();
            assert_eq!(series.step, Seconds(60), "{text}");
            assert_eq!(series.values, [Some(1.0), None, Some(3.0)], "{text}");
        }
    }

    #[test]
    fn day_numbers_are_not_taken_for_seconds() {
        let problem = parse("time,load\n46083,1\n46083.0034722,2\n", None, None).unwrap_err();
        assert!(problem.contains("line 3") && problem.contains("day number"), "{problem}");
    }

    #[test]
    fn a_file_without_times_is_read_by_column() {
        let text = "cpu;mem\n1;2\n3;4\n";
        assert_eq!(parse(text, None, None).unwrap().values, [Some(1.0), Some(3.0)]);
        assert_eq!(parse(text, Some("mem"), None).unwrap().values, [Some(2.0), Some(4.0)]);
        assert_eq!(parse("5\n6\n", None, None).unwrap().values, [Some(5.0), Some(6.0)]);
    }

    #[test]
    fn problems_name_their_line() {
        let problem = |text| parse(text, None, None).unwrap_err();
        assert_eq!(problem(""), "the series is empty");
        assert_eq!(problem("load\n"), "the series has a header but no values");
        assert_eq!(problem("1\n2\nmany\n"), "line 3: \"many\" is not a number");
        assert!(problem("time,load\n01.01.2026 00:10,1\n").contains("is not a time"));
        assert_eq!(problem("time,load\n0,\"1,200.5\"\n"), "line 2: \"1,200.5\" is not a number");
        assert!(problem("time,load\n0,1,200.5\n").contains("line 2 has more columns"));
        assert!(problem("0,1\n1,1\n2,1\n99999999,1\n").contains("--resolution"));
    }
}
