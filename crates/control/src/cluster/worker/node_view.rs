//! Computes a worker's node view: the objects on the node and the objects they refer to.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::compute::vm::{Disk, Nic};
use novacron_model::storage::catalogue::ImageName;
use novacron_model::storage::pool;
use novacron_model::{
    Image, Kind, Member, Name, Network, Node, Object, Pool, Project, Snapshot as VmSnapshot, Vm,
    Volume, key, network,
};
use novacron_store::view::{NodeView, ViewBuilder};
use novacron_store::{Key, Record, Revision, Snapshot, object};
use serde::Deserialize;
use uuid::Uuid;

use super::{WorkerPolicy, kind};
use crate::index::{self, Row, row};

pub(super) struct NodeViewBuilder {
    rights: WorkerPolicy,
    node: String,
    /// Uids of the guests that may be running on the node, until their VMs have been looked up.
    guests: Vec<String>,
    /// VMs assigned to other nodes whose guests still run on this one.
    strangers: Vec<Key>,
    /// The references of each object, cached from the last computation.
    named: BTreeMap<Key, Named>,
}

/// The references of one object.
#[derive(Debug, Default)]
struct Named {
    /// The object's highest revision and record count, for cache validation.
    stamp: (Revision, usize),
    families: Vec<Key>,
    /// Objects with one of these index rows are visible together with this object.
    rows: Vec<Row>,
}

impl NodeViewBuilder {
    pub fn new(rights: WorkerPolicy, node: &str, guests: Vec<String>) -> Self {
        let (node, strangers, named) = (node.to_owned(), Vec::new(), BTreeMap::new());
        Self { rights, node, guests, strangers, named }
    }
}

impl ViewBuilder for NodeViewBuilder {
    fn look(&mut self, at: &Snapshot) -> NodeView {
        let mut sight = NodeView::default();
        let node = self.node.as_str();
        sight.add_object(at, &key::object::<Node>(None, node));
        sight.add_object(at, &key::object::<Member>(None, node));
        self.add_global_objects(at, &mut sight);
        let mut open = Vec::new();
        for name in [index::NODE, index::COPY] {
            sight.watch_index(name, node);
            open.extend(at.indexed(name, node, ""));
        }
        if !self.guests.is_empty() {
            self.strangers = strangers(at, &open, std::mem::take(&mut self.guests));
        }
        open.extend(self.strangers.iter().cloned());
        for family in &open {
            self.add_object(at, &mut sight, family.as_str());
        }
        let mut named = BTreeMap::new();
        while let Some(family) = open.pop() {
            if named.contains_key(&family) {
                continue;
            }
            let known =
                self.named.remove(&family).filter(|known| known.stamp == stamp(at, &family));
            let known = known.unwrap_or_else(|| Named::by(at, &family));
            for (name, value) in &known.rows {
                sight.watch_index(name, value);
                for each in at.indexed(name, value, "") {
                    self.add_object(at, &mut sight, each.as_str());
                    // Tasks wait on the snapshot itself, not on its VM.
                    if kind(each.as_str()) == VmSnapshot::KIND {
                        open.push(each);
                    }
                }
            }
            for each in &known.families {
                self.add_object(at, &mut sight, each.as_str());
            }
            // Follow volumes to their backing images, even for a disk that is still migrating here,
            // and images to the nodes that can serve them.
            let of_vm = kind(family.as_str()) == Vm::KIND;
            let followed = |each: &&Key| match kind(each.as_str()) {
                Image::KIND => true,
                Volume::KIND => of_vm,
                _ => false,
            };
            open.extend(known.families.iter().filter(followed).cloned());
            named.insert(family, known);
        }
        self.named = named;
        sight
    }
}

impl NodeViewBuilder {
    fn add_global_objects(&self, at: &Snapshot, sight: &mut NodeView) {
        let commons = self.rights.global_objects();
        for member in &commons.members {
            sight.add_object(at, member.as_str());
        }
        for family in commons.pools.iter().chain(&commons.bridges) {
            self.add_object(at, sight, family.as_str());
        }
        for family in commons.nodes.values() {
            sight.add_record(at, family.as_str());
            sight.add_record(at, &key::section(family.as_str(), "report"));
        }
    }

    /// Adds an object to the view. For per-node status sections, a worker receives only its own.
    fn add_object(&self, at: &Snapshot, sight: &mut NodeView, family: &str) {
        let words = match kind(family) {
            Pool::KIND => pool::NODES,
            Network::KIND => network::NODES,
            _ => return sight.add_object(at, family),
        };
        sight.add_record(at, family);
        sight.add_record(at, &key::section(family, &format!("{words}/{}", self.node)));
        if words == pool::NODES {
            see_founder(at, sight, family);
        }
    }
}

