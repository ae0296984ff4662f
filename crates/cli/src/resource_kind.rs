//! Resource descriptors for the CLI: a kind's API path, display name and table columns.

use std::ops::Deref;

use novacron_model::key::display_kind;
use novacron_model::{Kind, KindId, Object};

use crate::client::path::collection_of;
use crate::client::segment;
use crate::table::Column;

/// Describes one resource kind. Each kind's module declares its own.
pub struct ResourceKind<K: Kind> {
    names: KindNames,
    pub columns: &'static [Column<Object<K>>],
}

/// The paths and names of a kind. A verb that needs no more takes this, and is compiled once.
pub struct KindNames {
    /// `vm`
    pub kind: &'static str,
    id: KindId,
}

impl<K: Kind> ResourceKind<K> {
    pub const fn new(columns: &'static [Column<Object<K>>]) -> Self {
        Self { names: KindNames { kind: K::KIND, id: K::DESCRIPTOR.id }, columns }
    }
}

impl<K: Kind> Deref for ResourceKind<K> {
    type Target = KindNames;

    fn deref(&self) -> &KindNames {
        &self.names
    }
}

impl KindNames {
    /// `/v1/projects/default/vms`
    pub fn collection(&self, project: &str) -> String {
        collection_of(self.id, project)
    }

    /// `/v1/projects/default/vms/web`
    pub fn path(&self, project: &str, name: &str) -> String {
        format!("{}/{}", self.collection(project), segment(name))
    }

    /// `VM "web"`
    pub fn display_name(&self, name: &str) -> String {
        format!("{} \"{name}\"", display_kind(self.kind))
    }

    /// `VMs`
    pub fn many(&self) -> String {
        let one = display_kind(self.kind);
        let stem = one.strip_suffix('y').filter(|stem| !stem.ends_with('e'));
        stem.map_or_else(|| format!("{one}s"), |stem| format!("{stem}ies"))
    }
}
