//! Commands and file copies in a container. Files are copied by the container's own `sh` and `cat`,
//! so the daemon never follows a path that the container controls.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::BoxStream;
use novacron_base::Backoff;
use novacron_base::task::spawn;
use novacron_driver::{Agent, Exec, ExecOutput, Handle, StreamingExec, no_such_file};
use novacron_model::compute::guest_access::{ExecEvent, ExecItem, ExecStart, STDOUT};
use novacron_model::compute::vm::GuestAgent;
use novacron_model::{Code, Error, Result, Seconds};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::engine::{ExecProcess, ExecState, Execution, Status};
use crate::{ContainerDriver, signal};

/// The most output of each stream that a buffered command returns.
const OUTPUT_MAX: usize = 16 << 20;
const CHUNK_BYTES: usize = 64 << 10;
/// How long output may pause before the program's state is checked. A background process may keep
/// the output open after the program has exited.
const QUIET: Duration = Duration::from_secs(1);
const COPY_IDLE_TIMEOUT: Seconds = Seconds(300);
const NO_FILE: i32 = 66;
const NO_PROGRAM: i32 = 127;
const COPY_HINT: &str = "copying needs sh and cat in the container";
const READ: &str = r#"[ -e "$1" ] || exit 66; exec cat -- "$1""#;
const WRITE: &str = r#"exec cat > "$1""#;

#[async_trait]
impl StreamingExec for ContainerDriver {
    async fn start(
        &self,
        handle: &Handle,
        program: ExecStart,
        stdin: Receiver<Vec<u8>>,
        signals: Receiver<u8>,
    ) -> Result<Receiver<ExecItem>> {
        program.validate()?;
        self.live_run(handle)?;

        let dir = self.dir(handle.uid);
        if self.engine.status(&dir).await? == Status::Paused {
            return Err(Error::conflict("the container is paused").hint("resume it"));
        }

        let execution = self.engine.exec(&dir, &program).await?;
        let (items, receiver) = mpsc::channel(4);
        spawn(run_session(execution, program, stdin, signals, items));
        Ok(receiver)
    }
}

/// Relays a program's input, signals and output until it exits, times out or loses its client.
async fn run_session(
    Execution { stdin: mut writer, output, process }: Execution,
    program: ExecStart,
    mut stdin: Receiver<Vec<u8>>,
    mut signals: Receiver<u8>,
    items: Sender<ExecItem>,
) {
    let process = &*process;
    let activity = watch::Sender::new(Instant::now());

    let feed = async {
        while let Some(chunk) = stdin.recv().await {
            // A program need not read all its input.
            let _ = writer.write_all(&chunk).await;
            activity.send_replace(Instant::now());
            let _ = items.send(ExecItem::Event(ExecEvent::Ack { frames: 1 })).await;
        }
        let _ = writer.shutdown().await;
        drop(writer);
        process.close_stdin().await;
    };

    let forward_signals = async {
        while let Some(number) = signals.recv().await {
            send_signal(process, number.into()).await;
        }
    };

    let input = async {
        tokio::join!(feed, forward_signals);
        // The end of the input does not end the session.
        std::future::pending::<()>().await;
    };

    let limit = program.timeout.map_or(Duration::MAX, |limit| Duration::from_secs(limit.0));
    let relay = relay(output, process, &items, (&activity, program.idle_timeout));
    let finished = tokio::select! {
        result = timeout(limit, relay) => Some(result),
        () = input => None,
        () = items.closed() => None,
    };

    let event = match finished {
        Some(Ok(Ok(code))) => Some(ExecEvent::Exit { code }),
        Some(Ok(Err(error))) => Some(ExecEvent::Error { error }),
        Some(Err(_)) => {
            send_signal(process, signal::SIGKILL).await;
            let name = &program.argv[0];
            let seconds = limit.as_secs();
            let message = format!("program \"{name}\" did not exit in {seconds} s and was killed");
            Some(ExecEvent::Error { error: Error::new(Code::Timeout, message) })
        }
        None => None,
    };

    match event {
        Some(event) => drop(items.send(ExecItem::Event(event)).await),
        None => send_signal(process, signal::SIGHUP).await,
    }
    drop(items);

    if wait_for_exit(process).await.is_ok() {
        process.remove().await;
    }
}

/// Forwards the output, and returns the exit code.
async fn relay(
    mut output: BoxStream<'static, (u8, Vec<u8>)>,
    process: &dyn ExecProcess,
    items: &Sender<ExecItem>,
    (activity, idle_timeout): (&watch::Sender<Instant>, Option<Seconds>),
) -> Result<i32> {
    let mut exit_code = None;
    loop {
        match timeout(QUIET, output.next()).await {
            Ok(Some((stream, bytes))) => {
                // The session notices a closed receiver itself.
                let _ = items.send(ExecItem::Output(stream, bytes)).await;
                activity.send_replace(Instant::now());
                continue;
            }
            Ok(None) => return wait_for_exit(process).await,
            Err(_) => {}
        }

        // Output that was written just before the exit has had time to arrive.
        if let Some(code) = exit_code {
            return Ok(code);
        }
        if let ExecState::Exited(code) = process.state().await? {
            exit_code = Some(code);
        }

        let idle = activity.borrow().elapsed().as_secs();
        if idle_timeout.is_some_and(|limit| idle >= limit.0) {
            let message = format!("the program had no input or output for {idle} s");
            return Err(Error::new(Code::Timeout, message));
        }
    }
}

async fn wait_for_exit(process: &dyn ExecProcess) -> Result<i32> {
    let mut backoff = Backoff::new(Duration::from_millis(2), QUIET);
    loop {
        if let ExecState::Exited(code) = process.state().await? {
            return Ok(code);
        }
        sleep(backoff.next_delay()).await;
    }
}

