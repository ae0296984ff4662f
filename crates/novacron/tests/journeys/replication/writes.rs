//! The writes that the guest has acknowledged on one host, read from its serial log.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::NamedTempFile;

use super::site::TIMEOUT;

pub struct Writes {
    command: Command,
    follower: Child,
    file: NamedTempFile,
}

impl Writes {
    /// `cli` is the CLI without arguments.
    pub fn follow(mut cli: Command) -> Self {
        let file = NamedTempFile::new().unwrap();
        let output = fs::File::options().append(true).open(file.path()).unwrap();
        cli.args(["logs", "web", "--follow"]);
        cli.stdin(Stdio::null()).stderr(Stdio::null()).stdout(output);
        Self { follower: cli.spawn().unwrap(), command: cli, file }
    }

    /// The sectors that the latest boot has written so far.
    pub fn sectors(&self) -> Vec<u32> {
        let log = fs::read_to_string(self.file.path()).unwrap().replace('\r', "");
        let sector = |line: &str| u32::from_str_radix(line, 16).ok().filter(|_| line.len() == 8);
        log.rsplit("\nB\n").next().unwrap().lines().filter_map(sector).collect()
    }

    /// Waits for a few more writes, and returns the last one.
    pub fn wait_for_more(&mut self) -> u32 {
        let (started, before) = (Instant::now(), self.sectors().last().copied());
        loop {
            match self.sectors()[..] {
                [.., earlier, _, _, last] if Some(earlier) > before => return last,
                _ => assert!(started.elapsed() < TIMEOUT, "the guest does not write"),
            }
            // It ends with the guest, or with the daemon of the guest's host.
            if self.follower.try_wait().unwrap().is_some() {
                self.follower = self.command.spawn().unwrap();
            }
            std::thread::sleep(Duration::from_millis(250));
        }
    }

    /// A boot continues after the last record that it finds, so it repeats a write that was lost.
    pub fn assert_continues(&mut self, before: &Self) {
        self.wait_for_more();
        let (acknowledged, first) = (*before.sectors().last().unwrap(), self.sectors()[0]);
        assert!(first > acknowledged, "sector {first} was lost; {acknowledged} was acknowledged");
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
