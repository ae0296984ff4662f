//! The part of the container drivers that does not depend on the engine.
//!
//! ```text
//!   ContainerDriver ─┬─ Engine (containerd, Docker): namespaces, cgroups, root file system
//!                    ├─ image: registry or tar file ─▶ one archive format ─▶ engine
//!                    ├─ network: veth to a managed network, or slirp4netns
//!                    ├─ volumes: ext4 on loop devices
//!                    └─ idmap: the owners of files in a user namespace
//! ```
//!
//! The engine is never given a user's image name, registry credentials or host path. Containers,
//! their networks and their volumes keep working while the daemon is down.
//!
//! The containerd and Docker drivers are this one `Hypervisor` with two engines. See
//! `docs/decisions/0033-the-daemon-pulls-container-images.md`.

mod cgroup;
mod control;
mod dir;
pub mod engine;
mod exec;
pub mod idmap;
mod image;
mod network;
mod signal;
mod start;
mod volumes;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_base::task::spawn;
use novacron_driver::{
    Agent, Capabilities, Control, GuestEvent, Handle, Hypervisor, LiveResize, Machine, Metrics,
    Observed, Phase, PortForwards, Serial, Stop, event_stream, not_running, same_epoch,
    still_running,
};
use novacron_model::Result;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, broadcast};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use dir::{RUN_FILE, RunRecord};
use engine::{Engine, Status};

pub use dir::{ContainerDir, blocking, io_error};
pub use image::{Image, ImageConfig, RegistryPolicy};

/// How many containers are created at the same time.
const STARTS: usize = 4;
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an engine may take to notice that a process has exited.
const EXIT_POLLS: u32 = 500;
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The [`Hypervisor`] that runs each guest as a container of one engine.
pub struct ContainerDriver {
    engine: Arc<dyn Engine>,
    capabilities: Capabilities,
    /// Holds one directory per container.
    root: PathBuf,
    boot_id: String,
    images: image::Images,
    starts: Semaphore,
    events: broadcast::Sender<GuestEvent>,
    /// The task that waits for the exit of each running container.
    watchers: Mutex<HashMap<Uuid, AbortOnDropHandle<()>>>,
}

impl ContainerDriver {
    /// Creates the driver. Succeeds even if the engine is down, because it may start later.
    pub async fn new(engine: Arc<dyn Engine>, data_dir: &Path, registries: RegistryPolicy) -> Self {
        let driver = engine.driver().as_str();
        let version = tokio::time::timeout(VERSION_TIMEOUT, engine.version()).await;
        let version = version.ok().and_then(Result::ok).unwrap_or_else(|| {
            tracing::warn!(driver, "the container engine does not respond");
            "unknown".to_owned()
        });

        let root = data_dir.join(driver);
        let mut this = Self {
            capabilities: Capabilities {
                driver,
                version,
                accelerator: "native".to_owned(),
                reason: "containers share the host's kernel".to_owned(),
                max_cpus: 1024,
                optional: Vec::new(),
                lacks: Vec::new(),
                cpu: None,
                machine_types: Vec::new(),
            },
            images: image::Images::new(root.join("images"), registries),
            engine,
            root,
            boot_id: novacron_host::hardware::boot_id(),
            starts: Semaphore::new(STARTS),
            events: broadcast::channel(256).0,
            watchers: Mutex::default(),
        };
        this.capabilities.optional = novacron_driver::optional_capabilities(&this);

        for dir in this.dirs().unwrap_or_default() {
            // An interrupted start leaves mounts. If the engine is down, they stay until the next
            // start.
            if idmap::unmount_all(this.engine.socket(), &dir).await.is_err() {
                break;
            }
        }

        this
    }

    fn dir(&self, uid: Uuid) -> ContainerDir {
        ContainerDir { uid, path: self.root.join(uid.to_string()) }
    }

    fn dirs(&self) -> Result<Vec<ContainerDir>> {
        let names = novacron_base::file::entry_names(&self.root).map_err(io_error(&self.root))?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).map(|uid| self.dir(uid)).collect())
    }

    /// The container's run, if it started since the host booted and has not been destroyed.
    fn current_run(&self, uid: Uuid) -> Result<Option<RunRecord>> {
        let run: Option<RunRecord> = self.dir(uid).read(RUN_FILE)?;
        Ok(run.filter(|run| run.handle.boot_id == self.boot_id))
    }

    fn run_of(&self, handle: &Handle) -> Result<Option<RunRecord>> {
        Ok(self.current_run(handle.uid)?.filter(|run| run.handle == *handle))
    }

    /// The run of a container whose first process is alive.
    fn live_run(&self, handle: &Handle) -> Result<RunRecord> {
        let is_alive = signal::process_of(handle)?.is_some();
        self.run_of(handle)?.filter(|_| is_alive).ok_or_else(|| not_running(handle.uid))
    }

    fn notify(&self, uid: Uuid, name: &str) {
        // No subscriber is not an error.
        let _ = self.events.send(GuestEvent { uid, name: name.to_owned() });
    }

    /// Sends an event once the engine reports the exit of the container's first process.
    fn watch(&self, handle: &Handle) {
        let mut watchers = self.watchers.lock();
        watchers.entry(handle.uid).or_insert_with(|| {
            let engine = self.engine.clone();
            let events = self.events.clone();
            let dir = self.dir(handle.uid);
            let handle = handle.clone();
            AbortOnDropHandle::new(spawn(async move {
                let status = wait_for_exit(&*engine, &dir, &handle).await;
                let name = if status == Some(Status::Exited(0)) { "SHUTDOWN" } else { "EXITED" };
                let _ = events.send(GuestEvent { uid: dir.uid, name: name.to_owned() });
            }))
        });
    }

    /// Kills the container and releases its network and volumes.
    async fn end_run(&self, dir: &ContainerDir) -> Result<()> {
        self.watchers.lock().remove(&dir.uid);
        self.engine.kill(dir).await?;

        idmap::unmount_all(self.engine.socket(), dir).await?;
        network::detach(dir).await?;
        let owned_dir = dir.clone();
        blocking(move || volumes::release_all(&owned_dir)).await?;

        // The record goes last, so that `destroy` repeats a clean-up that has failed.
        dir.remove(RUN_FILE)
    }
}

