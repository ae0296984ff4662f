//! `set --add-disk`: adds a new, empty disk to a VM.

use clap::Args;
use novacron_model::request::AddDiskRequest;
use novacron_model::{Bytes, Object, Task};

use super::NOUN;
use crate::args::{WaitArgs, storage_size};
use crate::client::ApiRequest;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::session::Session;
use crate::task;
use crate::verbs::set;

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Disks")]
pub struct AddDiskArgs {
    /// Add an empty disk of this size (20GiB), which is deleted with the VM
    #[arg(long, value_name = "SIZE", value_parser = storage_size)]
    add_disk: Option<Bytes>,
    /// Name of the added disk [default: disk1, disk2 and so on]
    #[arg(long, value_name = "NAME", requires = "add_disk")]
    disk_name: Option<String>,
    /// Storage pool of the added disk [default: that of the VM's first disk]
    #[arg(long, requires = "add_disk")]
    pool: Option<String>,
    /// Encrypt the added disk [default: like the other disks, the pool or the project]
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", requires = "add_disk")]
    encrypted: Option<bool>,
    /// Bus of the added disk; a SATA disk is attached at the next start [default: the preset's bus]
    #[arg(long, requires = "add_disk", value_parser = ["virtio", "sata"])]
    bus: Option<String>,
}

impl AddDiskArgs {
    pub fn is_given(&self) -> bool {
        self.add_disk.is_some()
    }

    /// Adds the disk, and waits until the guest has it.
    pub async fn add(&self, session: &Session, vm: &str) -> Result<()> {
        let Some(size) = self.add_disk else { return Ok(()) };

        let mut body = Partial::<AddDiskRequest>::new();
        body.set(field!(size), size);
        body.set_some(field!(name), self.disk_name.as_deref());
        body.set_some(field!(pool), self.pool.as_deref());
        body.set_some(field!(encrypted), self.encrypted);
        body.set_some(field!(bus), self.bus.as_deref());

        let path = NOUN.path(&session.project, vm);
        let response =
            session.client.call(ApiRequest::post(format!("{path}/add-disk"), &body)).await?;

        let volume =
            field!(Object<Task>, spec.target.name).decode(&response.value).unwrap_or_default();
        let sentence = format!("volume \"{volume}\" added to {}", NOUN.display_name(vm));
        task::wait_and_report(session, response, &WaitArgs::default(), &sentence, Some(path))
            .await?;

        if session.is_table() {
            set::print_pending_changes(session, &session.read(&NOUN, vm).await?);
        }
        Ok(())
    }
}
