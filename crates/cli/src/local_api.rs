//! Requests to the daemon of a data directory, for the commands of the server binary.

use std::path::Path;

use novacron_model::{KindId, Vm};
use serde_json::Value;

use crate::client::path::collection_of;
use crate::decode::object_name;
use crate::failure::Result;
use crate::globals::Globals;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::verbs::{ListArgs, list};

/// A client of the socket in a data directory.
pub struct LocalApi(Session);

impl LocalApi {
    pub fn new(data_dir: &Path) -> Result<Self> {
        Session::open(&Globals { data_dir: Some(data_dir.to_owned()), ..Globals::default() })
            .map(Self)
    }

    pub async fn member_count(&self) -> Result<usize> {
        Ok(self.list(&collection_of(KindId::Member, "")).await?.len())
    }

    /// The names of the VMs of all projects.
    pub async fn vm_names(&self) -> Result<Vec<String>> {
        let mut vms = Vec::new();
        for project in self.names(&collection_of(KindId::Project, "")).await? {
            vms.extend(self.names(&ResourceKind::<Vm>::new(&[]).collection(&project)).await?);
        }
        Ok(vms)
    }

    async fn names(&self, collection: &str) -> Result<Vec<String>> {
        let items = self.list(collection).await?;
        Ok(items.iter().filter_map(object_name).map(str::to_owned).collect())
    }

    async fn list(&self, collection: &str) -> Result<Vec<Value>> {
        list::objects(&self.0, collection, &ListArgs::default(), |_| true).await
    }
}
