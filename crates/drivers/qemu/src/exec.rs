//! Streamed program execution on Unix guests: starts a session, enforces its time limits and cleans
//! up after it.
//!
//! qemu-guest-agent returns output only after a program has exited, so two shell scripts spool the
//! streams through files in the guest; see [`spool`].

mod spool;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_base::task::spawn;
use novacron_driver::{Exec, Handle, StreamingExec};
use novacron_model::compute::guest_access::{ExecEvent, ExecItem, ExecStart, INPUT_WINDOW};
use novacron_model::{Code, Error, Result};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::QemuHypervisor;
use super::guest::Guest;
use spool::Spool;

const PREPARE: &str = include_str!("exec/prepare.sh");
/// The exit code of [`PREPARE`] for a program that does not exist.
const NO_PROGRAM: i32 = 99;
const POLL_FIRST: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(250);
/// How long a background process may hold the output open after the program has exited.
const LINGER: Duration = Duration::from_secs(2);
/// Time alone does not show that an overloaded guest had a chance to deliver its last output.
const LINGER_POLLS: u64 = 15;
/// The time between `SIGTERM` and `SIGKILL`.
const GRACE: Duration = Duration::from_secs(2);
/// Input frames are joined until they reach this many bytes.
const INPUT_BATCH: usize = 512 << 10;
const SIGHUP: u8 = 1;
const SIGKILL: u8 = 9;
const SIGTERM: u8 = 15;

#[async_trait]
impl StreamingExec for QemuHypervisor {
    async fn start(
        &self,
        handle: &Handle,
        program: ExecStart,
        stdin: Receiver<Vec<u8>>,
        signals: Receiver<u8>,
    ) -> Result<Receiver<ExecItem>> {
        program.validate()?;
        let guest = self.guest(handle)?;
        let directory = prepare(&guest, &program).await?;
        let spool = Spool::start(guest, directory).await?;

        let (items, receiver) = mpsc::channel(4);
        let session = Session { spool, program, stdin, signals, items };
        spawn(self.shared.stop.clone().run_until_cancelled_owned(session.run()));
        Ok(receiver)
    }
}

/// A short shell script with its arguments.
fn script(text: &str, arguments: &[&str]) -> Exec {
    let argv = ["/bin/sh", "-c", text, "sh"].into_iter().chain(arguments.iter().copied());
    let argv = argv.map(str::to_owned).collect();
    Exec { argv, env: Vec::new(), user: None, stdin: Vec::new(), timeout: Duration::from_mins(1) }
}

/// Creates the spool directory and returns its path.
async fn prepare(guest: &Arc<Guest>, program: &ExecStart) -> Result<String> {
    let name = format!("novacron-exec-{}", Uuid::now_v7().simple());
    let search_path = program.env.iter().rev().find_map(|pair| pair.strip_prefix("PATH="));
    let arguments = [name.as_str(), program.argv[0].as_str(), search_path.unwrap_or_default()];
    let exec = Exec { stdin: command(program).into_bytes(), ..script(PREPARE, &arguments) };

    let cannot_stream = || Error::unsupported("the guest has no shell or no writable directory");
    match guest.run_program(&exec).await {
        Ok(output) if output.exit_code == 0 => {
            String::from_utf8(output.stdout).map_err(|_| cannot_stream())
        }
        Ok(output) if output.exit_code == NO_PROGRAM => {
            let message = format!("the guest has no executable program \"{}\"", program.argv[0]);
            let hint = "no shell is used; for a command line, write `-- sh -c 'COMMAND'`";
            Err(Error::invalid("argv", message).hint(hint))
        }
        Err(error) if error.code != Code::Invalid => Err(error),
        Ok(_) | Err(_) => Err(cannot_stream()),
    }
}

