//! Reads the public data sets.

use std::path::{Path, PathBuf};
use std::process::Command;

use novacron_ml::{DAY, HOUR, MINUTE};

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
