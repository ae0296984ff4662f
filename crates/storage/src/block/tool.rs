//! Runs the command-line tools of LVM, Ceph and DRBD, with a time limit.

use std::fs::File;
use std::process::ExitStatus;
use std::time::Duration;

use novacron_base::tool::{self, Kill, Limit, LoggedRun};
use novacron_model::{Code, Error, Result};
use serde::de::DeserializeOwned;
use tokio::process::Command;

use super::lvm_errors;
use crate::io_error;

/// The result of a tool that has exited.
pub(crate) struct ToolOutput {
    /// The program and its subcommand.
    pub operation: String,
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Runs a command. It is killed after `limit`, and when its caller is dropped or the daemon exits.
pub(crate) async fn run(
    command: Command,
    operation: &str,
    package: &str,
    limit: Duration,
) -> Result<ToolOutput> {
    capture(command, Kill::OnDropOrParentExit, operation, package, limit).await
}

/// Like [`run`], for a command that must not be killed. Only the wait for it ends after `limit`.
pub(crate) async fn run_to_completion(
    command: Command,
    operation: &str,
    package: &str,
    limit: Duration,
) -> Result<ToolOutput> {
    capture(command, Kill::Never, operation, package, limit).await
}

/// Runs a command that keeps `lock` for as long as it lives, and waits for it without a limit.
pub(crate) async fn run_holding(
    mut command: Command,
    lock: &File,
    operation: &str,
    package: &str,
) -> Result<ToolOutput> {
    let limit = Limit::Never("the lock must not be released while the command can still write");
    let _logged = LoggedRun::start(command.as_std(), limit);

    // The command inherits the locked file as its standard input.
    let spawn_error = |error: std::io::Error| cannot_run(operation, package, &error);
    command.env("LC_ALL", "C").stdin(lock.try_clone().map_err(spawn_error)?);
    let output = command.output().await.map_err(spawn_error)?;
    log_failure(operation, output.status);

    Ok(ToolOutput {
        operation: operation.to_owned(),
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

/// Logs a failure, which the caller may expect. Arguments and output can hold secrets, so they are
/// left out.
fn log_failure(operation: &str, status: ExitStatus) {
    if !status.success() {
        tracing::debug!(operation, %status, "a storage tool failed");
    }
}

fn cannot_run(operation: &str, package: &str, error: &std::io::Error) -> Error {
    Error::unavailable(format!("`{operation}` cannot be run ({error}); install {package}"))
        .with_io_source(error)
}

/// Runs a command and returns its output, whatever its exit status. Fails only if it cannot be run
/// or exceeds `limit`. Errors name the `operation`, and the `package` that provides the program.
async fn capture(
    mut command: Command,
    kill: Kill,
    operation: &str,
    package: &str,
    limit: Duration,
) -> Result<ToolOutput> {
    // Callers parse the output and recognize error texts, so neither may be localized.
    command.env("LC_ALL", "C");
    let output =
        tool::run(command, kill, Limit::After(limit)).await.map_err(|error| match error {
            tool::Error::Timeout(_) => {
                Error::unavailable(format!("`{operation}` did not finish in {} s", limit.as_secs()))
            }
            tool::Error::Io(error) => cannot_run(operation, package, &error),
        })?;
    log_failure(operation, output.status);

    Ok(ToolOutput {
        operation: operation.to_owned(),
        code: output.status.code(),
        stdout: output.stdout_text(),
        stderr: output.stderr,
    })
}

impl ToolOutput {
    /// The standard output of a command that succeeded.
    pub fn text(self) -> Result<String> {
        if self.code == Some(0) {
            return Ok(self.stdout);
        }

        let is_full = io_error::is_no_space(&self.stderr) || lvm_errors::is_out_of_space(&self);
        let code = if is_full { Code::StorageFull } else { Code::Unavailable };
        Err(Error::new(code, format!("`{}` failed: {}", self.operation, self.reason())))
    }

    /// The parsed standard output. Ceph prints nothing for some empty lists.
    pub fn json<T: DeserializeOwned + Default>(self) -> Result<T> {
        let operation = self.operation.clone();
        match self.text()?.trim() {
            "" => Ok(T::default()),
            text => serde_json::from_str(text).map_err(|error| {
                Error::internal(format!("the output of `{operation}` is not understood: {error}"))
            }),
        }
    }

    /// The last error lines. Ceph's log lines, which start with the date, may contain a key.
    pub(super) fn reason(&self) -> String {
        let is_dated =
            |line: &str| line.split_once('-').is_some_and(|(year, _)| year.parse::<u16>().is_ok());
        let is_message =
            |line: &&str| !line.is_empty() && !is_dated(line) && !line.starts_with("WARNING");
        let lines: Vec<&str> = self.stderr.lines().map(str::trim).filter(is_message).collect();

        match &lines[lines.len().saturating_sub(2)..] {
            [] => "it gave no reason".to_owned(),
            last => last.join("; "),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_that_must_complete_outlives_the_wait_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.current_dir(&dir).args(["-c", "until [ -e go ]; do sleep 0.01; done; touch done"]);
        assert!(run_to_completion(command, "sh", "dash", Duration::ZERO).await.is_err());
        std::fs::write(dir.path().join("go"), "").unwrap();
        let completed = async {
            while !dir.path().join("done").exists() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_mins(1), completed).await.unwrap();
    }

    #[test]
    fn an_error_that_starts_with_a_device_number_is_kept() {
        let stderr = "24000: Failure: (104) Can not open backing device.\n".to_owned();
        let operation = "drbdsetup attach".to_owned();
        let output = ToolOutput { operation, code: Some(10), stdout: String::new(), stderr };
        assert_eq!(output.reason(), "24000: Failure: (104) Can not open backing device.");
    }

    #[test]
    fn errors_leave_out_log_lines() {
        let stderr = "2026-01-01T00:00:00 7f -1 auth: failed to decode key 'AQsecret'\nrbd: no\n";
        let (operation, stdout) = ("rbd info".to_owned(), String::new());
        let output = ToolOutput { operation, code: Some(1), stdout, stderr: stderr.to_owned() };
        assert_eq!(output.text().unwrap_err().message, "`rbd info` failed: rbd: no");
    }
}
