//! A container's directory in the data directory, and the records in it.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use novacron_base::file::AtomicFile;
use novacron_base::task::spawn_blocking;
use novacron_driver::Handle;
use novacron_model::compute::vm::GuestAgent;
use novacron_model::{Error, Result, Time};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Image;

pub(crate) const ROOT_FILE: &str = "root.json";
pub(crate) const RUN_FILE: &str = "run.json";

/// The source of a container's root file system.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RootRecord {
    /// A digest of the container's settings.
    pub settings: String,
    pub image: Image,
}

/// The current run of a container. It is written when the network is ready, before the program
/// is released.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunRecord {
    pub handle: Handle,
    pub started: Time,
    pub stop_signal: i32,
    pub info: GuestAgent,
}

#[derive(Debug, Clone)]
pub struct ContainerDir {
    pub uid: Uuid,
    pub path: PathBuf,
}

impl ContainerDir {
    /// The container's name in the engine.
    pub fn name(&self) -> String {
        format!("novacron-{}", self.uid)
    }

    pub(crate) fn create(&self) -> Result<()> {
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        created.map_err(io_error(&self.path))
    }

    /// Reads a JSON file. One that is missing, or that a power loss has cut short, is `None`.
    pub fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let path = self.path.join(name);
        match fs::read(&path) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error(&path)(error)),
        }
    }

    /// Replaces a JSON file atomically. The file may not survive a power loss.
    pub fn write(&self, name: &str, value: &impl Serialize) -> Result<()> {
        self.replace(name, value, false)
    }

    /// Like [`ContainerDir::write`], and returns once the file is durable.
    pub(crate) fn write_durably(&self, name: &str, value: &impl Serialize) -> Result<()> {
        self.replace(name, value, true)
    }

    fn replace(&self, name: &str, value: &impl Serialize, sync: bool) -> Result<()> {
        let path = self.path.join(name);
        let file = AtomicFile::new(&path);
        let file = if sync { file } else { file.volatile() };
        let write = || file.write(serde_json::to_vec(value)?);
        write().map_err(io_error(&path))
    }

    /// Writes a file that every user of the container may read.
    pub(crate) fn write_public(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.path.join(name);
        fs::write(&path, text)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o644)))
            .map_err(io_error(&path))?;
        Ok(path)
    }

    /// Removes a file, if it exists.
    pub fn remove(&self, name: &str) -> Result<()> {
        let path = self.path.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(&path)(error)),
            _ => Ok(()),
        }
    }

    /// The names of the files that start with `prefix`. A missing directory has none.
    pub(crate) fn names(&self, prefix: &str) -> Result<Vec<String>> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(io_error(&self.path))?,
        };

        let mut names = Vec::new();
        for entry in entries {
            let name = entry.map_err(io_error(&self.path))?.file_name();
            if let Some(name) = name.to_str()
                && name.starts_with(prefix)
            {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }
}

/// Converts the error of an operation on `path`.
pub fn io_error(path: &Path) -> impl Fn(io::Error) -> Error + use<> {
    let path = path.display().to_string();
    move |error| Error::unavailable(format!("cannot access {path}: {error}")).with_source(error)
}

/// Runs file or process operations on a thread that may block.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let aborted = |error| Error::internal(format!("a container operation was aborted: {error}"));
    spawn_blocking(work).await.map_err(aborted)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_directory_does_not_count_as_empty() {
        let parent = tempfile::tempdir().unwrap();
        let dir = ContainerDir { uid: Uuid::nil(), path: parent.path().join("container") };
        assert!(dir.names("volume-").unwrap().is_empty());

        fs::write(&dir.path, "").unwrap();
        dir.names("volume-").unwrap_err();
    }
}
