//! A guest in two processes: one has halted for good and serves its memory, the other runs it and waits for each page
//! that it lacks.
//!
//! Any thread of that one may wait so, also the one that answers QMP. While the stream is broken it is therefore not
//! waited for, and told by [`rescue`] to listen for another.

use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_model::{Error, Result};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::super::{Handle, Observed, Phase, PostCopy, Streams};
use super::guest::Guest;
use super::migration::LOOK_AGAIN;
use super::run_dir::Mark;
use super::{QemuHypervisor, rescue};

/// A process that takes longer to answer is taken to wait for a page.
const ANSWER: Duration = Duration::from_secs(1);

/// Whether processes of this daemon may handle faults of their own memory, in either of the ways that QEMU tries.
pub(super) fn is_allowed() -> bool {
    // SAFETY: the call takes flags alone.
    let made = unsafe { libc::syscall(libc::SYS_userfaultfd, libc::O_CLOEXEC) };
    let made = RawFd::try_from(made).ok().filter(|fd| *fd >= 0);
    // SAFETY: the descriptor is new, and nobody else's.
    let made = made.map(|fd| unsafe { OwnedFd::from_raw_fd(fd) });
    made.is_some()
        || std::fs::File::options().read(true).write(true).open("/dev/userfaultfd").is_ok()
}

#[async_trait]
impl PostCopy for QemuHypervisor {
    async fn receive_again(&self, handle: &Handle) -> Result<()> {
        let run = &self.guest(handle)?.run;
        run.remove_socket(run.memory())?;
        rescue::order(run, "migrate-recover", &json!({"uri": run.memory_uri()}))?;
        let listens = async {
            while !run.has(run.memory()) {
                sleep(LOOK_AGAIN).await;
            }
        };
        let deaf = |_| Error::unavailable(format!("guest {} waits for no stream", handle.uid));
        timeout(ANSWER, listens).await.map_err(deaf)
    }
}

impl Guest {
    /// The guest is halted here, not by the post-copy: when the stream of that breaks behind its last byte, QEMU 10.0
    /// lets go on whatever it has halted itself, although the other side runs.
    pub(super) async fn split(&self) -> Result<()> {
        let ran = self.run_state().await? == "running";
        self.call("stop", Value::Null).await?;
        // While a disk that fails is no more than a reason to stay.
        let alike = self.await_mirrors(|job| job.done >= job.total).await;
        let told = self.call("query-migrate", Value::Null).await?;
        if self.run_state().await? != "paused" {
            // QEMU was the first, with the last pass of a pre-copy.
            return Ok(());
        }
        let marked = match told["status"].as_str() {
            Some("setup" | "active") => {
                alike.and_then(|()| self.run.mark(Mark::Serving)).map(|()| true)
            }
            _ => Ok(false),
        };
        if marked == Ok(true) {
            self.call("migrate-start-postcopy", Value::Null).await?;
        } else if ran {
            self.call("cont", Value::Null).await?;
        }
        marked.map(drop)
    }

    pub(super) async fn send_again(&self) -> Result<Streams> {
        let (streams, asked) = (self.migrate(true).await?, Instant::now());
        // Before 9.1, QEMU calls them broken until it has opened the first.
        while asked.elapsed() < ANSWER
            && self.call("query-migrate", Value::Null).await?["status"] == "postcopy-paused"
        {
            sleep(LOOK_AGAIN).await;
        }
        Ok(streams)
    }

    pub(super) async fn observe_partial(self: &Arc<Self>) -> Result<Observed> {
        let asked = async {
            // It says `running` also when its source is lost.
            let partial = self.call("query-migrate", Value::Null).await?["status"] != "completed";
            let observed = Observed { partial, ..self.ask().await? };
            if !partial {
                self.run.remove_mark(Mark::Partial);
            }
            Ok(observed)
        };
        timeout(ANSWER, asked).await.unwrap_or_else(|_| {
            let (phase, started) = (Phase::Arriving, self.run.started());
            Ok(Observed {
                phase,
                started,
                reason: None,
                agent: None,
                transfer: None,
                partial: true,
            })
        })
    }
}
