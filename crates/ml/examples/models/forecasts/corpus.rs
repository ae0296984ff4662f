//! Reads the public series on which forecasts are trained and scored.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use novacron_ml::{MINUTE, Sample, typical_step};

use crate::{Result, data};

pub const STEP: i64 = 5 * MINUTE;
/// The number of folds of the cross-validation.
pub const FOLDS: usize = 4;
const ASD_SERVERS: usize = 12;
const ASD_METRICS: usize = 19;

pub struct Series {
    pub name: String,
    /// Five minutes, or the step of the source if that is longer.
    pub step: i64,
    /// The mean of each step that has a value.
    pub samples: Vec<Sample>,
    /// The network that scores the series is trained without this fold.
    pub fold: usize,
}

pub struct Set {
    pub name: &'static str,
    pub series: Vec<Series>,
}

type Named = Vec<(String, Vec<Sample>)>;

/// The sets that are present.
pub fn read() -> Result<Vec<Set>> {
    let directories = ["nab", "load", "asd", "wsd", "donut"].map(data::find);
    let [nab, load, asd, wsd, donut] = directories;
    let mut sets = Vec::new();
    if let Some(directory) = nab {
        let mut measured = Vec::new();
        for category in entries(&directory.join("data"))? {
            if stem(&category).starts_with("real") {
                measured.extend(files(&category, data::parse_time)?);
            }
        }
        sets.push(Set::new("NAB", measured));
    }
    if let Some(directory) = load {
        sets.push(Set::new("Clusters and web sites", aggregates(&directory)?));
    }
    if let Some(path) = data::find("load/bitbrains2013-30d-cpu.csv.zst") {
        sets.push(Set::new("Bitbrains", single_vms(&path)?));
    }
    if let Some(directory) = asd {
        let mut set = Set::new("ASD", servers(&directory)?);
        // The metrics of one server resemble each other, so they share a fold.
        for (position, series) in set.series.iter_mut().enumerate() {
            series.fold = position / ASD_METRICS % FOLDS;
        }
        sets.push(set);
    }
    for (name, directory) in [("WSD", wsd), ("Donut", donut)] {
        if let Some(directory) = directory {
            sets.push(Set::new(name, files(&directory, |time| Ok(time.parse::<i64>()? * 1000))?));
        }
    }
    Ok(sets)
}

impl Set {
    fn new(name: &'static str, named: Named) -> Self {
        let series = named.into_iter().enumerate().map(|(position, (name, samples))| {
            let step = typical_step(&samples).unwrap_or(STEP).max(STEP);
            Series { name, step, samples: resample(&samples, step), fold: position % FOLDS }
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

fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    let paths = std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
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

/// Every metric of the servers of ASD. Each file is a pickled matrix of `f32`, with a row per step.
fn servers(directory: &Path) -> Result<Named> {
    const BEFORE_DATA: &[u8] = b"b\x89B";
    let mut named = Vec::new();
    for server in 1..=ASD_SERVERS {
        let path = directory.join(format!("omi-{server}_train.pkl"));
        let file = std::fs::read(&path)?;
        let marker = file.windows(BEFORE_DATA.len()).position(|bytes| bytes == BEFORE_DATA);
        let matrix = marker.and_then(|marker| {
            let (length, rest) = file[marker + BEFORE_DATA.len()..].split_first_chunk()?;
            rest.get(..u32::from_le_bytes(*length) as usize)
        });
        let matrix = matrix.ok_or_else(|| format!("{} has no matrix", path.display()))?;
        for metric in 0..ASD_METRICS {
            let values = matrix.as_chunks().0.iter().skip(metric).step_by(ASD_METRICS);
            let sample = |(bytes, step): (&[u8; 4], i64)| {
                Sample::new(step * STEP, f32::from_le_bytes(*bytes).into())
            };
            named.push((format!("omi-{server}/{metric}"), values.zip(0..).map(sample).collect()));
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
