//! The files that describe one copy. The kernel's [helper](super::helper) reads them too.
//!
//! ```text
//!  ROOT/copies/RESOURCE/record.json
//!                       peer-fenced, failed, was-failed    empty markers
//!  ROOT/copies/minor-N                                     a link to RESOURCE, which reserves the minor
//! ```

use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

use novacron_base::file::AtomicFile;
use novacron_model::storage::replication::PORTS;
use novacron_model::{Bytes, Code, Error, Result};
use serde::{Deserialize, Serialize};

use super::secret;
use crate::dir::files::{exists, remove_any, sync_dir};
use crate::io_error;
use crate::replica::{Endpoint, Settings};

pub(super) const COPIES: &str = "copies";
const RECORD: &str = "record.json";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    /// The device is `/dev/drbdMINOR`. The number is also the copy's TCP port.
    pub minor: u16,
    pub private_key: String,
    pub size: Option<Bytes>,
    pub settings: Settings,
    /// This node's and the peer's, by which `drbdsetup` names the connection.
    pub addresses: Option<[SocketAddrV4; 2]>,
}

impl Record {
    pub fn port(&self) -> u16 {
        self.minor
    }

    pub fn endpoint(&self) -> Result<Endpoint> {
        Ok(Endpoint { port: self.port(), public_key: secret::public_key(&self.private_key)? })
    }

    pub fn require_addresses(&self) -> Result<[SocketAddrV4; 2]> {
        self.addresses.ok_or_else(|| Error::internal("the DRBD connection was never configured"))
    }
}

#[derive(Clone, Copy)]
pub(super) enum Marker {
    PeerFenced,
    Failed,
    /// Stands in for `Failed` until an attach has succeeded. The helper may set that again meanwhile.
    WasFailed,
}

pub(super) struct CopyDir {
    copies: PathBuf,
    resource: String,
}

impl CopyDir {
    pub fn new(root: &Path, resource: String) -> Self {
        Self { copies: root.join(COPIES), resource }
    }

    /// The copies of all pools, as far as this user can read them.
    pub fn list(root: &Path) -> Vec<Self> {
        let Ok(entries) = fs::read_dir(root.join(COPIES)) else { return Vec::new() };

        let mut copies = Vec::new();
        for entry in entries.flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                copies.push(Self::new(root, entry.file_name().to_string_lossy().into()));
            }
        }
        copies
    }

    /// The name of the DRBD resource.
    pub fn resource(&self) -> &str {
        &self.resource
    }

    fn path(&self) -> PathBuf {
        self.copies.join(&self.resource)
    }

    fn link(&self, minor: u16) -> PathBuf {
        self.copies.join(format!("minor-{minor}"))
    }

    pub fn read(&self) -> Result<Option<Record>> {
        let path = self.path().join(RECORD);
        let text = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text.map_err(io_error::at(&path, "read"))?,
        };

        let damaged = |error| Error::internal(format!("{} is damaged: {error}", path.display()));
        serde_json::from_slice(&text).map(Some).map_err(damaged)
    }

    pub fn write(&self, record: &Record) -> Result<()> {
        let path = self.path().join(RECORD);
        let text =
            serde_json::to_vec(record).map_err(|error| Error::internal(error.to_string()))?;
        AtomicFile::new(&path).private().write(text).map_err(io_error::at(&path, "write"))
    }

    /// Gives a new copy its minor and its key.
    pub fn create(&self) -> Result<Record> {
        let path = self.path();
        let made = fs::DirBuilder::new().mode(0o700).recursive(true).create(&path);
        made.map_err(io_error::at(&path, "create"))?;

        let record = Record {
            minor: self.reserve_minor()?,
            private_key: secret::generate()?,
            size: None,
            settings: Settings::default(),
            addresses: None,
        };

        // The link that reserves the minor must be durable before a record names that minor.
        sync_dir(&self.copies)?;
        self.write(&record)?;
        tracing::info!(resource = self.resource, minor = record.minor, "reserved a DRBD device");
        Ok(record)
    }

    /// Reserves the first minor whose device and port are free, by creating its link.
    fn reserve_minor(&self) -> Result<u16> {
        for minor in PORTS {
            let link = self.link(minor);
            match fs::read_link(&link) {
                // An interrupted attempt has reserved it.
                Ok(target) if target == Path::new(&self.resource) => return Ok(minor),
                Ok(_other_copy) => continue,
                Err(_) if device_exists(minor) || !is_port_free(minor) => continue,
                Err(_) => {}
            }

            match symlink(&self.resource, &link) {
                Ok(()) => return Ok(minor),
                // Another copy has just taken it.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(io_error::from_io(&link, "create", &error)),
            }
        }

        let message = format!("this node has no room for more than {} copies", PORTS.len());
        Err(Error::new(Code::Exhausted, message))
    }

    /// The record goes first, so that it never names a minor that another copy has taken.
    pub fn remove(&self, record: &Record) -> Result<()> {
        remove_any(&self.path().join(RECORD))?;
        remove_any(&self.link(record.minor))?;
        remove_any(&self.path())
    }

    fn marker(&self, marker: Marker) -> PathBuf {
        self.path().join(match marker {
            Marker::PeerFenced => "peer-fenced",
            Marker::Failed => "failed",
            Marker::WasFailed => "was-failed",
        })
    }

    pub fn has(&self, marker: Marker) -> Result<bool> {
        exists(&self.marker(marker))
    }

    /// Turns `Failed` into `WasFailed` in one step.
    pub fn begin_repair(&self) -> Result<()> {
        if !self.has(Marker::Failed)? {
            return Ok(());
        }
        let failed = self.marker(Marker::Failed);
        fs::rename(&failed, self.marker(Marker::WasFailed)).map_err(io_error::at(&failed, "rename"))
    }

    /// Needs no fsync: the peer is fenced again after a boot, and a failure may be handled twice.
    pub fn set(&self, marker: Marker, is_set: bool) -> Result<()> {
        let path = self.marker(marker);
        if is_set {
            fs::write(&path, "").map_err(io_error::at(&path, "write"))
        } else {
            remove_any(&path)
        }
    }
}

fn device_exists(minor: u16) -> bool {
    Path::new(&format!("/sys/block/drbd{minor}")).exists()
}

fn is_port_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok()
}
