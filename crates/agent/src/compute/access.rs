//! Access to guests: serial console, screen, logs, commands and files.

use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt;
pub use novacron_driver::Duplex;
use novacron_driver::Handle;
use novacron_driver::{Agent as GuestAgentCapability, Exec, Serial};
use novacron_model::compute::driver::Capability;
use novacron_model::compute::guest_access::{ExecItem, ExecStart, GuestListing};
use novacron_model::request::{ExecRequest, ExecResult, LogSource};
use novacron_model::{Error, FileMode, Object, Result, Vm};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc::Receiver;
use tokio_util::io::{ReaderStream, StreamReader};

use crate::AgentHandle;
use crate::compute::directories;
use crate::compute::file_mode::GuestFile;
use crate::compute::vm::handle_of;
use crate::storage::pool::ByteStream;

const EXEC_TIMEOUT: Duration = Duration::from_mins(1);
const PIPE_BYTES: usize = 64 << 10;
/// How often, and how far back, a driver's log is polled for new output.
const LOG_POLL_INTERVAL: Duration = Duration::from_secs(1);
const LOG_WINDOW: u64 = 64 << 10;

impl AgentHandle {
    /// Opens the serial console, after replaying up to `replay` bytes of earlier output.
    pub async fn serial(&self, vm: &Object<Vm>, replay: u64) -> Result<Box<dyn Duplex>> {
        vm.spec.driver.require(Capability::Console)?;
        let handle = live_handle(vm)?;
        let serial = self.serial_capability(vm)?;

        let stream = serial.open(&handle).await?;
        let before = serial.tail(vm.meta.uid, replay).await?;
        let (read, write) = tokio::io::split(stream);
        Ok(Box::new(tokio::io::join(Cursor::new(before).chain(read), write)))
    }

    /// An RFB connection.
    pub async fn screen(&self, vm: &Object<Vm>) -> Result<Box<dyn Duplex>> {
        vm.spec.driver.require(Capability::Screen)?;
        let handle = live_handle(vm)?;
        let screen = self.node.driver(vm).screen().ok_or_else(|| unsupported("screens"))?;
        Ok(Box::new(screen.open(&handle).await?))
    }

    /// Presses key combinations on the guest's keyboard, each given as QEMU's key codes.
    pub async fn send_keys(&self, vm: &Object<Vm>, combinations: &[Vec<String>]) -> Result<()> {
        vm.spec.driver.require(Capability::Screen)?;
        let handle = live_handle(vm)?;
        let screen = self.node.driver(vm).screen().ok_or_else(|| unsupported("screens"))?;
        for keys in combinations {
            screen.press_keys(&handle, keys).await?;
        }
        Ok(())
    }

    /// Streams the newest `tail` bytes, then, if `follow`, new output until the reader disconnects.
    pub async fn log(
        &self,
        vm: &Object<Vm>,
        source: LogSource,
        tail: u64,
        follow: bool,
    ) -> Result<ByteStream> {
        match source {
            LogSource::Serial => self.serial_log(vm, tail, follow).await,
            LogSource::Qemu => self.driver_log(vm, tail, follow).await,
            LogSource::Agent => Ok(self.node.vm_logs.read(vm.meta.uid, tail, follow)),
        }
    }

    /// Streams the last `tail` bytes of the hypervisor's own log and, with `follow`, what is added
    /// later. The driver returns only the log's end, so following polls it, and misses output
    /// beyond `LOG_WINDOW` bytes between two polls.
    async fn driver_log(&self, vm: &Object<Vm>, tail: u64, follow: bool) -> Result<ByteStream> {
        let uid = vm.meta.uid;
        let hypervisor = self.node.driver(vm).clone();

        // One read gives both the first output and the place to follow from, so there is no gap.
        let log = hypervisor.log(uid, tail.max(LOG_WINDOW)).await?;
        let before = bytes::Bytes::copy_from_slice(last_bytes(&log, tail));
        let first = futures::stream::iter([Ok(before)]);
        if !follow {
            return Ok(first.boxed());
        }

        let seen = last_bytes(&log, LOG_WINDOW).to_vec();
        let after =
            futures::stream::unfold((hypervisor, seen), move |(hypervisor, seen)| async move {
                loop {
                    tokio::time::sleep(LOG_POLL_INTERVAL).await;
                    let current = match hypervisor.log(uid, LOG_WINDOW).await {
                        Ok(current) => current,
                        Err(error) => return Some((Err(error), (hypervisor, seen))),
                    };

                    let new_bytes = new_bytes(&seen, &current);
                    if !new_bytes.is_empty() {
                        let new_bytes = bytes::Bytes::copy_from_slice(new_bytes);
                        return Some((Ok(new_bytes), (hypervisor, current)));
                    }
                }
            });
        Ok(first.chain(after).boxed())
    }

