//! Starts a container: image, volumes, first process, network, and then its program.

use std::time::{SystemTime, UNIX_EPOCH};

use novacron_driver::{Container, ContainerImage, Handle, Machine};
use novacron_model::compute::vm::GuestAgent;
use novacron_model::compute::vm::container::SHM_SIZE_DEFAULT;
use novacron_model::{Error, Result, Time};
use serde_json::json;
use uuid::Uuid;

use crate::dir::{ROOT_FILE, RUN_FILE, RootRecord, RunRecord};
use crate::engine::{Launch, Limits, UserNamespace};
use crate::{
    ContainerDir, ContainerDriver, Image, blocking, idmap, image, network, signal, volumes,
};

impl ContainerDriver {
    pub(crate) async fn start_container(&self, machine: &Machine) -> Result<Handle> {
        let missing = || Error::internal(format!("VM \"{}\" is not a container", machine.name));
        let container = machine.container.as_ref().ok_or_else(missing)?;
        network::check(machine)?;

        let dir = self.dir(machine.uid);
        if dir.path.exists() {
            // A host reboot or an interrupted start leaves parts of a run behind.
            self.end_run(&dir).await?;
        }
        dir.create()?;
        let image = self.prepare_root(&dir, container).await?;

        let _permit = self.starts.acquire().await;
        let started = self.launch(&dir, machine, container, image).await;
        if started.is_err()
            && let Err(error) = self.end_run(&dir).await
        {
            tracing::warn!(uid = %dir.uid, %error, "cannot clean up after a failed start");
        }
        started
    }

    /// Keeps the root file system, and with it the version of the image, until the settings change.
    async fn prepare_root(&self, dir: &ContainerDir, container: &Container) -> Result<Image> {
        let settings = settings_digest(container);
        let old: Option<RootRecord> = dir.read(ROOT_FILE)?;
        if let Some(old) = old.as_ref().filter(|old| old.settings == settings)
            && self.engine.has_image(&old.image).await?
        {
            return Ok(old.image.clone());
        }

        let image = self.images.ensure(&*self.engine, &container.image, dir).await?;
        if old.is_some_and(|old| old.settings != settings || old.image.id != image.id) {
            self.engine.remove(dir).await?;
        }

        let record = RootRecord { settings, image: image.clone() };
        let owned_dir = dir.clone();
        blocking(move || owned_dir.write_durably(ROOT_FILE, &record)).await?;
        Ok(image)
    }

    /// Creates the container with its volumes and network, records the run, and starts its program.
    async fn launch(
        &self,
        dir: &ContainerDir,
        machine: &Machine,
        container: &Container,
        mut image: Image,
    ) -> Result<Handle> {
        image.config.override_with(container);

        let read_directories = self.images.directories(&image);
        let user = image.config.user.as_deref().and_then(|user| user.split(':').next());
        let runs_as_root = matches!(user, None | Some("" | "0" | "root"));
        // Another user could not write to a volume that took over one of root's directories.
        let directories = move || {
            if runs_as_root {
                read_directories()
            } else {
                read_directories().without_those_of_root()
            }
        };

        let owned_dir = dir.clone();
        let drives = machine.drives.clone();
        let mounts = container.mounts.clone();
        let stop_signal = signal::parse(image.config.stop_signal.as_deref().unwrap_or_default());
        let mut launch = Launch {
            hostname: machine.name.clone(),
            argv: image.config.argv(&container.command)?,
            env: image.config.environment(&machine.name, &container.env),
            image,
            limits: Limits { cpus: machine.cpus, memory: machine.memory },
            shm_size: container.shm_size.unwrap_or(SHM_SIZE_DEFAULT),
            files: network::write_files(dir, machine, container)?,
            volumes: blocking(move || {
                volumes::attach_all(&owned_dir, &drives, &mounts, directories)
            })
            .await?,
            ids: None,
        };

        let pid = self.create(dir, &mut launch).await?;
        let exited = || Error::unavailable("the container exited before its program started");
        let start_ticks = signal::open(pid)?.ok_or_else(exited)?.start_ticks;

        let owned_dir = dir.clone();
        blocking(move || volumes::hand_over(&owned_dir)).await?;
        let addresses = network::attach(dir, pid, machine, container).await?;

        let id = Uuid::now_v7().to_string();
        let opaque = Handle::opaque(self.engine.driver(), machine.uid, machine.epoch, id);
        let handle = Handle { pid, start_ticks, boot_id: self.boot_id.clone(), ..opaque };
        let version = format!("{} {}", handle.driver, self.capabilities.version);
        let info = GuestAgent { version, hostname: launch.hostname, os: String::new(), addresses };
        let run = RunRecord { handle, started: now(), stop_signal, info };
        dir.write(RUN_FILE, &run)?;

        // The run is recorded first, so that the next daemon finds every program that has started.
        self.engine.release(dir).await?;
        if machine.paused {
            self.engine.set_paused(dir, true).await?;
        }

        self.watch(&run.handle);
        Ok(run.handle)
    }

    /// Creates the first process, in a user namespace if the engine offers one.
    async fn create(&self, dir: &ContainerDir, launch: &mut Launch) -> Result<u32> {
        let UserNamespace::Mapped(ids) = self.engine.user_namespace().await? else {
            return self.engine.create(dir, launch).await;
        };
        launch.ids = Some(ids);

        let socket = self.engine.socket();
        for (number, (path, _)) in launch.volumes.iter_mut().enumerate() {
            let name = format!("volume-{number}");
            let device = idmap::MountSource::Device(path.clone());
            *path = idmap::mount(socket, dir, &name, device, ids).await?;
        }

        let pid = self.engine.create(dir, launch).await?;
        idmap::unmount_all(socket, dir).await.map(|()| pid)
    }
}

fn settings_digest(container: &Container) -> String {
    let source = match &container.image {
        ContainerImage::Registry { reference, .. } => reference.to_string(),
        ContainerImage::Archive { uid, .. } => uid.to_string(),
    };

    let mut settings = json!([source, container.command, container.env, container.mounts]);
    // A container without these keeps the digest, and so the files, that it has had before.
    if container.entrypoint.is_some() || container.user.is_some() || container.shm_size.is_some() {
        settings = json!([settings, container.entrypoint, container.user, container.shm_size]);
    }
    image::digest_of(settings.to_string().as_bytes())
}

fn now() -> Time {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time(i64::try_from(elapsed.as_millis()).unwrap_or_default())
}
