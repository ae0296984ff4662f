//! What the node knows about the images that it has loaded into the engine.
//!
//! | File | Content | Modified |
//! |---|---|---|
//! | `ID` | One line for each source that has delivered the image's layers | When the image was last in use |
//! | `ID.directories` | The image's [`Directories`] | When it was loaded |
//! | `HASH.manifest` | The [`Image`] that a source's manifest describes | When it was last asked for |

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use novacron_base::file::AtomicFile;
use novacron_model::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::directories::Directories;
use super::{Image, digest_of};
use crate::io_error;

/// How long an image stays in the engine after its last container was deleted.
const RETENTION: Duration = Duration::from_hours(24);
const DIRECTORIES: &str = "directories";
const MANIFEST: &str = "manifest";
const TEMPORARY: &str = "new";

#[derive(Clone)]
pub struct Records {
    pub dir: PathBuf,
}

impl Records {
    /// Returns the image's file, open for appending.
    pub fn mark_used(&self, id: &str) -> Result<fs::File> {
        fs::create_dir_all(&self.dir)
            .and_then(|()| fs::File::options().create(true).append(true).open(self.dir.join(id)))
            .and_then(|file| file.set_modified(SystemTime::now()).map(|()| file))
            .map_err(io_error(&self.dir))
    }

    /// Whether this source has delivered the image's layers, and their directories are known.
    pub fn is_verified(&self, id: &str, source_id: &str) -> bool {
        self.lists_source(id, source_id) && self.path(id, DIRECTORIES).exists()
    }

    fn lists_source(&self, id: &str, source_id: &str) -> bool {
        let sources = fs::read_to_string(self.dir.join(id)).unwrap_or_default();
        sources.lines().any(|line| line == source_id)
    }

    pub fn set_verified(&self, id: &str, source_id: &str, directories: &Directories) -> Result<()> {
        let mut file = self.mark_used(id)?;
        write(&self.path(id, DIRECTORIES), directories)?;

        if self.lists_source(id, source_id) {
            return Ok(());
        }
        file.write_all(format!("{source_id}\n").as_bytes()).map_err(io_error(&self.dir))
    }

    /// Empty for an image that an older version loaded.
    pub fn directories(&self, id: &str) -> Directories {
        read(&self.path(id, DIRECTORIES)).unwrap_or_default()
    }

    /// The image that the manifest with this digest describes, if this source has sent it before.
    pub fn image_of_manifest(&self, source_id: &str, digest: &str) -> Option<Image> {
        let path = self.manifest_path(source_id, digest);
        fs::File::open(&path).and_then(|file| file.set_modified(SystemTime::now())).ok()?;
        read(&path)
    }

    pub fn set_manifest(&self, source_id: &str, digest: &str, image: &Image) -> Result<()> {
        write(&self.manifest_path(source_id, digest), image)
    }

    /// Deletes the manifests that have not been asked for in a day, and returns the IDs of the
    /// images that have not been used as long.
    pub fn expire(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut unused = Vec::new();
        for path in entries.map(|entry| entry.path()).filter(|path| is_expired(path)) {
            match path.extension() {
                None => unused.extend(path.file_name().map(|id| id.to_string_lossy().into_owned())),
                Some(extension) if extension == DIRECTORIES => {}
                Some(_) => drop(fs::remove_file(&path)),
            }
        }
        unused
    }

    /// Failures are retried when the image expires again.
    pub fn forget(&self, id: &str) {
        let _ = fs::remove_file(self.path(id, DIRECTORIES));
        let _ = fs::remove_file(self.dir.join(id));
    }

    fn manifest_path(&self, source_id: &str, digest: &str) -> PathBuf {
        self.path(&digest_of(format!("{source_id} {digest}").as_bytes()), MANIFEST)
    }

    fn path(&self, name: &str, extension: &str) -> PathBuf {
        self.dir.join(format!("{name}.{extension}"))
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

fn write(path: &Path, value: &impl Serialize) -> Result<()> {
    let bytes = serde_json::to_vec(value).map_err(|error| io_error(path)(error.into()))?;
    // Several sources may deliver one image at the same time.
    let temporary = path.with_extension(format!("{}.{TEMPORARY}", Uuid::now_v7()));
    AtomicFile::new(path).temporary(temporary).write(bytes).map_err(io_error(path))
}

fn is_expired(path: &Path) -> bool {
    let modified = fs::metadata(path).and_then(|metadata| metadata.modified());
    modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > RETENTION))
}
