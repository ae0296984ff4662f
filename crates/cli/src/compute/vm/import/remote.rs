//! `import --from`: reads a VM's definition and disks from a remote hypervisor, through the server.

use futures::TryStreamExt;
use http_body_util::BodyExt;
use novacron_model::compute::hypervisor::discovered::object_name;
use novacron_model::compute::hypervisor::inventory::{PowerState, VmInfo};
use novacron_model::compute::import::ImportDisk;
use tokio_util::io::StreamReader;

use super::files::Definition;
use crate::client::{ApiRequest, broken};
use crate::compute::hypervisor::{DISCOVERED, find_vm};
use crate::failure::{Failure, Result};
use crate::session::Session;
use crate::storage::image;

/// A discovered VM that is being imported.
pub struct RemoteVm {
    vm: VmInfo,
    /// The name of its object.
    name: String,
    generation: u64,
}

impl RemoteVm {
    pub async fn find(session: &Session, hypervisor: &str, name: &str) -> Result<Self> {
        let name = object_name(hypervisor, &find_vm(session, hypervisor, name).await?.id);
        let found = session.get(&DISCOVERED, &name).await?;
        Ok(Self { vm: found.spec.vm, name, generation: found.meta.generation })
    }

    pub fn object_name(&self) -> &str {
        &self.name
    }

    pub async fn definition(&self, session: &Session) -> Result<Definition> {
        let body = session.client.stream(ApiRequest::get(self.export_path(session))).await?;
        let bytes = body.collect().await.map_err(|error| broken(&error))?.to_bytes();
        Ok(Definition { text: String::from_utf8_lossy(&bytes).into_owned(), is_archive: false })
    }

    pub fn require_stopped(&self) -> Result<()> {
        if self.vm.power == PowerState::Stopped {
            return Ok(());
        }
        let message = format!("VM \"{}\" is not powered off", self.vm.name);
        Err(novacron_model::Error::conflict(message).hint("shut it down first").into())
    }

    /// Copies one disk into a new image.
    pub async fn copy_disk(
        &self,
        session: &Session,
        disk: &ImportDisk,
        name: &str,
        pool: Option<&str>,
    ) -> Result<()> {
        let is_source = |path: &String| disk.source.as_ref() == Some(path);
        let position = self.vm.disks.iter().position(|disk| is_source(&disk.path));
        let position = position.ok_or_else(changed)?;
        let path = format!("{}?disk={position}", self.export_path(session));
        let body = session.client.stream(ApiRequest::get(path)).await?;
        let reader = StreamReader::new(body.into_data_stream().map_err(std::io::Error::other));
        image::import_stream(session, Box::new(reader), name, pool).await
    }

    /// Fails if the VM was started or changed since it was found, so its disks may not match.
    pub async fn require_unchanged(&self, session: &Session) -> Result<()> {
        let found = session.get(&DISCOVERED, &self.name).await?;
        if found.meta.generation == self.generation { Ok(()) } else { Err(changed()) }
    }

    fn export_path(&self, session: &Session) -> String {
        format!("{}/export", DISCOVERED.path(&session.project, &self.name))
    }
}

fn changed() -> Failure {
    Failure::failed("the VM was started or changed during the import").hint("run it again")
}
