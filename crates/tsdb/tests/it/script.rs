//! Runs test scripts in the format of Prometheus's `promqltest`.
//!
//! Labels, values, order and failures are compared. Expected warnings and error texts are not.

use std::collections::BTreeMap;

use novacron_tsdb::exposition::parse_labels;
use novacron_tsdb::promql::{Limits, Outcome, Plan, ValueType};
use novacron_tsdb::{Error, Labels, NAME, STALE, Sample, Selected, Selection};

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    Failed(String),
    /// With the missing feature.
    Unsupported(String),
}

/// The samples of a series by time; `None` is a native histogram.
type Points = BTreeMap<i64, Option<f64>>;

/// The line number and verdict of each `eval`.
pub fn run(script: &str) -> Vec<(usize, Verdict)> {
    let (mut data, mut verdicts) = (BTreeMap::<Labels, Points>::new(), Vec::new());
    let lines = script.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.starts_with('#'));
    let mut lines = lines.peekable();
    while let Some((command, number)) = lines.next() {
        let is_command =
            |line: &str| ["eval", "load", "clear"].iter().any(|it| line.starts_with(it));
        let body = std::iter::from_fn(|| lines.next_if(|(line, _)| !is_command(line)));
        let body: Vec<&str> = body.map(|(line, _)| line).filter(|line| !line.is_empty()).collect();
        match command.split_once(' ').unwrap_or((command, "")) {
            ("clear", _) => data.clear(),
            (verb @ ("load" | "load_with_nhcb"), step) => {
                load(&mut data, verb, duration(step), &body);
            }
            (verb @ ("eval" | "eval_fail"), rest) => {
                verdicts.push((number, evaluate(&data, rest, verb == "eval_fail", &body)));
            }
            _ => assert_eq!(command, ""),
        }
    }
    verdicts
}

fn load(data: &mut BTreeMap<Labels, Points>, verb: &str, step: i64, body: &[&str]) {
    for line in body {
        let (labels, points) = parse_series(line, 0, step);
        if let Some(name) = labels.name().strip_suffix("_bucket").filter(|_| verb != "load") {
            let native = data.entry(labels.with("le", "").with(NAME, name)).or_default();
            native.extend(points.keys().map(|time| (*time, None)));
        }
        data.entry(labels).or_default().extend(points);
    }
}

fn duration(text: &str) -> i64 {
    let (mut rest, mut total) = (text.trim(), 0);
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic).unwrap_or(rest.len()));
        let (unit, tail) = tail.split_at(tail.find(char::is_numeric).unwrap_or(tail.len()));
        let units = [("ms", 1), ("", 1000), ("s", 1000), ("m", 60_000), ("h", 3_600_000)];
        total += number.parse::<i64>().unwrap() * units.iter().find(|it| it.0 == unit).unwrap().1;
        rest = tail;
    }
    total
}

fn parse_series(line: &str, start: i64, step: i64) -> (Labels, Points) {
    let (labels, values) = match line.parse::<f64>() {
        Ok(_) => (Labels::default(), line),
        Err(_) => parse_labels(line).unwrap_or_else(|| panic!("not a series: {line}")),
    };
    // Reduce each native histogram to one letter.
    let parts = values.split("{{").map(|part| part.rsplit("}}").next().unwrap());
    let values = parts.collect::<Vec<_>>().join("H");
    let (mut points, mut time) = (Points::new(), start);
    for word in values.split_whitespace().take_while(|word| !word.starts_with('#')) {
        let (word, times) =
            word.split_once('x').map_or((word, None), |(it, n)| (it, n.parse().ok()));
        if word == "_" {
            time += step * times.unwrap_or(1);
            continue;
        }
        let is_sign =
            |(index, _): &(usize, &str)| *index > 0 && !word[..*index].ends_with(['e', 'E']);
        let split = word.match_indices(['+', '-']).find(is_sign).map_or(word.len(), |it| it.0);
        let (first, increment) = (&word[..split], word[split..].parse::<f64>().ok());
        let mut value = match first {
            "H" => None,
            "stale" => Some(STALE),
            _ => Some(first.parse::<f64>().unwrap_or_else(|_| panic!("not a value: {line}"))),
        };
        for _ in 0..=times.unwrap_or(0) {
            points.insert(time, value);
            value = value.map(|value| increment.map_or(value, |increment| value + increment));
            time += step;
        }
    }
    (labels, points)
}

