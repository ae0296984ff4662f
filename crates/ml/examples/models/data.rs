//! Reads the public data sets.

use std::path::{Path, PathBuf};
use std::process::Command;

use novacron_ml::{DAY, HOUR, MINUTE, Sample};

use crate::Result;

/// A data set or one of its files, or `None` after saying that its benchmark is skipped.
pub fn find(name: &str) -> Option<PathBuf> {
    let roots = std::env::var_os("NOVACRON_DATA").unwrap_or_default();
    let mut candidates = std::env::split_paths(&roots).map(|root| root.join(name));
    let path = candidates.find(|path| !roots.is_empty() && path.exists());
    if path.is_none() {
        println!("skipped: no directory in NOVACRON_DATA has \"{name}\"");
    }
    path
}

/// The entries of a directory, sorted by name.
pub fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    let paths = std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

pub fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// The rows of a CSV file without its header. The `zstd` program unpacks a `.zst` file.
pub fn rows(path: &Path) -> Result<Vec<Vec<String>>> {
    let text = if path.extension().is_some_and(|extension| extension == "zst") {
        let output = Command::new("zstd").arg("-dc").arg(path).output()?;
        if !output.status.success() {
            return Err(format!("zstd cannot unpack {}", path.display()).into());
        }
        String::from_utf8(output.stdout)?
    } else {
        std::fs::read_to_string(path)?
    };
    Ok(text.lines().skip(1).map(|line| line.split(',').map(str::to_owned).collect()).collect())
}

/// Converts `2014-04-10 07:15:00` to Unix milliseconds.
pub fn parse_time(text: &str) -> Result<i64> {
    let fields = text.split(['-', ' ', ':', '.']).take(6).map(str::parse);
    let fields = fields.collect::<std::result::Result<Vec<i64>, _>>()?;
    let [year, month, day, hour, minute, second] = fields[..] else {
        return Err(format!("{text:?} is not a time").into());
    };
    // Years that begin in March have their leap day at the end.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    Ok((days - 719_469) * DAY + hour * HOUR + minute * MINUTE + second * 1000)
}

/// The values of a `.npy` file of `f64`. Its header ends with the first line break.
pub fn numpy_array(path: &Path) -> Result<Vec<f64>> {
    let file = std::fs::read(path)?;
    let header = file.iter().position(|byte| *byte == b'\n');
    let header = header.ok_or_else(|| format!("{} has no header", path.display()))?;
    Ok(file[header + 1..].as_chunks().0.iter().copied().map(f64::from_le_bytes).collect())
}

/// The series in one folder of the set `aiops`.
pub fn aiops_samples(folder: &Path) -> Result<Vec<Sample>> {
    let seconds = numpy_array(&folder.join("train_timestamp.npy"))?;
    let values = numpy_array(&folder.join("train.npy"))?;
    let sample = |(seconds, value): (f64, f64)| Sample::new(seconds as i64 * 1000, value);
    Ok(seconds.into_iter().zip(values).map(sample).collect())
}

/// The layout of a set that has the files `SERVER_train.pkl` and `SERVER_test.pkl` for each server.
pub struct Servers {
    metrics: usize,
    step: i64,
}

pub const ASD: Servers = Servers { metrics: 19, step: 5 * MINUTE };
pub const SMD: Servers = Servers { metrics: 38, step: MINUTE };

impl Servers {
    /// The metrics of one server, each with its consecutive `parts` joined.
    pub fn metrics(
        &self,
        directory: &Path,
        name: &str,
        parts: &[&str],
    ) -> Result<Vec<Vec<Sample>>> {
        let mut matrix = Vec::new();
        for part in parts {
            matrix.extend(pickled_matrix(&directory.join(format!("{name}_{part}.pkl")))?);
        }

        let column = |metric: usize| {
            let values = matrix.iter().skip(metric).step_by(self.metrics);
            values.zip(0..).map(|(value, row)| Sample::new(row * self.step, *value)).collect()
        };
        Ok((0..self.metrics).map(column).collect())
    }
}

/// The names of the servers in `directory`, with `omi-2` before `omi-10`.
pub fn server_names(directory: &Path) -> Result<Vec<String>> {
    let name = |path: &PathBuf| stem(path).strip_suffix("_train").map(str::to_owned);
    let mut names: Vec<String> = entries(directory)?.iter().filter_map(name).collect();
    names.sort_by_key(String::len);
    Ok(names)
}

/// The values of a pickled matrix of `f32`, row by row.
fn pickled_matrix(path: &Path) -> Result<Vec<f64>> {
    const BEFORE_DATA: &[u8] = b"b\x89B";

    let file = std::fs::read(path)?;
    let marker = file.windows(BEFORE_DATA.len()).position(|bytes| bytes == BEFORE_DATA);
    let matrix = marker.and_then(|marker| {
        let (length, rest) = file[marker + BEFORE_DATA.len()..].split_first_chunk()?;
        rest.get(..u32::from_le_bytes(*length) as usize)
    });
    let matrix = matrix.ok_or_else(|| format!("{} has no matrix", path.display()))?;
    Ok(matrix.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes).into()).collect())
}
