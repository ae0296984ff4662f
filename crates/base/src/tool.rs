//! Runs a command-line tool to completion and captures its output.
//!
//! A tool that fails still gives an [`Output`], because only its caller knows which part of the
//! standard error is the reason, and which may hold a secret.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;

use crate::process::die_with_parent;

/// The limit for a tool that normally takes milliseconds, on a host that may be overloaded.
pub const QUICK: Duration = Duration::from_mins(1);
/// A run that takes longer appears in the default log.
const SLOW: Duration = Duration::from_secs(10);

/// How long to wait for a tool.
#[derive(Debug, Clone, Copy)]
pub enum Limit {
    After(Duration),
    /// For as long as it takes, for this reason.
    Never(&'static str),
}

/// Logs a tool's run when it is dropped. It names only the program, since arguments hold secrets.
pub struct LoggedRun {
    program: String,
    started_at: Instant,
    unlimited_because: Option<&'static str>,
}

impl LoggedRun {
    pub fn start(command: &std::process::Command, limit: Limit) -> Self {
        Self {
            program: command.get_program().to_string_lossy().into_owned(),
            started_at: Instant::now(),
            unlimited_because: match limit {
                Limit::After(_) => None,
                Limit::Never(reason) => Some(reason),
            },
        }
    }
}

impl Drop for LoggedRun {
    fn drop(&mut self) {
        let Self { program, unlimited_because, .. } = &*self;
        let duration = self.started_at.elapsed();
        if duration >= SLOW {
            tracing::info!(program, ?duration, unlimited_because, "a tool ran for a long time");
        } else {
            tracing::debug!(program, ?duration, "a tool ran");
        }
    }
}

/// When a tool that is still running is killed.
#[derive(Debug, Clone, Copy)]
pub enum Kill {
    /// For a tool that is unsafe to interrupt. A timeout ends only the wait for it.
    Never,
    /// After the timeout, and when the caller is cancelled. It survives a crash of the daemon.
    OnDrop,
    /// Also when the daemon exits for any reason; see [`die_with_parent`].
    OnDropOrParentExit,
}

/// The result of a tool that has exited.
#[derive(Debug)]
pub struct Output {
    pub status: ExitStatus,
    pub stdout: Vec<u8>,
    pub stderr: String,
    /// Why the tool did not get all of its input, usually because it exited first.
    pub input_error: Option<io::Error>,
}

impl Output {
    fn new(output: std::process::Output, input_error: Option<io::Error>) -> Self {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        Self { status: output.status, stdout: output.stdout, stderr, input_error }
    }

    pub fn stdout_text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }
}

/// Why a tool has no exit status.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It cannot be started or waited for. The kind is `NotFound` if the program is missing.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it did not finish in {} s", .0.as_secs())]
    Timeout(Duration),
}

/// Runs a tool without input.
pub async fn run(mut command: Command, kill: Kill, limit: Limit) -> Result<Output, Error> {
    command.stdin(Stdio::null()).kill_on_drop(!matches!(kill, Kill::Never));
    if matches!(kill, Kill::OnDropOrParentExit) {
        die_with_parent(&mut command);
    }

    let _logged = LoggedRun::start(command.as_std(), limit);
    let exited = command.output();
    let output = match limit {
        Limit::After(time) => {
            tokio::time::timeout(time, exited).await.or(Err(Error::Timeout(time)))?
        }
        Limit::Never(_) => exited.await,
    };
    Ok(Output::new(output?, None))
}