/// `None` if the selection contains a native histogram.
fn select(data: &BTreeMap<Labels, Points>, selection: &Selection) -> Option<Selected> {
    let mut selected = Selected::default();
    for (labels, points) in data.iter().filter(|(labels, _)| selection.matches(labels).unwrap()) {
        let points =
            points.iter().filter(|(time, _)| (selection.start..=selection.end).contains(time));
        let samples = points.map(|(time, value)| Some(Sample::new(*time, (*value)?)));
        selected.insert(labels.clone(), &samples.collect::<Option<Vec<_>>>()?);
    }
    Some(selected)
}

fn evaluate(data: &BTreeMap<Labels, Points>, line: &str, fails: bool, body: &[&str]) -> Verdict {
    let is_range = line.starts_with("range");
    let words: Vec<&str> = line.splitn(if is_range { 8 } else { 4 }, ' ').collect();
    let (start, step) = (duration(words[2]), if is_range { duration(words[6]) } else { 1 });
    let plan = match words[..] {
        [_, _, _, query] => Plan::instant(query, start),
        _ => Plan::range(words[7], start, duration(words[4]), step),
    };
    let outcome = plan.and_then(|plan| {
        let selected = plan.selections().iter().map(|selection| select(data, selection));
        let selected: Option<Vec<_>> = selected.collect();
        let selected = selected.ok_or(Error::Unsupported("native histograms".to_owned()))?;
        plan.evaluate(&selected, Limits::default())
    });
    let fails = fails || body.iter().any(|line| line.starts_with("expect fail"));
    match outcome {
        Err(Error::Unsupported(feature)) => Verdict::Unsupported(feature),
        Err(_) if fails => Verdict::Passed,
        Ok(outcome) if !fails && is_expected(&outcome, body, (start, step)) => Verdict::Passed,
        other => Verdict::Failed(format!("{line}\n  expected {body:?}\n  got {other:?}")),
    }
}

fn is_expected(outcome: &Outcome, body: &[&str], (mut start, mut step): (i64, i64)) -> bool {
    let directive = |name: &str| body.iter().find_map(|line| line.strip_prefix(name));
    if let Some(quoted) = directive("expect string ") {
        return outcome.text.as_deref() == Some(&quoted[1..quoted.len() - 1]);
    }
    if let Some(period) = directive("expect range vector ") {
        let words: Vec<&str> = period.split(' ').collect();
        (start, step) = (duration(words[1]), duration(words[5]));
    }
    let lines = body.iter().filter(|line| !line.starts_with("expect "));
    let mut expected: Vec<_> = lines.map(|line| parse_series(line, start, step)).collect();
    let mut series = outcome.series.clone();
    if directive("expect ordered").is_none() || outcome.value_type == ValueType::Matrix {
        expected.sort_by_key(|(labels, _)| labels.clone());
        series.sort_by_key(|series| series.labels.clone());
    }
    expected.len() == series.len()
        && expected.iter().zip(&series).all(|((labels, points), series)| {
            *labels == series.labels
                && points.len() == series.samples.len()
                && points.iter().zip(&series.samples).all(|((time, value), sample)| {
                    *time == sample.time && value.is_some_and(|it| is_close(it, sample.value))
                })
        })
}

/// Prometheus's tolerance: one millionth of the sum.
fn is_close(left: f64, right: f64) -> bool {
    left.partial_cmp(&right).map_or(left.is_nan() && right.is_nan(), |order| {
        order.is_eq() || (left - right).abs() < 1e-6 * (left.abs() + right.abs()).min(f64::MAX)
    })
}
