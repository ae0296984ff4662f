//! Reads VMs for an import: their settings, and their disks through the datastore's HTTP interface.

mod access;
mod datastore;
mod definition;
mod flat_file;
mod folders;
mod host_file;
mod lease;
mod source;
mod stream_optimized;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::remote::{Extents, RemoteDisk, RemoteExport, RemoteSnapshots};
use novacron_model::compute::hypervisor::source::SourceVm;
use novacron_model::compute::hypervisor::source::access::SourceAccess;
use novacron_model::{Code, Error, Result};

use self::flat_file::FlatFile;
use crate::Vsphere;
use crate::objects::VM;
use crate::xml::{reference, tag};

const TASK_POLL_INTERVAL: Duration = Duration::from_millis(500);
const SNAPSHOT_DESCRIPTION: &str =
    "NovaCron copies the disks below this snapshot, and then removes it.";

#[async_trait]
impl RemoteExport for Vsphere {
    async fn folders(&self) -> Result<BTreeMap<String, Vec<String>>> {
        folders::of_all_vms(&self.client).await
    }

    async fn inspect(&self, id: &str) -> Result<SourceVm> {
        source::inspect(&self.client, id).await
    }

    async fn check_access(&self, source: &SourceVm) -> SourceAccess {
        access::check(&self.client, source).await
    }

    async fn enable_tracking(&self, id: &str) -> Result<()> {
        let spec = tag("changeTrackingEnabled", true);
        let arguments = format!("{}<spec>{spec}</spec>", reference("_this", VM, id));
        self.client.run_task("ReconfigVM_Task", &arguments).await.map(drop)
    }

    async fn take_snapshot(&self, id: &str, snapshot: &str) -> Result<()> {
        self.create_snapshot(id, snapshot, SNAPSHOT_DESCRIPTION).await
    }

    async fn remove_snapshot(&self, id: &str, snapshot: &str) -> Result<()> {
        self.wait_for_tasks(id).await?;
        while self.find_snapshot(id, snapshot).await?.is_some() {
            self.delete_snapshot(id, snapshot).await?;
        }

        // A removal that could not merge the changes still succeeds, and sets this flag.
        let vm = self.client.get(VM, id, &["runtime.consolidationNeeded"]).await?;
        if vm.text("runtime.consolidationNeeded") == "true" {
            self.client.run_task("ConsolidateVMDisks_Task", &reference("_this", VM, id)).await?;
        }
        Ok(())
    }

    async fn open_disk<'a>(
        &'a self,
        id: &str,
        snapshot: Option<&str>,
        key: &str,
    ) -> Result<Box<dyn RemoteDisk + 'a>> {
        let snapshot = self.resolve_snapshot(id, snapshot).await?;
        Ok(Box::new(FlatFile::open(&self.client, id, snapshot, key).await?))
    }

    async fn export_disk<'a>(
        &'a self,
        id: &str,
        snapshot: Option<&str>,
        key: &str,
    ) -> Result<Extents<'a>> {
        let snapshot = self.resolve_snapshot(id, snapshot).await?;
        lease::export(&self.client, id, snapshot.as_deref(), key).await
    }

    async fn refresh_free_space(&self, id: &str) -> Result<()> {
        let vm = self.client.get(VM, id, &["datastore"]).await?;
        for datastore in vm.items("datastore") {
            let this = reference("_this", "Datastore", &datastore.text);
            self.client.call("RefreshDatastore", &this).await?;
        }
        Ok(())
    }
}

impl Vsphere {
    /// The ID of the import's snapshot, if it names one.
    async fn resolve_snapshot(&self, id: &str, name: Option<&str>) -> Result<Option<String>> {
        let Some(name) = name else { return Ok(None) };
        let removed = || Error::unavailable("the import's snapshot was removed from the source");
        self.find_snapshot(id, name).await?.ok_or_else(removed).map(Some)
    }

    /// Waits for the VM's snapshot and export tasks, which a dead process may have left running.
    async fn wait_for_tasks(&self, id: &str) -> Result<()> {
        loop {
            let vm = self.client.get(VM, id, &["recentTask"]).await?;
            let tasks: Vec<&str> = vm.items("recentTask").iter().map(|task| &*task.text).collect();
            let tasks = match self.client.retrieve("Task", &tasks, &["info"]).await {
                // A finished task has just expired.
                Err(error) if error.code == Code::NotFound => None,
                other => Some(other?),
            };

            let mut infos = tasks.iter().flatten().filter_map(|task| task.values.get("info"));
            let is_busy = infos.any(|info| {
                let kind = info.text_at("descriptionId").to_ascii_lowercase();
                matches!(info.text_at("state"), "queued" | "running")
                    && ["snapshot", "consolidate", "export"].iter().any(|word| kind.contains(*word))
            });

            if tasks.is_some() && !is_busy {
                return Ok(());
            }
            tokio::time::sleep(TASK_POLL_INTERVAL).await;
        }
    }
}