/// The script that reports its process id and becomes the program. It is stored in a file, which
/// keeps the variables out of the guest's process list.
fn command(program: &ExecStart) -> String {
    let mut words = Vec::new();
    if !program.env.is_empty() {
        words.push("/usr/bin/env");
        words.extend(program.env.iter().map(String::as_str));
        // `env` would read a program with `=` in its path as another variable.
        if program.argv[0].contains('=') {
            words.extend(["/bin/sh", "-c", r#"exec "$@""#, "sh"]);
        }
    }
    words.extend(program.argv.iter().map(String::as_str));

    let quote = |word: &str| format!("'{}'", word.replace('\'', r"'\''"));
    let words: Vec<_> = words.into_iter().map(quote).collect();

    // `run.sh` has the events on descriptor 3, and takes stdout and stderr on 8 and 9.
    format!("echo \"pid $$\" >&3\nexec {} >&8 2>&9 3>&- 8>&- 9>&-\n", words.join(" "))
}

struct Session {
    spool: Spool,
    program: ExecStart,
    stdin: Receiver<Vec<u8>>,
    signals: Receiver<u8>,
    items: Sender<ExecItem>,
}

impl Session {
    /// Relays the program's streams within its time limit, reports how it ended, and cleans up.
    async fn run(mut self) {
        let limit =
            self.program.timeout.map_or(Duration::MAX, |limit| Duration::from_secs(limit.0));
        let result = if let Ok(result) = timeout(limit, self.relay()).await {
            result
        } else {
            Err(self.terminate_on_timeout(limit).await)
        };

        let event = match result {
            Ok(code) => ExecEvent::Exit { code },
            Err(error) => ExecEvent::Error { error },
        };
        if self.items.send(ExecItem::Event(event)).await.is_err() {
            // No caller is left to receive an error.
            let _ = self.spool.signal(SIGHUP).await;
        }

        // Closing the spool waits for the guest's processes, which must not keep the client
        // waiting.
        drop(self.items);
        self.spool.close().await;
    }

    /// Terminates a program that has exceeded its time limit, and returns the error for the client.
    async fn terminate_on_timeout(&mut self, limit: Duration) -> Error {
        // The timeout is the error to report, even if the guest no longer responds.
        let outcome = match self.terminate().await {
            Ok(()) => "was terminated",
            Err(_) => "may still be running",
        };

        let name = &self.program.argv[0];
        let seconds = limit.as_secs();
        let message = format!("program \"{name}\" did not exit within {seconds} s and {outcome}");
        Error::new(Code::Timeout, message).hint("use a longer timeout")
    }

    /// Relays between the client and a program in the guest until the program has exited and its
    /// output has ended, and returns its exit code.
    ///
    /// The streams pass through files in the guest (the spool), which are polled. Events in the
    /// spool report that an output file is full or closed, or that the program has exited.
    async fn relay(&mut self) -> Result<i32> {
        let mut pause = POLL_FIRST;
        let mut last_activity_at = Instant::now();
        let mut last_event_at = Instant::now();
        let mut empty_polls = 0_u64;

        loop {
            let mut is_active = self.spool.read_events().await?;
            if is_active {
                last_event_at = Instant::now();
                empty_polls = 0;
            }
            for item in self.spool.read_output().await? {
                is_active = true;
                self.send(item).await?;
            }
            if !is_active {
                empty_polls += 1;
            }

            // A background process may hold the output open after the program has exited. So the
            // wait for it is limited, counting from the last event, such as the exit. The limit is
            // in polls as well as time, so that an overloaded guest can deliver its last output.
            let has_waited_enough =
                !is_active && last_event_at.elapsed() > LINGER && empty_polls > LINGER_POLLS;
            // The limit does not apply while the guest has yet to empty a full output file, because
            // more output may follow once it has.
            let has_output_ended =
                self.spool.is_drained() || (has_waited_enough && !self.spool.has_blocked_output());
            if let Some(code) = self.spool.exit_code
                && has_output_ended
            {
                return Ok(code);
            }

            if !is_active {
                self.check_idle_timeout(last_activity_at.elapsed())?;
            }

            // Poll again at once while data flows, and ever less often while none does.
            let max_wait = if is_active { Duration::ZERO } else { pause };
            let had_input = self.forward_input(max_wait).await?;
            if is_active || had_input {
                pause = POLL_FIRST;
                last_activity_at = Instant::now();
            } else {
                pause = (pause * 3 / 2).min(POLL_MAX);
            }
        }
    }

    /// Passes an item to the client. Signals still reach the program while the client does not
    /// read.
    async fn send(&mut self, item: ExecItem) -> Result<()> {
        loop {
            tokio::select! {
                permit = self.items.reserve() => {
                    permit.map_err(|_| disconnected())?.send(item);
                    return Ok(());
                }
                Some(number) = self.signals.recv() => self.spool.signal(number).await?,
            }
        }
    }

    /// Waits at most `pause` for input, the end of the input or a signal from the client, and
    /// passes it to the program. Returns whether there was any. Fails if the client has
    /// disconnected.
    async fn forward_input(&mut self, pause: Duration) -> Result<bool> {
        let input = tokio::select! {
            // A client disconnect must not be mistaken for the end of the input.
            biased;
            () = self.items.closed() => return Err(disconnected()),
            Some(number) = self.signals.recv() => {
                return self.spool.signal(number).await.map(|()| true);
            }
            input = self.stdin.recv(), if self.spool.takes_input() => input,
            () = sleep(pause) => return Ok(false),
        };
        let Some(mut bytes) = input else {
            self.spool.close_input().await?;
            return Ok(true);
        };

        // Each write takes several commands of the guest agent, so queued frames are joined.
        let mut frames = 1;
        while bytes.len() < INPUT_BATCH
            && frames < INPUT_WINDOW
            && let Ok(more) = self.stdin.try_recv()
        {
            bytes.extend(more);
            frames += 1;
        }

        // The acknowledgement is only flow control: the client waits for it after `INPUT_WINDOW`
        // frames. Sending it first lets the next frames arrive during the write.
        self.send(ExecItem::Event(ExecEvent::Ack { frames })).await?;
        self.spool.write_input(&bytes).await?;
        Ok(true)
    }

    fn check_idle_timeout(&self, idle: Duration) -> Result<()> {
        let Some(limit) = self.program.idle_timeout else { return Ok(()) };
        if idle.as_secs() < limit.0 {
            return Ok(());
        }

        let message = format!(
            "program \"{}\" had no input or output for {} s; it is still running as process {} in \
             the guest",
            self.program.argv[0], limit.0, self.spool.pid
        );
        Err(Error::new(Code::Timeout, message).hint("use a longer timeout"))
    }

    async fn terminate(&mut self) -> Result<()> {
        self.spool.signal(SIGTERM).await?;

        let started = Instant::now();
        while self.spool.exit_code.is_none() && started.elapsed() < GRACE {
            sleep(POLL_FIRST * 10).await;
            self.spool.read_events().await?;
        }

        self.spool.signal(SIGKILL).await
    }
}

fn disconnected() -> Error {
    Error::unavailable("the client disconnected")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_and_variables_are_never_interpreted() {
        let argv = ["sh", "-c", r#"printf '%s|' "$A" "$@""#, "sh", "a'b", "$(c) `d`\n*", ""];
        let argv = argv.map(str::to_owned).into();
        let program = ExecStart { argv, env: vec!["A=it's $x".into()], ..ExecStart::default() };
        let text = format!("exec 3> /dev/null 8>&1 9>&2\n{}", command(&program));
        let output = std::process::Command::new("/bin/sh").args(["-c", &text]).output().unwrap();
        assert_eq!(output.stdout, b"it's $x|a'b|$(c) `d`\n*||");
    }

    #[test]
    fn a_program_with_an_equals_sign_is_not_a_variable() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("day=1");
        std::os::unix::fs::symlink("/bin/sh", &path).unwrap();
        let argv = [path.to_str().unwrap(), "-c", "printf $A"].map(str::to_owned).into();
        let program = ExecStart { argv, env: vec!["A=b".into()], ..ExecStart::default() };
        let text = format!("exec 3> /dev/null 8>&1 9>&2\n{}", command(&program));
        let output = std::process::Command::new("/bin/sh").args(["-c", &text]).output().unwrap();
        assert_eq!(output.stdout, b"b");
    }
}
