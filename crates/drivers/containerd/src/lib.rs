//! The containerd engine of the container driver.
//!
//! It calls containerd's gRPC API in the namespace `novacron`, with the `overlayfs` snapshotter and
//! runc. Only images are loaded by `ctr`, because containerd 1.6 leaves that work to its clients.

mod api;
mod exec;
mod grpc;
mod log;
mod spec;
mod user;
mod user_namespace;

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_base::tool::{self, Kill, Limit};
use novacron_driver_container::engine::{
    Engine, Execution, Launch, Limits, Status, UserNamespace, explain_start,
};
use novacron_driver_container::{ContainerDir, Image, io_error};
use novacron_model::compute::driver::Driver;
use novacron_model::compute::guest_access::ExecStart;
use novacron_model::{Error, Result};

use api::{Any, Mount, Mounts, Named, ProcessId, ProcessResponse, SnapshotRequest};
use grpc::{Client, NAMESPACE, found};

const SNAPSHOTTER: &str = "overlayfs";
const RUNTIME: &str = "io.containerd.runc.v2";
/// The specification of the container's first process, on which other processes are based.
const PROCESS_FILE: &str = "process.json";
const SIGKILL: u32 = 9;

pub struct Containerd {
    client: Client,
    ctr: PathBuf,
    user_namespaces: bool,
}

impl Containerd {
    /// `ctr` is the path or name of containerd's command line client.
    pub fn new(socket: PathBuf, ctr: PathBuf, user_namespaces: bool) -> Self {
        Self { client: Client { socket }, ctr, user_namespaces }
    }

    /// The mounts of the container's root file system, which is created if it does not exist.
    async fn root(&self, dir: &ContainerDir, image: &Image) -> Result<Vec<Mount>> {
        let mut request = snapshot(dir.name());
        let existing = self.client.call("snapshots.v1.Snapshots/Mounts", &request).await;
        if let Some(Mounts { mounts }) = found(existing)? {
            return Ok(mounts);
        }

        request.parent = image.chain_id();
        // No container refers to it while the VM is stopped.
        request.labels.insert("containerd.io/gc.root".to_owned(), NAMESPACE.to_owned());
        let prepared: Mounts = self.client.call("snapshots.v1.Snapshots/Prepare", &request).await?;
        Ok(prepared.mounts)
    }
}

fn snapshot(key: String) -> SnapshotRequest {
    SnapshotRequest { snapshotter: SNAPSHOTTER.to_owned(), key, ..SnapshotRequest::default() }
}

fn first_process(dir: &ContainerDir) -> ProcessId {
    ProcessId { container_id: dir.name(), exec_id: String::new() }
}

#[async_trait]
impl Engine for Containerd {
    fn driver(&self) -> Driver {
        Driver::Containerd
    }

    fn socket(&self) -> &Path {
        &self.client.socket
    }

    async fn user_namespace(&self) -> Result<UserNamespace> {
        Ok(user_namespace::detect(self.user_namespaces))
    }

    async fn version(&self) -> Result<String> {
        let version: Named = self.client.call("version.v1.Version/Version", &()).await?;
        Ok(version.name)
    }

    async fn has_image(&self, image: &Image) -> Result<bool> {
        let record = self.client.run("images.v1.Images/Get", &Named { name: image.name() }).await;
        // An interrupted import leaves the record without the unpacked layers.
        let layers = snapshot(image.chain_id());
        Ok(found(record)?.is_some()
            && found(self.client.run("snapshots.v1.Snapshots/Stat", &layers).await)?.is_some())
    }

    async fn load_image(&self, _image: &Image, archive: &Path) -> Result<()> {
        let mut command = tokio::process::Command::new(&self.ctr);
        command.arg("--address").arg(&self.client.socket).args(["--namespace", NAMESPACE]);
        command.args(["images", "import", "--snapshotter", SNAPSHOTTER]).arg(archive);
        let output = tool::run(
            command,
            Kill::OnDrop,
            Limit::Never("it takes as long as the image is large"),
        )
        .await;

        let output = output.map_err(|error| {
            Error::unavailable(format!("cannot run ctr: {error}"))
                .hint("it is installed with containerd; set [containers] ctr to its path")
        })?;
        if output.status.success() {
            return Ok(());
        }
        let reason = output.stderr.lines().last().unwrap_or_default();
        Err(Error::unavailable(format!("containerd cannot load the image: {reason}")))
    }

    async fn remove_image(&self, name: &str) -> Result<()> {
        let request = Named { name: name.to_owned() };
        found(self.client.run("images.v1.Images/Delete", &request).await).map(drop)
    }

