//! Reads the public series on which forecasts are trained and scored.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use novacron_ml::{MINUTE, Sample, typical_step};

use crate::Result;
use crate::data::{self, Servers, entries, stem};

pub const STEP: i64 = 5 * MINUTE;

pub struct Series {
    pub name: String,
    /// Five minutes, or the step of the source if that is longer.
    pub step: i64,
    /// The mean of each step that has a value.
    pub samples: Vec<Sample>,
}

pub struct Set {
    pub name: &'static str,
    pub series: Vec<Series>,
}

type Named = Vec<(String, Vec<Sample>)>;

/// The sets on which choices are made, as far as they are present.
pub fn read() -> Result<Vec<Set>> {
    let mut sets = Vec::new();
    if let Some(directory) = data::find("nab") {
        let mut measured = Vec::new();
        for category in entries(&directory.join("data"))? {
            if stem(&category).starts_with("real") {
                measured.extend(files(&category, data::parse_time)?);
            }
        }
        sets.push(Set::new("NAB", measured));
    }
    if let Some(directory) = data::find("load") {
        sets.push(Set::new("Clusters and web sites", aggregates(&directory)?));
    }
    if let Some(path) = data::find("load/bitbrains2013-30d-cpu.csv.zst") {
        sets.push(Set::new("Bitbrains", single_vms(&path)?));
    }
    if let Some(directory) = data::find("asd") {
        sets.push(Set::new("ASD", servers(&directory, &data::ASD, &["train"])?));
    }
    if let Some(directory) = data::find("wsd") {
        sets.push(Set::new("WSD", files(&directory, |time| Ok(time.parse::<i64>()? * 1000))?));
    }
    if let Some(directory) = data::find("aiops") {
        let read = |folder: &PathBuf| Ok((stem(folder), data::aiops_samples(folder)?));
        sets.push(Set::new("AIOps", entries(&directory)?.iter().map(read).collect::<Result<_>>()?));
    }
    Ok(sets)
}

/// The set that is only scored, if it is present.
pub fn read_set_aside() -> Result<Option<Set>> {
    let Some(directory) = data::find("smd") else { return Ok(None) };
    Ok(Some(Set::new("SMD", servers(&directory, &data::SMD, &["train", "test"])?)))
}

impl Set {
    fn new(name: &'static str, named: Named) -> Self {
        let series = named.into_iter().map(|(name, samples)| {
            let step = typical_step(&samples).unwrap_or(STEP).max(STEP);
            Series { name, step, samples: resample(&samples, step) }
        });
        Self { name, series: series.collect() }
    }
}

/// The mean of each `step` that has samples.
pub fn resample(samples: &[Sample], step: i64) -> Vec<Sample> {
    let mut sums: BTreeMap<i64, (f64, f64)> = BTreeMap::new();
    for sample in samples.iter().filter(|sample| sample.is_usable()) {
        let (sum, count) = sums.entry(sample.time / step * step).or_default();
        *sum += sample.value;
        *count += 1.0;
    }
    sums.into_iter().map(|(time, (sum, count))| Sample::new(time, sum / count)).collect()
}

/// The CSV files of a directory, each with times and values in its first two columns.
fn files(directory: &Path, parse_time: fn(&str) -> Result<i64>) -> Result<Named> {
    let mut named = Vec::new();
    for path in entries(directory)? {
        if path.extension().is_some_and(|extension| extension == "csv") {
            let sample = |row: &Vec<String>| {
                Ok(Sample::new(parse_time(&row[0])?, row[1].parse().unwrap_or(f64::NAN)))
            };
            named
                .push((stem(&path), data::rows(&path)?.iter().map(sample).collect::<Result<_>>()?));
        }
    }
    Ok(named)
}

fn aggregates(directory: &Path) -> Result<Named> {
    let named = [
        ("Azure 2019", column(&directory.join("azure2019-30d-5min.csv"), 1)?),
        ("Google 2019", column(&directory.join("google2019-28d-5min.csv"), 0)?),
        ("Alibaba 2018", column(&directory.join("alibaba2018-8d-5min.csv"), 0)?),
        ("NASA 1995", requests(&directory.join("nasa1995-62d-1min.csv.zst"))?),
        ("World Cup 1998", requests(&directory.join("worldcup1998-87d-1min.csv.zst"))?),
    ];
    Ok(named.map(|(name, samples)| (name.to_owned(), samples)).into())
}

/// One column of a file that has a row per step.
fn column(path: &Path, column: usize) -> Result<Vec<Sample>> {
    let rows = data::rows(path)?;
    rows.iter().zip(0..).map(|(row, i)| Ok(Sample::new(i * STEP, row[column].parse()?))).collect()
}

/// Requests per step. A step without any row is a gap.
fn requests(path: &Path) -> Result<Vec<Sample>> {
    let mut sums: BTreeMap<i64, f64> = BTreeMap::new();
    for row in data::rows(path)? {
        *sums.entry(data::parse_time(&row[0])? / STEP * STEP).or_default() +=
            row[1].parse::<f64>()?;
    }
    Ok(sums.into_iter().map(|(time, value)| Sample::new(time, value)).collect())
}

/// Every metric of every server.
fn servers(directory: &Path, servers: &Servers, parts: &[&str]) -> Result<Named> {
    let mut named = Vec::new();
    for name in data::server_names(directory)? {
        for (metric, samples) in servers.metrics(directory, &name, parts)?.into_iter().enumerate() {
            named.push((format!("{name}/{metric}"), samples));
        }
    }
    Ok(named)
}

/// The CPU use of each VM that has at least two weeks of history.
fn single_vms(path: &Path) -> Result<Named> {
    let mut vms: BTreeMap<String, Vec<Sample>> = BTreeMap::new();
    for row in data::rows(path)? {
        let end = row[1].parse::<i64>()? * 1000;
        let start = end - row[2].parse::<i64>()? * 1000;
        let value = row[4].parse()?;
        let steps = (start / STEP..end / STEP).map(|step| Sample::new(step * STEP, value));
        vms.entry(row[0].clone()).or_default().extend(steps);
    }
    Ok(vms.into_iter().filter(|(_, samples)| samples.len() >= 14 * 288).collect())
}