async fn wait_for_exit(engine: &dyn Engine, dir: &ContainerDir, handle: &Handle) -> Option<Status> {
    if let Some(process) = signal::process_of(handle).ok()? {
        process.ended().await;
    }

    for _ in 0..EXIT_POLLS {
        let status = engine.status(dir).await.ok()?;
        if matches!(status, Status::Exited(_) | Status::Missing) {
            return Some(status);
        }
        tokio::time::sleep(EXIT_POLL_INTERVAL).await;
    }
    None
}

fn phase_of(status: Status) -> (Phase, Option<String>) {
    let crashed = |reason: String| (Phase::Crashed, Some(format!("the container {reason}")));
    match status {
        Status::Held | Status::Running => (Phase::Running, None),
        Status::Paused => (Phase::Paused, None),
        Status::Exited(0) => (Phase::ShutDown, Some("the container's program has exited".into())),
        Status::Exited(137) => crashed("was killed, possibly for exceeding its memory".into()),
        Status::Exited(code) => crashed(format!("exited with status {code}")),
        Status::Missing => crashed("was removed from its engine".into()),
    }
}

#[async_trait]
impl Hypervisor for ContainerDriver {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    async fn self_test(&self) -> Result<Capabilities> {
        self.engine.version().await?;
        Ok(self.capabilities.clone())
    }

    async fn ensure(&self, machine: &Machine) -> Result<Handle> {
        if let Some(run) = self.current_run(machine.uid)? {
            same_epoch(&run.handle, machine)?;
            return Ok(run.handle);
        }

        self.start_container(machine).await
    }

    async fn observe(&self, handle: &Handle) -> Result<Observed> {
        let Some(run) = self.run_of(handle)? else { return Ok(Observed::absent(None)) };

        let dir = self.dir(handle.uid);
        let status = self.engine.status(&dir).await?;
        if status == Status::Held {
            // The previous daemon died during the start.
            self.engine.release(&dir).await?;
        }
        self.watch(handle);

        let (phase, reason) = phase_of(status);
        let reason = reason.or_else(|| network::problem(&dir));
        let started = Some(run.started);
        let agent = Some(run.info);
        Ok(Observed { phase, started, agent, ..Observed::absent(reason) })
    }

    async fn find(&self, uid: Uuid) -> Result<Option<Handle>> {
        Ok(self.current_run(uid)?.map(|run| run.handle))
    }

    async fn guests(&self) -> Result<Vec<Handle>> {
        let mut handles = Vec::new();
        for dir in self.dirs()? {
            handles.extend(self.current_run(dir.uid)?.map(|run| run.handle));
        }
        Ok(handles)
    }

    async fn stop(&self, handle: &Handle, _how: Stop) -> Result<()> {
        signal::request_stop(handle, self.live_run(handle)?.stop_signal).await
    }

    async fn destroy(&self, handle: &Handle) -> Result<()> {
        if self.run_of(handle)?.is_some() {
            self.end_run(&self.dir(handle.uid)).await?;
            self.notify(handle.uid, "EXITED");
        }
        Ok(())
    }

    async fn forget(&self, uid: Uuid) -> Result<()> {
        let dir = self.dir(uid);
        if self.current_run(uid)?.is_some() {
            return Err(still_running(uid));
        }
        if !dir.path.exists() {
            return Ok(());
        }

        self.end_run(&dir).await?;
        self.engine.remove(&dir).await?;

        self.images.prune(&*self.engine, &self.dirs()?).await;
        tokio::fs::remove_dir_all(&dir.path).await.map_err(io_error(&dir.path))
    }

    /// The engine's own log is not separated by container.
    async fn log(&self, _uid: Uuid, _limit: u64) -> Result<Vec<u8>> {
        Ok(Vec::new())
    }

    fn events(&self) -> BoxStream<'static, GuestEvent> {
        event_stream(self.events.subscribe())
    }

    fn control(&self) -> Option<&dyn Control> {
        Some(self)
    }

    fn serial(&self) -> Option<&dyn Serial> {
        Some(self)
    }

    fn guest_agent(&self) -> Option<&dyn Agent> {
        Some(self)
    }

    fn live_resize(&self) -> Option<&dyn LiveResize> {
        Some(self)
    }

    fn port_forwards(&self) -> Option<&dyn PortForwards> {
        Some(self)
    }

    fn metrics(&self) -> Option<&dyn Metrics> {
        Some(self)
    }
}
