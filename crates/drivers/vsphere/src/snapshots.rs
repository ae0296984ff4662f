//! Snapshots of a VM's disks, without its memory.

use async_trait::async_trait;
use novacron_driver::remote::RemoteSnapshots;
use novacron_model::{Error, Result};

use crate::Vsphere;
use crate::objects::VM;
use crate::xml::{Element, reference, tag};

impl Vsphere {
    /// The `_this` argument for the VM's snapshot with this name.
    async fn find_snapshot(&self, id: &str, name: &str) -> Result<Option<String>> {
        let vm = self.client.get(VM, id, &["snapshot"]).await?;
        let roots = vm.items("snapshot").iter().filter(|it| it.name == "rootSnapshotList");
        let mut open: Vec<&Element> = roots.collect();
        while let Some(tree) = open.pop() {
            if tree.text_at("name") == name {
                let snapshot = tree.text_at("snapshot");
                return Ok(Some(reference("_this", "VirtualMachineSnapshot", snapshot)));
            }
            open.extend(tree.named("childSnapshotList"));
        }
        Ok(None)
    }
}

#[async_trait]
impl RemoteSnapshots for Vsphere {
    async fn create_snapshot(&self, id: &str, name: &str, description: &str) -> Result<()> {
        if self.find_snapshot(id, name).await?.is_some() {
            return Ok(());
        }
        let arguments = [
            reference("_this", VM, id),
            tag("name", name),
            tag("description", description),
            tag("memory", false),
            tag("quiesce", false),
        ];
        self.client.run_task("CreateSnapshot_Task", &arguments.concat()).await.map(drop)
    }

    async fn restore_snapshot(&self, id: &str, name: &str) -> Result<()> {
        let missing = || Error::conflict("the snapshot was deleted outside NovaCron");
        let this = self.find_snapshot(id, name).await?.ok_or_else(missing)?;
        let arguments = this + tag("suppressPowerOn", true).as_str();
        self.client.run_task("RevertToSnapshot_Task", &arguments).await.map(drop)
    }

    async fn delete_snapshot(&self, id: &str, name: &str) -> Result<()> {
        let Some(this) = self.find_snapshot(id, name).await? else { return Ok(()) };
        let arguments = this + tag("removeChildren", false).as_str();
        self.client.run_task("RemoveSnapshot_Task", &arguments).await.map(drop)
    }
}
