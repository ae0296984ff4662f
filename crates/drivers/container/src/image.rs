//! Brings a container's image into the engine, and removes unused ones.
//!
//! An image is stored under the digest of its configuration, never under a name that a user chose.
//! That digest is read from the source for every new container, and each source must deliver the
//! layers once, even if the engine has them. A project therefore cannot replace another's image, or
//! use it by knowing only its digests.

mod archive;
mod directories;
mod layers;
mod manifest;
mod records;
mod registry;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use novacron_driver::{Container, ContainerImage};
use novacron_model::{Bytes, Code, Error, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::dir::{ROOT_FILE, RootRecord};
use crate::engine::Engine;
use crate::{ContainerDir, io_error};
use archive::{Archive, ArchiveWriter};
use manifest::Descriptor;
use records::Records;
use registry::{Registries, Repository};

pub(crate) use directories::{Directories, Ownership};
pub use registry::RegistryPolicy;

const FETCH_TIMEOUT: Duration = Duration::from_mins(30);
const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const STAGED: &str = "image.tar";
/// A staged image leaves this much space in the data directory, which also holds the node's state.
const FREE_SPACE_MIN: Bytes = Bytes::mib(256);

/// An image for Linux on x86-64.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The SHA-256 of its configuration, in hex.
    pub id: String,
    pub config: ImageConfig,
    /// The digests of its uncompressed layers, from the lowest.
    pub diff_ids: Vec<String>,
}

impl Image {
    /// Its name in the engine.
    pub fn name(&self) -> String {
        name_of(&self.id)
    }

    /// The identifier of all its layers, as the OCI image specification defines it.
    pub fn chain_id(&self) -> String {
        let chain = |below: String, layer: String| {
            format!("sha256:{}", digest_of(format!("{below} {layer}").as_bytes()))
        };
        self.diff_ids.iter().cloned().reduce(chain).unwrap_or_default()
    }
}

fn name_of(id: &str) -> String {
    format!("novacron.invalid/image:{id}")
}

/// The settings with which an image is run. Builders write `null` for absent ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageConfig {
    pub entrypoint: Option<Vec<String>>,
    pub cmd: Option<Vec<String>>,
    pub env: Option<Vec<String>>,
    pub user: Option<String>,
    pub working_dir: Option<String>,
    pub stop_signal: Option<String>,
}

impl ImageConfig {
    /// Applies a container's own entry point and user. The image's command is meant for the
    /// image's entry point, so another one does not get it.
    pub(crate) fn override_with(&mut self, container: &Container) {
        if container.entrypoint.is_some() {
            self.entrypoint.clone_from(&container.entrypoint);
            self.cmd = None;
        }
        if container.user.is_some() {
            self.user.clone_from(&container.user);
        }
    }

    /// The entry point, followed by `command` or else by the image's own.
    pub(crate) fn argv(&self, command: &[String]) -> Result<Vec<String>> {
        let own = self.cmd.as_deref().unwrap_or_default();
        let command = if command.is_empty() { own } else { command };
        let entrypoint = self.entrypoint.as_deref().unwrap_or_default();
        // `ENTRYPOINT [""]` clears that of a base image.
        let entrypoint = if entrypoint == [""] { &[] } else { entrypoint };

        let argv = [entrypoint, command].concat();
        if argv.is_empty() {
            return Err(Error::invalid("spec.container.command", "the image has no command")
                .hint("give one after --"));
        }
        Ok(argv)
    }

    pub(crate) fn environment(&self, hostname: &str, added: &[String]) -> Vec<String> {
        let defaults = [DEFAULT_PATH.to_owned(), format!("HOSTNAME={hostname}")];
        Self::merge_env(&[&defaults[..], self.env.as_deref().unwrap_or_default(), added].concat())
    }

    /// Keeps the last value of each variable.
    pub fn merge_env(pairs: &[String]) -> Vec<String> {
        let mut merged: Vec<String> = Vec::new();
        for pair in pairs {
            let Some(end) = pair.find('=') else { continue };
            merged.retain(|earlier| !earlier.starts_with(&pair[..=end]));
            merged.push(pair.clone());
        }
        merged
    }
}