    /// Creates the root file system, the container and its task. The task is not started.
    async fn create(&self, dir: &ContainerDir, launch: &Launch) -> Result<u32> {
        let mut rootfs = self.root(dir, &launch.image).await?;
        let user = launch.image.config.user.as_deref().unwrap_or_default();
        let process = spec::process(launch, &user::of_image(user, &rootfs)?);
        dir.write(PROCESS_FILE, &process)?;

        if let Some(ids) = launch.ids {
            user_namespace::map_layers(self.socket(), dir, &mut rootfs, ids).await?;
        }

        let container = api::Container {
            id: dir.name(),
            image: launch.image.name(),
            runtime: Some(Named { name: RUNTIME.to_owned() }),
            spec: Some(Any::of("Spec", &spec::container(&dir.name(), launch, &process))),
            snapshotter: SNAPSHOTTER.to_owned(),
            snapshot_key: dir.name(),
        };
        let request = api::CreateContainer { container: Some(container) };
        self.client.run("containers.v1.Containers/Create", &request).await?;

        let stdout = log::uri(dir);
        let stderr = log::uri(dir);
        let options = launch.ids.map(|ids| Any::runc_options(ids.uid, ids.gid));
        let request = api::CreateTask { container_id: dir.name(), rootfs, stdout, stderr, options };
        let created = self.client.call::<api::CreatedTask>("tasks.v1.Tasks/Create", &request).await;
        let explain = |error| explain_start(error, "spec.container.command", &launch.argv[0]);
        created.map(|task| task.pid).map_err(explain)
    }

    async fn release(&self, dir: &ContainerDir) -> Result<()> {
        self.client.run("tasks.v1.Tasks/Start", &first_process(dir)).await
    }

    async fn status(&self, dir: &ContainerDir) -> Result<Status> {
        // Every container is observed regularly. One that has never run has no log.
        let _ = log::trim(dir);
        let response = self.client.call("tasks.v1.Tasks/Get", &first_process(dir)).await;
        let Some(ProcessResponse { process: Some(process) }) = found(response)? else {
            return Ok(Status::Missing);
        };
        match process.status {
            api::CREATED => Ok(Status::Held),
            api::RUNNING => Ok(Status::Running),
            api::STOPPED => Ok(Status::Exited(process.exit_status)),
            api::PAUSED | api::PAUSING => Ok(Status::Paused),
            _ => Err(Error::unavailable("containerd does not know the container's state")),
        }
    }

    async fn set_paused(&self, dir: &ContainerDir, paused: bool) -> Result<()> {
        let method = if paused { "tasks.v1.Tasks/Pause" } else { "tasks.v1.Tasks/Resume" };
        self.client.run(method, &Named { name: dir.name() }).await
    }

    async fn set_limits(&self, dir: &ContainerDir, limits: Limits) -> Result<()> {
        let resources = Some(Any::of("LinuxResources", &spec::resources(limits)));
        let request = api::UpdateTask { container_id: dir.name(), resources };
        self.client.run("tasks.v1.Tasks/Update", &request).await
    }

    async fn kill(&self, dir: &ContainerDir) -> Result<()> {
        let status = self.status(dir).await?;
        let name = Named { name: dir.name() };
        if matches!(status, Status::Held | Status::Running | Status::Paused) {
            let kill = api::Kill { container_id: dir.name(), signal: SIGKILL, all: true };
            found(self.client.run("tasks.v1.Tasks/Kill", &kill).await)?;
            if status == Status::Paused {
                // With cgroup v1, frozen processes die only when thawed. runc may have done that.
                let _ = self.set_paused(dir, false).await;
            }
            found(self.client.run("tasks.v1.Tasks/Wait", &first_process(dir)).await)?;
        }

        found(self.client.run("tasks.v1.Tasks/Delete", &name).await)?;
        found(self.client.run("containers.v1.Containers/Delete", &name).await).map(drop)
    }

    async fn remove(&self, dir: &ContainerDir) -> Result<()> {
        let request = snapshot(dir.name());
        found(self.client.run("snapshots.v1.Snapshots/Remove", &request).await).map(drop)
    }

    async fn exec(&self, dir: &ContainerDir, program: &ExecStart) -> Result<Execution> {
        let Some(name) = &program.user else {
            return exec::start(&self.client, dir, program, None).await;
        };

        let root: Mounts =
            self.client.call("snapshots.v1.Snapshots/Mounts", &snapshot(dir.name())).await?;
        let user = user::of_image(name, &root.mounts).map_err(|error| error.at("user"))?;
        exec::start(&self.client, dir, program, Some(&user)).await
    }

    async fn read_log(&self, dir: &ContainerDir, limit: u64) -> Result<Vec<u8>> {
        log::tail(dir, limit).map_err(io_error(&log::path(dir)))
    }

    async fn follow_log(&self, dir: &ContainerDir) -> Result<BoxStream<'static, Vec<u8>>> {
        log::follow(dir).map_err(io_error(&log::path(dir)))
    }
}