    async fn serial_log(&self, vm: &Object<Vm>, tail: u64, follow: bool) -> Result<ByteStream> {
        let serial = self.serial_capability(vm)?;
        let before = serial.tail(vm.meta.uid, tail).await?;
        let before = futures::stream::iter([Ok(bytes::Bytes::from(before))]);

        match live_handle(vm) {
            Ok(handle) if follow => {
                let stream = serial.open(&handle).await?;
                let (read, write) = tokio::io::split(stream);
                // Dropping the write half would close the connection.
                let after = read_stream(read).map(move |chunk| {
                    let _open = &write;
                    chunk
                });
                Ok(before.chain(after).boxed())
            }
            _ => Ok(before.boxed()),
        }
    }

    pub async fn exec(&self, vm: &Object<Vm>, exec: ExecRequest) -> Result<ExecResult> {
        let handle = live_handle(vm)?;
        let stdin = exec.stdin.unwrap_or_default();
        let stdin =
            STANDARD.decode(stdin).map_err(|_| Error::invalid("stdin", "stdin is not base64"))?;
        let timeout = exec.timeout.map_or(EXEC_TIMEOUT, |seconds| Duration::from_secs(seconds.0));
        check_exec_user(vm, exec.user.as_deref())?;

        let exec = Exec { argv: exec.argv, env: exec.env, user: exec.user, stdin, timeout };
        let output = self.guest_agent_capability(vm)?.exec(&handle, &exec).await?;
        Ok(ExecResult {
            exit_code: output.exit_code,
            stdout: STANDARD.encode(output.stdout),
            stderr: STANDARD.encode(output.stderr),
            truncated: output.truncated,
        })
    }

    /// Starts a program with streamed input and output. Dropping the result hangs up on it.
    pub async fn exec_stream(
        &self,
        vm: &Object<Vm>,
        program: ExecStart,
        stdin: Receiver<Vec<u8>>,
        signals: Receiver<u8>,
    ) -> Result<Receiver<ExecItem>> {
        let handle = live_handle(vm)?;
        check_exec_user(vm, program.user.as_deref())?;
        let streaming = self.guest_agent_capability(vm)?.streaming();
        let streaming = streaming.ok_or_else(|| unsupported("streamed exec"))?;
        streaming.start(&handle, program, stdin, signals).await
    }

    /// Describes a path in the guest and, if asked, the entries of a directory.
    pub async fn list_directory(
        &self,
        vm: &Object<Vm>,
        path: &str,
        with_entries: bool,
    ) -> Result<GuestListing> {
        directories::list(self.guest_agent_capability(vm)?, &live_handle(vm)?, path, with_entries)
            .await
    }

    /// Creates a directory in the guest, unless it exists.
    pub async fn make_directory(&self, vm: &Object<Vm>, path: &str, mode: FileMode) -> Result<()> {
        directories::create(self.guest_agent_capability(vm)?, &live_handle(vm)?, path, mode).await
    }

    /// Writes a file in the guest, and returns its resulting mode if the guest can report it.
    pub async fn push(
        &self,
        vm: &Object<Vm>,
        path: &str,
        mode: Option<FileMode>,
        content: ByteStream,
    ) -> Result<Option<FileMode>> {
        let handle = &live_handle(vm)?;
        let agent = self.guest_agent_capability(vm)?;
        let file = GuestFile { agent, handle, path };
        let mut from = StreamReader::new(content.map(|chunk| chunk.map_err(std::io::Error::other)));

        // The guest agent would create the file with mode 666, for every user of the guest to read.
        file.restrict(mode).await?;
        agent.push(handle, Path::new(path), &mut from).await?;
        file.apply(mode).await
    }

    /// The mode of a file in the guest, if the guest can report it.
    pub async fn file_mode(&self, vm: &Object<Vm>, path: &str) -> Result<Option<FileMode>> {
        let handle = &live_handle(vm)?;
        let agent = self.guest_agent_capability(vm)?;
        GuestFile { agent, handle, path }.apply(None).await
    }

