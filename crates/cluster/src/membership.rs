//! This node's member name and number. The founder of a cluster is number 1 and stores its name
//! in `name.json`; a node that joined stores both in `member.json`.

use std::fs;
use std::path::{Path, PathBuf};

use novacron_base::file::{self, AtomicFile};
use novacron_model::{Error, Name, Result};
use serde::{Deserialize, Serialize};

use crate::ClusterConfig;
use crate::error::{Context, internal};
use crate::identity;

/// A node's identity in its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub name: Name,
    pub number: u64,
    /// Whether the node is a worker, which holds no replica of the state.
    #[serde(default)]
    pub worker: bool,
}

impl Membership {
    /// The membership stored in the data directory, or else that of a founder.
    pub fn load(config: &ClusterConfig, data: &Path) -> Result<Self> {
        let Some(stored) = Self::read(data)? else {
            return Ok(Self { name: founder_name(config, data)?, number: 1, worker: false });
        };

        if config.name.as_ref().is_some_and(|configured| *configured != stored.name) {
            return Err(Error::conflict(format!(
                "this node joined its cluster as \"{0}\" and keeps that name: start it with \
                 --name {0}",
                stored.name
            )));
        }
        Ok(stored)
    }

    pub fn read(data: &Path) -> Result<Option<Self>> {
        read(&cluster_dir(data).join("member.json"))
    }

    /// Stores the founder's name, so that it no longer depends on the host name.
    pub fn save_founder_name(data: &Path, name: &Name) -> Result<()> {
        if read::<Name>(&name_file(data))?.as_ref() == Some(name) {
            return Ok(());
        }
        write(&name_file(data), name)
    }

    /// Marks the state in a data directory as restored from a backup. The other members listed in
    /// that state are not this node's peers.
    pub fn mark_restored(data: &Path) -> Result<()> {
        write(&restore_marker(data), &())
    }

    pub fn is_marked_restored(data: &Path) -> Result<bool> {
        restore_marker(data).try_exists().context("cannot look for the restore marker")
    }

    /// Removes the restore marker.
    pub fn clear_restore_marker(data: &Path) -> Result<()> {
        let removed = fs::remove_file(restore_marker(data));
        let durable = removed.and_then(|()| file::sync(&cluster_dir(data)));
        durable.context("cannot remove the restore marker")
    }

    pub fn write(&self, data: &Path) -> Result<()> {
        write(&cluster_dir(data).join("member.json"), self)
    }
}

/// The directory that holds this node's membership files and key.
pub fn cluster_dir(data: &Path) -> PathBuf {
    data.join("cluster")
}

/// The configured name, or else the stored one, or else one that is derived from the host name.
fn founder_name(config: &ClusterConfig, data: &Path) -> Result<Name> {
    if let Some(configured) = &config.name {
        return Ok(configured.clone());
    }

    match read(&name_file(data))? {
        Some(stored) => Ok(stored),
        None => identity::node_name(),
    }
}

fn name_file(data: &Path) -> PathBuf {
    cluster_dir(data).join("name.json")
}

fn restore_marker(data: &Path) -> PathBuf {
    cluster_dir(data).join("alone.json")
}

pub fn key_file(data: &Path) -> PathBuf {
    cluster_dir(data).join("member.key")
}

/// The file with a worker's credentials, issued when it joined and updated since.
pub fn credentials_file(data: &Path) -> PathBuf {
    cluster_dir(data).join("worker.json")
}

/// Reads a JSON file; `None` if it does not exist.
pub fn read<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let text = match fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let parsed = serde_json::from_slice(&text);
    parsed.map(Some).with_context(|| format!("{} is damaged", path.display()))
}

/// Writes a JSON file atomically and durably.
pub fn write(path: &Path, value: &impl Serialize) -> Result<()> {
    let failed = || format!("cannot write {}", path.display());
    let parent = path.parent().with_context(failed)?;
    fs::create_dir_all(parent).with_context(failed)?;

    let json = serde_json::to_vec(value).map_err(internal)?;
    AtomicFile::new(path).private().write(json).with_context(failed)
}
