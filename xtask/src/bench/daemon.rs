//! Runs the release binary as a daemon with its own data directory.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use super::http::Client;
use crate::tidy::root;

const TIMEOUT: Duration = Duration::from_mins(1);
const SHARED_HOST_SETTINGS: &str = "crates/novacron/tests/data/shared-host.toml";

pub struct Daemon {
    program: PathBuf,
    dir: TempDir,
    process: Option<Child>,
    args: Vec<String>,
}

impl Daemon {
    pub fn start() -> Result<Self> {
        Self::start_with(&[])
    }

    /// Starts it with extra arguments for `server`.
    pub fn start_with(args: &[&str]) -> Result<Self> {
        Self::start_program(&binary(), args)
    }

    /// Like [`Self::start_with`], for another build.
    pub fn start_program(program: &Path, args: &[&str]) -> Result<Self> {
        let program = program.to_owned();
        let args = args.iter().map(ToString::to_string).collect();
        let mut daemon = Self { program, dir: tempfile::tempdir()?, process: None, args };
        daemon.up()?;
        Ok(daemon)
    }

    /// Starts the daemon and returns the time until `/readyz` succeeded.
    pub fn up(&mut self) -> Result<Duration> {
        let started = Instant::now();
        let settings: &[&str] = if self.args.iter().any(|arg| arg == "--config") {
            &[]
        } else {
            &["--config", SHARED_HOST_SETTINGS]
        };
        let process = Command::new(&self.program)
            .args(["server", "--listen", "127.0.0.1:0", "--data-dir"])
            .arg(self.dir.path())
            .args(&self.args)
            .args(settings)
            .current_dir(root())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("run `make release` first")?;
        self.process = Some(process);
        while !self.ready() {
            if started.elapsed() > TIMEOUT {
                bail!("the daemon does not become ready");
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(started.elapsed())
    }

    fn ready(&self) -> bool {
        self.client().and_then(|mut client| client.get("/readyz")).is_ok()
    }

    /// Stops the daemon and waits for it to exit. Guests keep running.
    pub fn down(&mut self) -> Result<()> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        Command::new("kill").arg(process.id().to_string()).status()?;
        process.wait()?;
        Ok(())
    }

    /// Kills the daemon and its guests.
    pub fn lose_power(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _exited = process.kill().and_then(|()| process.wait());
        }
        novacron_lab::kill_guests(self.dir.path());
    }

    pub fn program(&self) -> &Path {
        &self.program
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().map_or(0, Child::id)
    }

    pub fn data(&self) -> &Path {
        self.dir.path()
    }

    pub fn client(&self) -> Result<Client> {
        Client::connect(&self.dir.path().join("api.sock"))
    }

    pub fn cli(&self, args: &[&str]) -> Result<()> {
        self.cli_with_input(args, Stdio::null())
    }

    pub fn cli_with_input(&self, args: &[&str], input: Stdio) -> Result<()> {
        self.output_with_input(args, input).map(drop)
    }

    /// Runs a command line whose arguments have no spaces, and returns its output.
    pub fn run(&self, line: &str) -> Result<String> {
        self.output(&line.split_whitespace().collect::<Vec<_>>())
    }

    pub fn output(&self, args: &[&str]) -> Result<String> {
        self.output_with_input(args, Stdio::null())
    }

    fn output_with_input(&self, args: &[&str], input: Stdio) -> Result<String> {
        let output = Command::new(&self.program)
            .arg("--data-dir")
            .arg(self.data())
            .args(args)
            .stdin(input)
            .output()?;
        if !output.status.success() {
            bail!("novacron {args:?}: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ended = self.down();
    }
}

pub fn binary() -> PathBuf {
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from);
    target.join("release/novacron")
}