/// Adds the pool's founder and its node. While that node exists, no other may write the pool's
/// marker.
fn see_founder(at: &Snapshot, sight: &mut NodeView, pool: &str) {
    let section = key::section(pool, "founder");
    sight.add_record(at, &section);
    let founder = at.get(&section).map(|record| serde_json::from_str(record.value.get()));
    if let Some(Ok(pool::Founder { node, .. })) = founder {
        sight.add_record(at, &key::object::<Node>(None, node.as_str()));
    }
}

fn stamp(at: &Snapshot, family: &Key) -> (Revision, usize) {
    let records = at.object_records(family.as_str());
    (records.iter().map(|record| record.revision).max().unwrap_or(0), records.len())
}

impl Named {
    fn by(at: &Snapshot, family: &Key) -> Self {
        let name = family.as_str();
        let home = name.split('/').nth(1).and_then(|project| Uuid::parse_str(project).ok());
        let mut named = Self { stamp: stamp(at, family), ..Self::default() };
        named.rows.push(row(index::WAITS_ON, name));
        match kind(name) {
            Vm::KIND => named.by_vm(home, object::by_key(at, name).ok().flatten()),
            Volume::KIND => named.by_volume(home, object::by_key(at, name).ok().flatten()),
            Image::KIND => named.by_image(object::by_key(at, name).ok().flatten()),
            _ => {}
        }
        named
    }

    fn add<K: Kind>(&mut self, home: Option<Uuid>, name: &str) {
        self.families.push(Key::from(key::object::<K>(home, name)));
    }

    fn add_project<K: Kind>(&mut self, object: &Object<K>) {
        if let Some(project) = &object.meta.project {
            self.add::<Project>(None, project.as_str());
        }
    }

    /// Adds the references of both the running guest and the spec.
    fn by_vm(&mut self, home: Option<Uuid>, vm: Option<Object<Vm>>) {
        let Some(vm) = vm else { return };
        self.add_project(&vm);
        self.rows.push(row(index::VM, &vm.meta.uid));
        let spec = &vm.spec;
        let has = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
        let disks = spec.disks.iter().chain(has.into_iter().flat_map(|has| &has.disks));
        let volumes = disks.filter_map(|disk: &Disk| disk.volume.as_ref());
        volumes.for_each(|volume| self.add::<Volume>(home, volume.as_str()));
        let drives = spec.cdroms.iter().chain(has.into_iter().flat_map(|has| &has.cdroms));
        let media = drives.filter_map(|drive| Some(drive.image.as_ref()?.as_str()));
        let images = spec.image.iter().map(ImageName::as_str).chain(media);
        images.for_each(|image| self.add::<Image>(home, image));
        let nics = spec.nics.iter().flatten().chain(has.into_iter().flat_map(|has| &has.nics));
        let networks = nics.filter_map(|nic: &Nic| nic.network.as_ref()).map(Name::as_str);
        networks.chain([network::DEFAULT]).for_each(|network| self.add::<Network>(home, network));
        if let Some(migration) = &vm.status.migration {
            for node in [&migration.from, &migration.to] {
                self.add::<Member>(None, node.as_str());
            }
        }
    }

    fn by_volume(&mut self, home: Option<Uuid>, volume: Option<Object<Volume>>) {
        let Some(volume) = volume else { return };
        self.add_project(&volume);
        self.rows.push(row(index::COPIES, &volume.meta.uid));
        if let Some(image) = &volume.spec.image {
            self.add::<Image>(home, image.as_str());
        }
        if let Some(source) = &volume.spec.source {
            self.add::<Volume>(home, source.volume.as_str());
        }
        if let Some(attachment) = &volume.status.attachment {
            self.add::<Vm>(home, attachment.vm.as_str());
        }
    }

    fn by_image(&mut self, image: Option<Object<Image>>) {
        let Some(image) = image else { return };
        self.add_project(&image);
        let first = image.status.location.iter().map(|location| &location.node);
        let holders: BTreeSet<&Name> =
            first.chain(image.status.copies.iter().map(|copy| &copy.node)).collect();
        for node in holders {
            self.add::<Member>(None, node.as_str());
        }
    }
}

/// The keys of the VMs with these uids that are not among the node's own objects.
fn strangers(at: &Snapshot, own: &[Key], mut guests: Vec<String>) -> Vec<Key> {
    #[derive(Deserialize)]
    struct Head {
        meta: Uid,
    }
    #[derive(Deserialize)]
    struct Uid {
        uid: Uuid,
    }
    let uid = |record: &Record| {
        let head = serde_json::from_str::<Head>(record.value.get()).ok()?;
        Some(head.meta.uid.to_string())
    };
    let own: BTreeSet<String> =
        own.iter().filter_map(|family| uid(at.get(family.as_str())?)).collect();
    guests.retain(|guest| !own.contains(guest));
    if guests.is_empty() {
        // The common case: avoid scanning all VMs in the cluster.
        return Vec::new();
    }
    let prefix = key::prefix::<Vm>(None);
    let specs = at.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    let theirs = specs.filter(|record| uid(record).is_some_and(|uid| guests.contains(&uid)));
    theirs.map(|record| record.key.clone()).collect()
}