    /// Streams a file of the guest. A failure before the first byte is returned as an error.
    pub async fn pull(&self, vm: &Object<Vm>, path: &str) -> Result<ByteStream> {
        let handle = live_handle(vm)?;
        self.guest_agent_capability(vm)?;

        let (mut to, from) = tokio::io::duplex(PIPE_BYTES);
        let hypervisor = self.node.driver(vm).clone();
        let path = PathBuf::from(path);
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.node.spawn(async move {
            // The capability was checked above; the task needs its own borrow of it.
            let Some(agent) = hypervisor.guest_agent() else { return };
            let result = agent.pull(&handle, &path, &mut to).await.map(drop);
            // The reader may have gone.
            let _ = sender.send(result);
        });

        // The pipe closes on success and on failure alike, so the result is the stream's last item.
        let result = async move {
            let aborted = |_| Err(Error::unavailable("the agent ended"));
            receiver.await.unwrap_or_else(aborted).map(|()| bytes::Bytes::new())
        };

        let mut chunks = read_stream(from);
        // Without any data, the result tells an empty file from a failure.
        let Some(first) = chunks.next().await else {
            let empty = result.await?;
            return Ok(futures::stream::iter([Ok(empty)]).boxed());
        };
        let end = futures::stream::once(result);
        Ok(futures::stream::iter([first]).chain(chunks).chain(end).boxed())
    }

    fn serial_capability(&self, vm: &Object<Vm>) -> Result<&dyn Serial> {
        vm.spec.driver.require(Capability::Logs)?;
        self.node.driver(vm).serial().ok_or_else(|| unsupported("serial lines"))
    }

    fn guest_agent_capability(&self, vm: &Object<Vm>) -> Result<&dyn GuestAgentCapability> {
        vm.spec.driver.require(Capability::Exec)?;
        self.node.driver(vm).guest_agent().ok_or_else(|| unsupported("guest agents"))
    }
}

/// The process of a VM that has one.
fn live_handle(vm: &Object<Vm>) -> Result<Handle> {
    let handle = vm.status.runtime.as_ref().and_then(handle_of);
    handle.ok_or_else(|| {
        let name = vm.name();
        Error::conflict(format!("VM \"{name}\" is not running"))
            .hint(format!("start it with `novacron start {name}`"))
    })
}

/// A VM's guest agent runs every program as root.
fn check_exec_user(vm: &Object<Vm>, user: Option<&str>) -> Result<()> {
    if vm.spec.driver.is_container() || matches!(user, None | Some("root" | "0")) {
        return Ok(());
    }
    Err(Error::invalid("user", "only a container runs a program as another user than root")
        .hint("in a VM, run it through `runuser -u USER --`"))
}

fn unsupported(what: &str) -> Error {
    Error::unsupported(format!("this node's driver has no {what}"))
}

fn read_stream(read: impl AsyncRead + Send + 'static) -> ByteStream {
    let broken = |error: std::io::Error| Error::unavailable(format!("the stream broke: {error}"));
    ReaderStream::new(read).map(move |chunk| chunk.map_err(broken)).boxed()
}

fn last_bytes(log: &[u8], limit: u64) -> &[u8] {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    &log[log.len().saturating_sub(limit)..]
}

/// The bytes of `current`, the tail of a log, that are not in `seen`, an earlier tail.
fn new_bytes<'a>(seen: &[u8], current: &'a [u8]) -> &'a [u8] {
    let known = (0..=seen.len()).map(|start| &seen[start..]).find(|rest| current.starts_with(rest));
    &current[known.map_or(0, <[u8]>::len)..]
}

#[cfg(test)]
mod tests {
    use super::new_bytes;

    #[test]
    fn following_a_log_shows_each_byte_once() {
        assert_eq!(new_bytes(b"", b"one\n"), b"one\n");
        assert_eq!(new_bytes(b"one\n", b"one\ntwo\n"), b"two\n");
        assert_eq!(new_bytes(b"one\ntwo\n", b"two\nthree\n"), b"three\n");
        assert_eq!(new_bytes(b"one\n", b"one\n"), b"");
        assert_eq!(new_bytes(b"old", b"new"), b"new");
    }
}
