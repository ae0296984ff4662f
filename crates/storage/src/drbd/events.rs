//! Follows the kernel's DRBD events, so that a lost peer is handled at once.

use std::collections::HashMap;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use novacron_base::process::die_with_parent;
use novacron_base::task::spawn;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

const RESTART_DELAY: Duration = Duration::from_secs(1);

/// By the name of the resource.
type Watchers = Mutex<HashMap<String, watch::Sender<()>>>;

pub(super) struct Events {
    watchers: Arc<Watchers>,
    _reader: AbortOnDropHandle<()>,
}

impl Events {
    pub fn start() -> Self {
        let watchers = Arc::<Watchers>::default();
        let shared = watchers.clone();
        let reader = spawn(async move {
            loop {
                if let Err(error) = forward_events(&shared).await {
                    tracing::warn!(%error, "cannot follow DRBD's events");
                }
                tokio::time::sleep(RESTART_DELAY).await;
            }
        });

        Self { watchers, _reader: AbortOnDropHandle::new(reader) }
    }

    pub fn watch(&self, resource: &str) -> watch::Receiver<()> {
        let mut watchers = self.watchers.lock();
        watchers.retain(|_, sender| !sender.is_closed());
        watchers.entry(resource.to_owned()).or_default().subscribe()
    }
}

/// Runs `drbdsetup events2` until it exits, and signals the watchers of each resource that it
/// names. The output begins with the state of every resource, so a restart misses nothing.
async fn forward_events(watchers: &Watchers) -> std::io::Result<()> {
    let mut command = Command::new("drbdsetup");
    command.args(["events2", "all"]).stdin(Stdio::null()).stdout(Stdio::piped());
    die_with_parent(command.kill_on_drop(true));
    let mut child = command.spawn()?;

    let stdout = child.stdout.take().ok_or(std::io::ErrorKind::BrokenPipe)?;
    let mut lines = BufReader::new(stdout).lines();
    while let Some(line) = lines.next_line().await? {
        let name = line.split_whitespace().find_map(|word| word.strip_prefix("name:"));
        if let Some(sender) = watchers.lock().get(name.unwrap_or_default()) {
            sender.send_replace(());
        }
    }
    Ok(())
}
