//! Reads the public block traces and the recorded boots.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Result;

const SECTOR: u64 = 512;

#[derive(Clone, Copy)]
pub struct Request {
    /// In seconds, or the request's position in a trace without times.
    pub time: u64,
    pub offset: u64,
    pub length: u64,
    pub is_read: bool,
}

pub struct Trace {
    pub name: &'static str,
    /// The number of steps that tiering divides it into.
    pub steps: usize,
    pub requests: Vec<Request>,
}

fn unpack(program: &str, path: &Path) -> Result<Vec<u8>> {
    let output = Command::new(program).arg("-dc").arg(path).output()?;
    if !output.status.success() {
        return Err(format!("{program} cannot unpack {}", path.display()).into());
    }
    Ok(output.stdout)
}

/// Parses lines that begin with a first sector and a number of sectors.
fn sector_reads(text: &str) -> Result<Vec<Request>> {
    let parse = |(line, time): (&str, u64)| -> Result<Request> {
        let mut fields = line.split_whitespace();
        let mut bytes =
            || -> Result<u64> { Ok(fields.next().unwrap_or("").parse::<u64>()? * SECTOR) };
        Ok(Request { time, offset: bytes()?, length: bytes()?, is_read: true })
    };
    text.lines().filter(|line| !line.trim().is_empty()).zip(0..).map(parse).collect()
}

fn timed_request(line: &str) -> Result<Request> {
    let [_, time, operation, length, sector] = line.split(',').collect::<Vec<_>>()[..] else {
        return Err(format!("{line:?} is not a request").into());
    };
    let (offset, is_read) = (sector.parse::<u64>()? * SECTOR, operation == "28");
    Ok(Request { time: time.parse()?, offset, length: length.parse()?, is_read })
}

pub fn public(is_tuning: bool) -> Result<Vec<Trace>> {
    let roots = std::env::var_os("NOVACRON_DATA").unwrap_or_default();
    let mut candidates = std::env::split_paths(&roots).map(|root| root.join("blocktraces"));
    let Some(directory) = candidates.find(|directory| directory.is_dir()) else {
        println!("skipped: no directory in NOVACRON_DATA has \"blocktraces\"");
        return Ok(Vec::new());
    };
    let text = |name: &str| -> Result<String> {
        Ok(String::from_utf8(unpack("zstd", &directory.join(name))?)?)
    };
    let timed = text("cloudphysics-2h.csv.zst")?;
    let timed = timed.lines().skip(1).map(timed_request).collect::<Result<_>>()?;
    // This trace states neither its block size nor its operations: 4 KiB reads are assumed.
    let week = unpack("xz", &directory.join("cloudphysics-w106.u32le.xz"))?;
    let week = week.as_chunks::<4>().0.iter().zip(0..).map(|(block, time)| {
        let offset = u64::from(u32::from_le_bytes(*block)) * 4096;
        Request { time, offset, length: 4096, is_read: true }
    });
    let mut traces = vec![
        Trace { name: "cloudphysics-2h", steps: 120, requests: timed },
        Trace { name: "cloudphysics-w106", steps: 168, requests: week.collect() },
        Trace { name: "arc-P3", steps: 168, requests: sector_reads(&text("arc-P3.lis.zst")?)? },
        Trace { name: "arc-P6", steps: 168, requests: sector_reads(&text("arc-P6.lis.zst")?)? },
    ];
    for trace in traces.iter_mut().filter(|_| is_tuning) {
        trace.requests.truncate(trace.middle());
        trace.steps /= 2;
    }
    Ok(traces)
}

impl Trace {
    pub fn step_of(&self, request: &Request) -> usize {
        let (first, last) = (self.requests[0].time, self.requests[self.requests.len() - 1].time);
        ((request.time - first) * self.steps as u64 / (last - first + 1)) as usize
    }

    /// The position of the first request in the second half of the time.
    pub fn middle(&self) -> usize {
        self.requests.partition_point(|request| self.step_of(request) < self.steps / 2)
    }
}

/// The boots that `record-boots` saved in `NOVACRON_BOOTS`.
pub fn boots(is_tuning: bool) -> Result<Vec<Vec<Request>>> {
    let Some(directory) = std::env::var_os("NOVACRON_BOOTS").map(PathBuf::from) else {
        println!("skipped: run `record-boots`, and set NOVACRON_BOOTS to its directory");
        return Ok(Vec::new());
    };
    let read = |boot: u32| -> Result<Vec<Request>> {
        sector_reads(&std::fs::read_to_string(directory.join(format!("boot-{boot}.txt")))?)
    };
    (1..=if is_tuning { 2 } else { 3 }).map(read).collect()
}

/// The requests by hour and disk, from the counts per half hour in `NOVACRON_DISK_COUNTS`. The
/// disks with odd numbers are for tuning, and the others for scoring.
pub fn disk_counts(is_tuning: bool) -> Result<Vec<Vec<f64>>> {
    /// Six days, which most of the disks cover.
    const HOURS: usize = 144;
    const HOUR_MICROS: u64 = 3_600_000_000;
    let Some(directory) = std::env::var_os("NOVACRON_DISK_COUNTS").map(PathBuf::from) else {
        println!("skipped: set NOVACRON_DISK_COUNTS as docs/model-results.md describes");
        return Ok(Vec::new());
    };
    let mut load = vec![Vec::new(); HOURS];
    for disk in (if is_tuning { 1 } else { 2 }..=106).step_by(2) {
        let path = directory.join(format!("w{disk:02}/block_snapshots/block_snap_w{disk:02}.csv"));
        let text = std::fs::read_to_string(&path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let mut counts = [0.0; HOURS];
        for line in text.lines().skip(1) {
            let [_, end, requests, ..] = line.split(',').collect::<Vec<_>>()[..] else {
                return Err(format!("{line:?} has no count of requests").into());
            };
            if let Some(count) = counts.get_mut((end.parse::<u64>()? / HOUR_MICROS) as usize) {
                *count += requests.parse::<f64>()?;
            }
        }
        for (hour, count) in load.iter_mut().zip(counts) {
            hour.push(count);
        }
    }
    Ok(load)
}
