//! The dedicated writer of the fio guest. Unlike `fio`, it aims simultaneous requests at one cluster,
//! sends a TRIM with many ranges, and can check a copy that was made while it ran.
//!
//! `writer run DEVICE CLUSTER_BYTES` writes until the file `stop` exists, keeps its progress in the
//! file `progress`, and exits with an error at the first wrong sector. `writer check DEVICE
//! CLUSTER_BYTES` checks a disk that is not being written, and prints the steps of each region.
//!
//! `fio.rs` compiles it without Cargo, so it uses only the standard library.

mod disk;
mod region;

use std::io::{Error, Result};
use std::sync::Barrier;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;
use std::{env, fs, process, thread};

use disk::Disk;
use region::{Action, Region, SECTOR_BYTES};

/// A trim is repeated, so that one is in flight for much of the time.
const TRIMS_PER_STEP: usize = 32;
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

fn main() -> Result<()> {
    let args: Vec<String> = env::args().collect();
    let usage = Error::other("usage: writer run|check DEVICE CLUSTER_BYTES");
    let [_, command, device, cluster_bytes] = &args[..] else { return Err(usage) };

    let disk = Disk::open(device)?;
    let regions = region::regions(cluster_bytes.parse().map_err(Error::other)?);
    match command.as_str() {
        "run" => run(&disk, &regions),
        "check" => check(&disk, &regions),
        _ => Err(usage),
    }
}

fn check(disk: &Disk, regions: &[Region]) -> Result<()> {
    let mut steps = Vec::new();
    for region in regions {
        let bytes = disk::buffer(region.range().len());
        disk.read(bytes, region.range().start)?;
        steps.push(region.verify_copy(bytes).map_err(Error::other)?);
    }

    println!("{steps:?}");
    Ok(())
}

fn run(disk: &Disk, regions: &[Region]) -> Result<()> {
    let writers: Vec<_> =
        regions.iter().map(|region| RegionWriter::fill(disk, region)).collect::<Result<_>>()?;

    thread::scope(|scope| {
        for writer in &writers {
            for index in 0..writer.region.actions.len() {
                scope.spawn(move || exit_with(&writer.repeat_action(index)));
            }
        }
        exit_with(&report_until_stopped(disk, &writers))
    })
}

/// Ends the process, whose other threads would wait at their barriers for ever.
fn exit_with(result: &Result<()>) -> ! {
    if let Err(error) = result {
        eprintln!("{error}");
    }
    process::exit(result.is_err().into())
}

fn report_until_stopped(disk: &Disk, writers: &[RegionWriter]) -> Result<()> {
    while !fs::exists("stop")? {
        let steps: Vec<_> = writers.iter().map(|writer| writer.steps.load(SeqCst)).collect();
        let steps_per_pass = writers[0].region.parts;
        let offers_trim = disk.offers_trim;
        let has_trimmed = writers.iter().any(|writer| writer.has_trimmed.load(SeqCst));

        let counts = format!(r#""steps": {steps:?}, "steps_per_pass": {steps_per_pass}"#);
        let trims = format!(r#""offers_trim": {offers_trim}, "has_trimmed": {has_trimmed}"#);
        fs::write("progress.new", format!("{{{counts}, {trims}}}"))?;
        fs::rename("progress.new", "progress")?;
        thread::sleep(REPORT_INTERVAL);
    }
    Ok(())
}

/// The state that the threads of one region share. Each action has a thread.
struct RegionWriter<'a> {
    disk: &'a Disk,
    region: &'a Region,
    barrier: Barrier,
    /// The number of completed steps.
    steps: AtomicUsize,
    /// Whether a trim has been seen to turn data into zeros.
    has_trimmed: AtomicBool,
}

impl<'a> RegionWriter<'a> {
    /// Writes the first pass.
    fn fill(disk: &'a Disk, region: &'a Region) -> Result<Self> {
        let bytes = disk::buffer(region.range().len());
        region::fill(bytes, region.range().start, 0);
        disk.write(bytes, region.range().start)?;

        let barrier = Barrier::new(region.actions.len());
        Ok(Self { disk, region, barrier, steps: region.parts.into(), has_trimmed: false.into() })
    }

    /// Performs one of the region's actions in every step, and returns only with an error.
    fn repeat_action(&self, index: usize) -> Result<()> {
        let region = self.region;
        let part = disk::buffer(region.part_bytes());
        let slot = disk::buffer(region.slot_bytes);

        for step in region.parts.. {
            if index == 0 {
                self.prepare_step(step, part)?;
            }

            self.barrier.wait();
            let offset = region.slot_offset(step, index);
            match region.actions[index] {
                Action::Data => {
                    region::fill(slot, offset, step / region.parts);
                    self.disk.write(slot, offset)?;
                }
                Action::Zeros => self.disk.write(slot, offset)?,
                Action::ZeroOut => self.disk.zero_out(offset, slot.len())?,
                Action::Trim => self.trim(offset, slot)?,
            }
            self.barrier.wait();
        }
        Ok(())
    }

    /// Verifies the part that the step is about to change, so that no write hides a wrong sector.
    fn prepare_step(&self, step: usize, part: &mut [u8]) -> Result<()> {
        self.steps.store(step, SeqCst);
        if step.is_multiple_of(self.region.parts) {
            self.disk.flush()?;
        }
        thread::sleep(self.region.pause);

        let offset = self.region.part_offset(step);
        self.disk.read(part, offset)?;
        self.region.verify(part, offset, step..=step).map_err(Error::other)
    }

    fn trim(&self, offset: usize, slot: &mut [u8]) -> Result<()> {
        for _ in 0..TRIMS_PER_STEP {
            self.disk.trim(offset, slot.len())?;
        }

        if self.disk.offers_trim && !self.has_trimmed.load(SeqCst) {
            self.disk.read(slot, offset)?;
            let has_zeros = slot.chunks(SECTOR_BYTES).any(|sector| sector == [0; SECTOR_BYTES]);
            self.has_trimmed.store(has_zeros, SeqCst);
        }
        Ok(())
    }
}