/// Runs a tool with this input, and blocks until it exits. After `limit`, it is killed together
/// with its children, which would keep its output open.
pub fn run_blocking(
    mut command: std::process::Command,
    input: &[u8],
    limit: Duration,
) -> io::Result<Output> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let _logged = LoggedRun::start(&command, Limit::After(limit));
    let mut child = command.spawn()?;
    let group = Pid::from_child(&child);
    let stdin = child.stdin.take();

    let (finished, is_finished) = mpsc::channel::<()>();
    let mut input_error = None;
    let mut has_timed_out = false;
    let output = std::thread::scope(|scope| {
        // The tool may fill its output pipes before it has read all of its input.
        scope.spawn(|| input_error = stdin.and_then(|mut stdin| stdin.write_all(input).err()));
        let has_timed_out = &mut has_timed_out;
        scope.spawn(move || {
            *has_timed_out = is_finished.recv_timeout(limit) == Err(RecvTimeoutError::Timeout);
            if *has_timed_out {
                // This fails only if all of them have just exited.
                let _ = kill_process_group(group, Signal::KILL);
            }
        });

        let output = child.wait_with_output();
        drop(finished);
        output
    });

    if has_timed_out {
        return Err(io::Error::new(io::ErrorKind::TimedOut, Error::Timeout(limit)));
    }
    Ok(Output::new(output?, input_error))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use futures::FutureExt;

    use super::*;
    use crate::process::Process;

    const PATIENCE: Duration = Duration::from_mins(1);
    /// Writes its pid to a file, and exits when the file `go` exists or its directory is removed.
    const WAITS: &str =
        "echo $$ > new; mv new pid; while [ -e pid ] && [ ! -e go ]; do sleep 0.01; done; : > done";

    fn shell(script: &str) -> std::process::Command {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", script]);
        command
    }

    fn waiting_tool(dir: &Path) -> Command {
        let mut command = Command::from(shell(WAITS));
        command.current_dir(dir);
        command
    }

    async fn started(dir: &Path) -> Process {
        loop {
            if let Ok(pid) = std::fs::read_to_string(dir.join("pid")) {
                return Process::open(pid.trim().parse().unwrap()).unwrap().unwrap();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Lets the tool continue, and returns whether it reached its end.
    async fn completes(process: Process, dir: &Path) -> bool {
        std::fs::write(dir.join("go"), "").unwrap();
        tokio::time::timeout(PATIENCE, process.ended()).await.unwrap();
        dir.join("done").exists()
    }

    #[tokio::test]
    async fn a_failed_tool_gives_its_status_and_output() {
        let command = shell("cat; echo out; echo reason >&2; exit 3").into();
        let output = run(command, Kill::OnDrop, Limit::After(PATIENCE)).await.unwrap();
        assert_eq!(output.status.code(), Some(3));
        assert_eq!(output.stdout_text(), "out\n");
        assert_eq!(output.stderr, "reason\n");
    }

    #[tokio::test]
    async fn a_missing_program_and_a_timeout_are_different_errors() {
        let missing = run(Command::new("/nonexistent"), Kill::OnDrop, Limit::After(PATIENCE)).await;
        assert!(
            matches!(missing, Err(Error::Io(error)) if error.kind() == io::ErrorKind::NotFound)
        );
        let slow =
            run(shell("exec sleep 60").into(), Kill::OnDrop, Limit::After(Duration::ZERO)).await;
        assert!(matches!(slow, Err(Error::Timeout(_))));
    }

    #[tokio::test]
    async fn a_cancelled_tool_is_killed_unless_it_must_complete() {
        for (kill, survives) in
            [(Kill::Never, true), (Kill::OnDrop, false), (Kill::OnDropOrParentExit, false)]
        {
            let dir = tempfile::tempdir().unwrap();
            let process = tokio::select! {
                result = run(waiting_tool(dir.path()), kill, Limit::After(PATIENCE)) => panic!("{result:?}"),
                process = started(dir.path()) => process,
            };
            assert_eq!(completes(process, dir.path()).await, survives, "{kill:?}");
        }
    }

    #[tokio::test]
    async fn a_tool_dies_with_its_parent_only_on_request() {
        for kill in [Kill::Never, Kill::OnDrop, Kill::OnDropOrParentExit] {
            let dir = tempfile::tempdir().unwrap();
            let mut running = Box::pin(run(waiting_tool(dir.path()), kill, Limit::After(PATIENCE)));
            let runtime = tokio::runtime::Handle::current();
            // The kernel treats the exit of the spawning thread as that of the parent.
            let start = move || {
                let _entered = runtime.enter();
                assert!((&mut running).now_or_never().is_none());
                running
            };
            let running = std::thread::spawn(start).join().unwrap();
            let survives = !matches!(kill, Kill::OnDropOrParentExit);
            if survives {
                std::fs::write(dir.path().join("go"), "").unwrap();
            }
            let output = tokio::time::timeout(PATIENCE, running).await.unwrap().unwrap();
            assert_eq!(output.status.success(), survives, "{kill:?}");
        }
    }

    #[test]
    fn input_larger_than_a_pipe_is_copied_or_reported_as_unread() {
        let input = vec![b'x'; 4 << 20];
        let copied = run_blocking(shell("cat"), &input, PATIENCE).unwrap();
        assert!(copied.stdout == input && copied.input_error.is_none());
        let unread = run_blocking(shell("exit 0"), &input, PATIENCE).unwrap();
        assert!(unread.status.success() && unread.input_error.is_some());
    }

    #[test]
    fn a_hung_tool_is_killed_with_its_children() {
        let error =
            run_blocking(shell("sleep 600; :"), b"", Duration::from_millis(50)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