/// A program that has exited meanwhile needs no signal.
async fn send_signal(process: &dyn ExecProcess, number: i32) {
    if let Ok(ExecState::Running(pid)) = process.state().await
        && let Ok(Some(process)) = signal::open(pid)
    {
        let _ = process.signal(number);
    }
}

/// The result of a program whose standard output was written elsewhere.
struct Finished {
    exit_code: i32,
    stderr: Vec<u8>,
    /// The bytes of input and of standard output.
    copied: u64,
}

impl ContainerDriver {
    /// Runs a program with its standard input read from `from` and its output written to `to`.
    async fn pipe(
        &self,
        handle: &Handle,
        program: ExecStart,
        from: &mut (dyn AsyncRead + Send + Unpin),
        to: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<Finished> {
        let (input, stdin) = mpsc::channel(4);
        let mut items = self.start(handle, program, stdin, mpsc::channel(1).1).await?;

        let broken = |error| Error::unavailable(format!("the stream broke: {error}"));
        let mut finished = Finished { exit_code: 0, stderr: Vec::new(), copied: 0 };
        let mut feed = std::pin::pin!(send_all(from, input));
        let mut is_fed = false;

        loop {
            let item = tokio::select! {
                biased;
                sent = &mut feed, if !is_fed => {
                    finished.copied += sent.map_err(broken)?;
                    is_fed = true;
                    continue;
                }
                item = items.recv() => item,
            };

            match item.ok_or_else(|| Error::unavailable("the program's session has ended"))? {
                ExecItem::Output(STDOUT, bytes) => {
                    to.write_all(&bytes).await.map_err(broken)?;
                    finished.copied += bytes.len() as u64;
                }
                ExecItem::Output(_, bytes) if finished.stderr.len() < OUTPUT_MAX => {
                    finished.stderr.extend(bytes);
                }
                ExecItem::Event(ExecEvent::Exit { code }) => {
                    return Ok(Finished { exit_code: code, ..finished });
                }
                ExecItem::Event(ExecEvent::Error { error }) => return Err(error),
                ExecItem::Output(..) | ExecItem::Event(_) => {}
            }
        }
    }

    async fn copy(
        &self,
        handle: &Handle,
        (script, path): (&str, &Path),
        from: &mut (dyn AsyncRead + Send + Unpin),
        to: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64> {
        let name = path.to_string_lossy();
        let argv = ["sh", "-c", script, "sh", &*name].map(str::to_owned).to_vec();
        let idle_timeout = Some(COPY_IDLE_TIMEOUT);
        let program = ExecStart { argv, idle_timeout, ..ExecStart::default() };

        let finished = self.pipe(handle, program, from, to).await.map_err(|error| {
            if error.field.as_deref() == Some("argv") { error.hint(COPY_HINT) } else { error }
        })?;

        match finished {
            Finished { exit_code: 0, copied, .. } => Ok(copied),
            Finished { exit_code: NO_FILE, .. } => Err(no_such_file(path)),
            Finished { exit_code, stderr, .. } => {
                let reason: String = String::from_utf8_lossy(&stderr).chars().take(200).collect();
                let error = Error::conflict(format!("cannot copy \"{name}\": {}", reason.trim()));
                Err(if exit_code == NO_PROGRAM { error.hint(COPY_HINT) } else { error })
            }
        }
    }
}

/// Sends a reader's bytes in chunks, and returns their number.
async fn send_all(
    from: &mut (dyn AsyncRead + Send + Unpin),
    input: Sender<Vec<u8>>,
) -> std::io::Result<u64> {
    let mut total = 0;
    loop {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = from.read_buf(&mut chunk).await?;
        if read == 0 || input.send(chunk).await.is_err() {
            return Ok(total);
        }
        total += read as u64;
    }
}

#[async_trait]
impl Agent for ContainerDriver {
    async fn info(&self, handle: &Handle) -> Result<GuestAgent> {
        Ok(self.live_run(handle)?.info)
    }

    async fn exec(&self, handle: &Handle, exec: &Exec) -> Result<ExecOutput> {
        let argv = exec.argv.clone();
        let env = exec.env.clone();
        let limit = Some(Seconds(exec.timeout.as_secs()));
        let program =
            ExecStart { argv, env, user: exec.user.clone(), timeout: limit, idle_timeout: None };

        let (mut to, mut reader) = tokio::io::duplex(CHUNK_BYTES);
        let run = async move { self.pipe(handle, program, &mut &exec.stdin[..], &mut to).await };
        let mut stdout = Vec::new();
        let collect = async {
            (&mut reader).take(OUTPUT_MAX as u64).read_to_end(&mut stdout).await?;
            // Output beyond the limit is drained, because the program would otherwise block.
            tokio::io::copy(&mut reader, &mut tokio::io::sink()).await
        };

        let (finished, dropped) = tokio::join!(run, collect);
        let Finished { exit_code, stderr, .. } = finished?;
        let truncated = dropped.is_ok_and(|bytes| bytes > 0) || stderr.len() >= OUTPUT_MAX;
        Ok(ExecOutput { exit_code, stdout, stderr, truncated })
    }

    fn streaming(&self) -> Option<&dyn StreamingExec> {
        Some(self)
    }

    async fn push(
        &self,
        handle: &Handle,
        path: &Path,
        from: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<u64> {
        self.copy(handle, (WRITE, path), from, &mut tokio::io::sink()).await
    }

    async fn pull(
        &self,
        handle: &Handle,
        path: &Path,
        to: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64> {
        self.copy(handle, (READ, path), &mut tokio::io::empty(), to).await
    }
}
