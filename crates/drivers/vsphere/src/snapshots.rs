//! Snapshots of a VM's disks, without its memory.

use async_trait::async_trait;
use novacron_driver::remote::RemoteSnapshots;
use novacron_model::{Error, Result};

use crate::Vsphere;
use crate::objects::VM;
use crate::soap::Properties;
use crate::xml::{Element, reference, tag};

pub(crate) const SNAPSHOT: &str = "VirtualMachineSnapshot";

/// Every node of the tree in a VM's property `snapshot`.
pub(crate) fn snapshot_trees(vm: &Properties) -> Vec<&Element> {
    let roots = vm.items("snapshot").iter().filter(|item| item.name == "rootSnapshotList");
    let mut pending: Vec<&Element> = roots.collect();
    let mut trees = Vec::new();
    while let Some(tree) = pending.pop() {
        pending.extend(tree.named("childSnapshotList"));
        trees.push(tree);
    }
    trees
}

impl Vsphere {
    /// The ID of the VM's snapshot with this name.
    pub(crate) async fn find_snapshot(&self, id: &str, name: &str) -> Result<Option<String>> {
        let vm = self.client.get(VM, id, &["snapshot"]).await?;
        let found = snapshot_trees(&vm).into_iter().find(|tree| tree.text_at("name") == name);
        Ok(found.map(|tree| tree.text_at("snapshot").to_owned()))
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
        let snapshot = self.find_snapshot(id, name).await?.ok_or_else(missing)?;

        let this = reference("_this", SNAPSHOT, &snapshot);
        let arguments = this + tag("suppressPowerOn", true).as_str();
        self.client.run_task("RevertToSnapshot_Task", &arguments).await.map(drop)
    }

    async fn delete_snapshot(&self, id: &str, name: &str) -> Result<()> {
        let Some(snapshot) = self.find_snapshot(id, name).await? else { return Ok(()) };
        let this = reference("_this", SNAPSHOT, &snapshot);
        let arguments = this + tag("removeChildren", false).as_str();
        self.client.run_task("RemoveSnapshot_Task", &arguments).await.map(drop)
    }
}