/// The SHA-256 of `bytes`, in hex.
pub(crate) fn digest_of(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

fn damaged(reason: impl std::fmt::Display) -> Error {
    Error::invalid("spec.image", format!("the container image is not usable: {reason}"))
}

enum Source {
    Registry(Box<Repository>),
    Archive(Archive),
}

pub(crate) struct Images {
    records: Records,
    registries: Registries,
    /// An image is loaded once, even if several containers wait for it.
    loading: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

impl Images {
    pub fn new(dir: PathBuf, policy: RegistryPolicy) -> Self {
        Self {
            records: Records { dir },
            registries: Registries::new(policy),
            loading: Mutex::default(),
        }
    }

    /// Reads the image's description from its source, and loads the image if the engine lacks it.
    pub async fn ensure(
        &self,
        engine: &dyn Engine,
        from: &ContainerImage,
        dir: &ContainerDir,
    ) -> Result<Image> {
        let load = Box::pin(self.load(engine, from, dir));
        let loaded = tokio::time::timeout(FETCH_TIMEOUT, load).await;
        dir.remove(STAGED)?;
        loaded.map_err(|_| Error::new(Code::Timeout, "the image did not arrive in 30 minutes"))?
    }

    /// Makes the image available in the engine. Its layers are fetched and verified unless the
    /// engine has the image and this source has delivered it before.
    async fn load(
        &self,
        engine: &dyn Engine,
        from: &ContainerImage,
        dir: &ContainerDir,
    ) -> Result<Image> {
        let source_id = source_id(from);
        let (source, (config, layers), manifest_digest) = match from {
            ContainerImage::Registry { reference, credentials } => {
                let mut repository = self.registries.open(reference, credentials.clone()).await?;
                if let Some(image) = self.known_image(engine, &mut repository, &source_id).await? {
                    return Ok(image);
                }
                let (parts, digest) = repository.describe().await?;
                (Source::Registry(Box::new(repository)), parts, Some(digest))
            }
            ContainerImage::Archive { path, .. } => {
                let path = path.clone();
                let archive = crate::blocking(move || Archive::open(path)).await?;
                let parts = archive.describe()?;
                (Source::Archive(archive), parts, None)
            }
        };

        let image = manifest::parse_config(&config, layers.len())?;
        self.records.mark_used(&image.id)?;

        // A slow source of another project must not hold up this one.
        let lock = self.lock_of(format!("{} {source_id}", image.id));
        let _guard = lock.lock().await;

        if let Some(digest) = &manifest_digest {
            self.records.set_manifest(&source_id, digest, &image)?;
        }
        if self.records.is_verified(&image.id, &source_id) && engine.has_image(&image).await? {
            return Ok(image);
        }

        let path = dir.path.join(STAGED);
        check_space(&dir.path, &layers)?;
        stage(source, (&image, &config), &layers, &path).await?;

        // The layers are verified even if the engine has them: knowing an image's digests must not
        // give access to it.
        let staged = path.clone();
        let diff_ids = image.diff_ids.clone();
        let directories =
            crate::blocking(move || layers::verify(&Archive::open(staged)?, &diff_ids)).await?;

        if !engine.has_image(&image).await? {
            engine.load_image(&image, &path).await?;
        }

        let records = self.records.clone();
        let id = image.id.clone();
        crate::blocking(move || records.set_verified(&id, &source_id, &directories)).await?;
        Ok(image)
    }

    /// The image, if the engine has it from this repository and the credentials still give access
    /// to it. This downloads no manifest, because Docker Hub counts each as a pull.
    async fn known_image(
        &self,
        engine: &dyn Engine,
        repository: &mut Repository,
        source_id: &str,
    ) -> Result<Option<Image>> {
        let Some(digest) = repository.manifest_digest().await? else { return Ok(None) };

        let image = self.records.image_of_manifest(source_id, &digest);
        let Some(image) = image.filter(|image| self.records.is_verified(&image.id, source_id))
        else {
            return Ok(None);
        };

        self.records.mark_used(&image.id)?;
        Ok(engine.has_image(&image).await?.then_some(image))
    }

    /// A function that reads the owners and modes of an image's directories. It blocks.
    pub fn directories(&self, image: &Image) -> impl FnOnce() -> Directories + use<> {
        let records = self.records.clone();
        let id = image.id.clone();
        move || records.directories(&id)
    }

    fn lock_of(&self, key: String) -> Arc<tokio::sync::Mutex<()>> {
        let mut loading = self.loading.lock();
        loading.retain(|_, lock| lock.strong_count() > 0);

        let lock = loading.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        loading.insert(key, Arc::downgrade(&lock));
        lock
    }

    /// Removes the images that no container has used for a day. Failures are retried next time.
    pub async fn prune(&self, engine: &dyn Engine, containers: &[ContainerDir]) {
        for dir in containers {
            let marked = dir.read::<RootRecord>(ROOT_FILE).and_then(|record| {
                record.map_or(Ok(()), |record| self.records.mark_used(&record.image.id).map(drop))
            });
            // Without the mark, an image that is in use could expire.
            if marked.is_err() {
                return;
            }
        }

        for id in self.records.expire() {
            if engine.remove_image(&name_of(&id)).await.is_ok() {
                self.records.forget(&id);
            }
        }
    }
}

/// Identifies a repository, which is the unit of a registry's permissions, or an imported image.
fn source_id(image: &ContainerImage) -> String {
    match image {
        ContainerImage::Registry { reference, .. } => {
            digest_of(format!("{}/{}", reference.registry, reference.repository).as_bytes())
        }
        ContainerImage::Archive { uid, .. } => uid.to_string(),
    }
}

fn check_space(dir: &Path, layers: &[Descriptor]) -> Result<()> {
    let size = Bytes(layers.iter().map(|layer| layer.size).sum());
    let stat = rustix::fs::statvfs(dir).map_err(|error| io_error(dir)(error.into()))?;
    if stat.f_bavail.saturating_mul(stat.f_frsize) >= size.0 + FREE_SPACE_MIN.0 {
        return Ok(());
    }

    let size = size.round_up(Bytes::MIB);
    let message = format!("the node's data directory has no space for an image of {size}");
    Err(Error::new(Code::StorageFull, message))
}

/// Writes the image to `path` in the format of `docker save`, which both engines load.
async fn stage(
    mut source: Source,
    (image, config): (&Image, &[u8]),
    layers: &[Descriptor],
    path: &Path,
) -> Result<()> {
    let mut writer = ArchiveWriter::create(path).await?;

    let names: Vec<String> = (0..layers.len()).map(layers::file_name).collect();
    let list = serde_json::json!([
        {"Config": "config.json", "RepoTags": [image.name()], "Layers": names}
    ]);
    writer.add("manifest.json", list.to_string().as_bytes()).await?;
    writer.add("config.json", config).await?;

    for (name, layer) in names.iter().zip(layers) {
        writer.start_entry(name, layer.size).await?;
        match &mut source {
            Source::Registry(repository) => repository.copy_blob(layer, &mut writer).await?,
            Source::Archive(archive) => archive.copy(layer, &mut writer).await?,
        }
        writer.end(layer.size).await?;
    }

    writer.finish().await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn a_command_replaces_only_the_arguments_of_the_entry_point() {
        let config = |json| serde_json::from_value::<ImageConfig>(json).unwrap();
        let nginx = config(serde_json::json!({"Entrypoint": ["/init"], "Cmd": ["nginx"]}));
        assert_eq!(nginx.argv(&[]).unwrap(), ["/init", "nginx"]);
        assert_eq!(nginx.argv(&strings(&["sh"])).unwrap(), ["/init", "sh"]);
        assert!(config(serde_json::json!({"Entrypoint": [""], "Cmd": null})).argv(&[]).is_err());
    }

    #[test]
    fn later_variables_replace_earlier_ones() {
        let merged = ImageConfig::merge_env(&strings(&["A=1", "AB=2", "a.b=x=y", "A="]));
        assert_eq!(merged, ["AB=2", "a.b=x=y", "A="]);
    }
}
