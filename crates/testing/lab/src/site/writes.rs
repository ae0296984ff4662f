//! The writes that the guest has acknowledged on one host, read from its serial log.

use std::fs;
use std::io::{Error, Result};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use tempfile::NamedTempFile;

use super::{TIMEOUT, VM};
use crate::{PAUSE, writer};

/// A copy of the guest's serial log that survives the loss of its host.
#[derive(Debug)]
pub struct Writes {
    command: Command,
    follower: Child,
    file: NamedTempFile,
}

impl Writes {
    /// `cli` is the CLI without a command.
    pub(super) fn follow(mut cli: Command) -> Result<Self> {
        let file = NamedTempFile::new()?;
        let output = fs::File::options().append(true).open(file.path())?;
        cli.args(["logs", VM, "--follow"]);
        cli.stdin(Stdio::null()).stderr(Stdio::null()).stdout(output);
        let mut writes = Self { follower: cli.spawn()?, command: cli, file };
        // The log may end with an earlier boot. The writes after these are new.
        writes.wait_for(1)?;
        Ok(writes)
    }

    /// The sectors that the latest boot has written so far.
    pub fn sectors(&self) -> Result<Vec<u32>> {
        let log = fs::read_to_string(self.file.path())?.replace('\r', "");
        Ok(writer::sectors(log.rsplit("\nB\n").next().unwrap_or_default()))
    }

    /// Waits for a few more writes, and returns the last one.
    pub fn wait_for_more(&mut self) -> Result<u32> {
        self.wait_for(4)
    }

    /// Waits for this many more writes, and returns the last one.
    pub fn wait_for(&mut self, count: usize) -> Result<u32> {
        let started = Instant::now();
        let before = self.sectors()?.last().copied();
        while started.elapsed() < TIMEOUT {
            let mut sectors = self.sectors()?;
            sectors.retain(|sector| Some(*sector) > before);
            if let Some(last) = sectors.last().filter(|_| sectors.len() >= count) {
                return Ok(*last);
            }
            // It ends with the guest, or with the daemon of the guest's host.
            if self.follower.try_wait()?.is_some() {
                self.follower = self.command.spawn()?;
            }
            std::thread::sleep(PAUSE);
        }
        Err(Error::other("the guest does not write"))
    }

    /// How many of an earlier boot's writes this boot did not find. It continues after the last
    /// intact record, so it repeats those.
    pub fn count_lost(&mut self, earlier: &Self) -> Result<usize> {
        self.wait_for_more()?;
        let first = self.sectors()?.first().copied();
        let acknowledged = earlier.sectors()?;
        if acknowledged.is_empty() {
            return Err(Error::other("the earlier boot has acknowledged no write"));
        }
        Ok(acknowledged.into_iter().filter(|sector| Some(*sector) >= first).count())
    }

    /// Keeps what has arrived, and reads no more.
    pub fn stop(&mut self) {
        // It has exited if its host has.
        let _ = self.follower.kill();
        let _ = self.follower.wait();
    }
}

impl Drop for Writes {
    fn drop(&mut self) {
        self.stop();
    }
}
