//! The change feed: a property collector that reports the whole inventory once, and then only the
//! properties that change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use novacron_driver::remote::Changes;
use novacron_model::{Error, Result};

use crate::objects::{
    HOST, HOST_PATHS, HostRecord, PORT_GROUP, VM, VM_PATHS, VmRecord, unescape_name,
};
use crate::soap::{Client, PAGE, Session, properties, property_set};
use crate::xml::{Element, reference, tag};

const WAIT_SECONDS: u32 = 10;
const PAGES_MAX: usize = 1000;

pub(crate) struct Feed {
    /// The collector and its view exist only in this session.
    session: Arc<Session>,
    collector: String,
    view: String,
    /// Empty before the first update.
    version: String,
    vms: BTreeMap<String, VmRecord>,
    hosts: BTreeMap<String, HostRecord>,
    /// The names of distributed port groups, by ID.
    pub port_groups: BTreeMap<String, String>,
}

impl Feed {
    /// Creates a property collector that watches all hosts, VMs and distributed port groups.
    pub async fn open(client: &Client) -> Result<Self> {
        let session = client.session().await?;
        let arguments = [
            session.this("viewManager"),
            reference("container", "Folder", session.content.text_at("rootFolder")),
            tag("type", HOST),
            tag("type", VM),
            tag("type", PORT_GROUP),
            tag("recursive", true),
        ];
        let view = client.call_in(&session, "CreateContainerView", &arguments.concat()).await?;

        let this = session.this("propertyCollector");
        let collector = client.call_in(&session, "CreatePropertyCollector", &this).await?;
        let view = view.text_at("returnval").to_owned();
        let collector = reference("_this", "PropertyCollector", collector.text_at("returnval"));

        let arguments = format!(
            "{collector}<spec>{}{}{}<objectSet>{}<skip>true</skip>\
             <selectSet xsi:type=\"TraversalSpec\"><type>ContainerView</type><path>view</path>\
             </selectSet></objectSet></spec><partialUpdates>false</partialUpdates>",
            property_set(HOST, HOST_PATHS),
            property_set(VM, VM_PATHS),
            property_set(PORT_GROUP, &["name"]),
            reference("obj", "ContainerView", &view),
        );
        client.call_in(&session, "CreateFilter", &arguments).await?;

        let vms = BTreeMap::new();
        let hosts = BTreeMap::new();
        let port_groups = BTreeMap::new();
        Ok(Self { session, collector, view, version: String::new(), vms, hosts, port_groups })
    }

    /// Frees the server's objects, which would otherwise last as long as the session.
    pub async fn close(self, client: &Client) {
        let view = reference("_this", "ContainerView", &self.view);
        if client.call_in(&self.session, "DestroyPropertyCollector", &self.collector).await.is_ok()
        {
            // The next login starts without it anyway.
            let _ = client.call_in(&self.session, "DestroyView", &view).await;
        }
    }

    pub fn host_ids(&self) -> Vec<String> {
        self.hosts.keys().cloned().collect()
    }

    /// Waits for an update, and reads all its pages.
    pub async fn next(&mut self, client: &Client) -> Result<Changes> {
        let complete = self.version.is_empty();
        let mut changed = BTreeSet::new();
        for _ in 0..PAGES_MAX {
            let arguments = format!(
                "{}{}<options>{}{}</options>",
                self.collector,
                tag("version", &self.version),
                tag("maxWaitSeconds", WAIT_SECONDS),
                tag("maxObjectUpdates", PAGE),
            );
            let mut response =
                client.call_in(&self.session, "WaitForUpdatesEx", &arguments).await?;

            let update = response.take("returnval").unwrap_or_default();
            let is_truncated = update.text_at("truncated") == "true";
            self.apply(update, &mut changed);
            if !is_truncated {
                return Ok(self.changes(complete, changed));
            }
        }

        Err(Error::unavailable("an update of the inventory does not end"))
    }

    /// Applies one page of an update, and adds the IDs of the affected hosts and VMs to `changed`.
    fn apply(&mut self, mut update: Element, changed: &mut BTreeSet<String>) {
        if let Some(version) = update.take("version") {
            self.version = version.text;
        }

        let objects = update.children.into_iter().flat_map(|filter| filter.children);
        for object in objects.filter(|child| child.name == "objectSet") {
            let has_left = object.text_at("kind") == "leave";
            let object = properties(object);
            let id = object.id.clone();

            if object.class == PORT_GROUP {
                match object.values.get("name") {
                    Some(name) => self.port_groups.insert(id, unescape_name(&name.text)),
                    None => self.port_groups.remove(&id),
                };
                continue;
            }

            if has_left {
                self.vms.remove(&id);
                self.hosts.remove(&id);
            } else if object.class == VM {
                self.vms.entry(id.clone()).or_default().apply(&object);
            } else if object.class == HOST {
                self.hosts.entry(id.clone()).or_default().apply(&object);
            }
            changed.insert(id);
        }
    }

    fn changes(&self, complete: bool, ids: BTreeSet<String>) -> Changes {
        let product = self.session.content.text_at("about.fullName").to_owned();
        let mut changes = Changes { product, complete, ..Changes::default() };
        for id in ids {
            match (self.vms.get(&id), self.hosts.get(&id)) {
                (Some(vm), _) => changes.vms.push(vm.info(&self.port_groups)),
                (_, Some(host)) => changes.hosts.push(host.info()),
                _ => changes.removed.push(id),
            }
        }
        changes
    }
}
