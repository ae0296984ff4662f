//! Reads the labelled collections, and turns their labels into NAB's windows.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::path::Path;

use novacron_ml::Sample;

use crate::Result;
use crate::data::{self, Servers};

/// A series, and the rows of its labelled windows.
pub struct Labelled {
    pub samples: Vec<Sample>,
    pub windows: Vec<RangeInclusive<usize>>,
    /// The first row that is scored.
    pub first_scored: usize,
    /// Incidents of the whole server. An alarm in one is not false, even outside the windows.
    pub incidents: Vec<Range<usize>>,
}

impl Labelled {
    pub fn new(samples: Vec<Sample>, windows: Vec<RangeInclusive<usize>>) -> Self {
        Self { first_scored: probation(samples.len()), samples, windows, incidents: Vec::new() }
    }
}

/// The number of first rows that NAB does not score.
fn probation(rows: usize) -> usize {
    (rows * 15 / 100).min(750)
}

pub fn nab(directory: &Path) -> Result<Vec<Labelled>> {
    let Some(windows) = data::find("nab/windows.json") else { return Ok(Vec::new()) };
    let labels: BTreeMap<String, Vec<[String; 2]>> =
        serde_json::from_slice(&std::fs::read(windows)?)?;

    let mut series = Vec::new();
    for (file, labelled) in labels {
        let sample =
            |row: &Vec<String>| Ok(Sample::new(data::parse_time(&row[0])?, row[1].parse()?));
        let rows = data::rows(&directory.join("data").join(file))?;
        let samples = rows.iter().map(sample).collect::<Result<Vec<_>>>()?;

        let mut windows = Vec::new();
        for [start, end] in labelled {
            let start = data::parse_time(&start)?;
            let end = data::parse_time(&end)?;
            let first = samples.iter().position(|sample| sample.time >= start);
            let last = samples.iter().rposition(|sample| sample.time <= end);
            windows.push(first.ok_or("empty window")?..=last.ok_or("empty window")?);
        }
        series.push(Labelled::new(samples, windows));
    }
    Ok(series)
}

/// The web service data set (WSD): CSV files of Unix seconds, values and labels.
pub fn wsd(directory: &Path) -> Result<Vec<Labelled>> {
    let mut series = Vec::new();
    for path in data::entries(directory)? {
        let mut samples = Vec::new();
        let mut labels = Vec::new();
        for row in data::rows(&path)? {
            // A missing sample has an empty value and label.
            let value = row[1].parse().unwrap_or(f64::NAN);
            samples.push(Sample::new(row[0].parse::<i64>()? * 1000, value));
            labels.push(row[2].parse::<f64>().is_ok_and(|label| label > 0.0));
        }
        series.push(Labelled::new(samples, windows_around(&labels)));
    }
    Ok(series)
}

pub fn aiops(directory: &Path) -> Result<Vec<Labelled>> {
    let mut series = Vec::new();
    for folder in data::entries(directory)? {
        let labels = data::numpy_array(&folder.join("train_label.npy"))?;
        let labels: Vec<bool> = labels.iter().map(|label| *label > 0.0).collect();
        series.push(Labelled::new(data::aiops_samples(&folder)?, windows_around(&labels)));
    }
    Ok(series)
}

/// Each metric that shows an incident of its server. Only the second part of a series has labels,
/// so the first is learned but not scored.
pub fn servers(directory: &Path, servers: &Servers) -> Result<Vec<Labelled>> {
    let mut series = Vec::new();
    for name in data::server_names(directory)? {
        let history = servers.metrics(directory, &name, &["train"])?[0].len();
        let incidents = read_incidents(&directory.join(format!("{name}_labels.txt")))?;
        let metrics = servers.metrics(directory, &name, &["train", "test"])?;

        for (samples, metric) in metrics.into_iter().zip(1..) {
            let shown = || incidents.iter().filter(|incident| incident.metrics.contains(&metric));
            let is_labelled = |row: usize| shown().any(|incident| incident.rows.contains(&row));
            let labels: Vec<bool> = (0..samples.len() - history).map(is_labelled).collect();
            if !labels.contains(&true) {
                continue;
            }

            let windows = windows_around(&labels).into_iter();
            let windows = windows.map(|rows| history + rows.start()..=history + rows.end());
            let rows = incidents.iter().map(|incident| &incident.rows);
            series.push(Labelled {
                samples,
                windows: windows.collect(),
                first_scored: history,
                incidents: rows.map(|rows| history + rows.start..history + rows.end).collect(),
            });
        }
    }
    Ok(series)
}

struct Incident {
    rows: Range<usize>,
    /// The metrics that show it, counted from 1.
    metrics: Vec<usize>,
}

/// Reads lines such as `760-765:4,5,7`.
fn read_incidents(path: &Path) -> Result<Vec<Incident>> {
    let mut incidents = Vec::new();
    for line in std::fs::read_to_string(path)?.lines() {
        let numbers = line.split(['-', ':', ',']).map(str::parse);
        let numbers = numbers.collect::<std::result::Result<Vec<usize>, _>>()?;
        let [start, end, ref metrics @ ..] = numbers[..] else {
            return Err(format!("{line:?} in {} is not an incident", path.display()).into());
        };
        incidents.push(Incident { rows: start..end, metrics: metrics.to_vec() });
    }
    Ok(incidents)
}

/// As in NAB, the windows are centred on the anomalies, and share a tenth of the series.
fn windows_around(labels: &[bool]) -> Vec<RangeInclusive<usize>> {
    let is_start = |row: &usize| labels[*row] && (*row == 0 || !labels[row - 1]);
    let starts: Vec<usize> = (0..labels.len()).filter(is_start).collect();
    let half = labels.len() / 20 / starts.len().max(2);

    let mut windows: Vec<RangeInclusive<usize>> = Vec::new();
    for start in starts {
        let length = labels[start..].iter().take_while(|label| **label).count();
        let first = start.saturating_sub(half);
        let overlapped = windows.pop_if(|window| *window.end() >= first);
        let first = overlapped.map_or(first, |window| *window.start());
        windows.push(first..=(start + half.max(length)).min(labels.len() - 1));
    }

    windows.retain(|window| *window.end() >= probation(labels.len()));
    windows
}
