//! Discovered VMs: a read-only copy of each remote hypervisor's inventory, which its gateway node
//! keeps up to date. The name is `HYPERVISOR.ID`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::inventory::VmInfo;
use super::to_label;
use crate::error::{Code, Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, KindId, OnDelete, ProjectDeletion, Rbac, Redaction,
    Reference, Visibility, WriteCheck,
};
use crate::meta::{Kind, NameRule, ObjectRef, Scope};
use crate::name::Name;
use crate::text::excerpt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiscoveredVm;

impl Kind for DiscoveredVm {
    const KIND: &'static str = "discovered-vm";
    const PLURAL: &'static str = "discovered-vms";
    const SCOPE: Scope = Scope::Cluster;
    const NAMES: NameRule = NameRule::Owned;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::DiscoveredVm,
        display_name: "discovered VM",
        allows: Allows { create: false, update: false, delete: false },
        verbs: &[],
        rbac: Rbac {
            extra: &["export"],
            admin_only: &["export"],
            ..Rbac::of(Area::Infrastructure)
        },
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[],
        references: &[Reference::new("hypervisor", KindId::Hypervisor, OnDelete::ByAdmission)],
        agent: AgentWork::None,
    };
    type Spec = DiscoveredVmSpec;
    type Status = DiscoveredVmStatus;
}

/// The label whose value is the hypervisor's name.
pub const LABEL: &str = "hypervisor";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiscoveredVmSpec {
    /// The name of the hypervisor that has the VM.
    pub hypervisor: Name,
    /// The VM or template as the hypervisor last reported it.
    pub vm: VmInfo,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiscoveredVmStatus {
    /// The VM under which NovaCron manages it. Derived when read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managed_as: Option<ObjectRef>,
}

/// The object name of the VM with this ID.
pub fn object_name(hypervisor: &str, id: &str) -> String {
    format!("{hypervisor}.{}", to_label(id))
}

/// Finds a VM by its ID, its name, or its name as a DNS label. Names need not be unique.
pub fn find<'a>(vms: &'a [VmInfo], hypervisor: &str, text: &str) -> Result<&'a VmInfo> {
    let keys: [fn(&VmInfo) -> String; 3] =
        [|vm| vm.id.clone(), |vm| vm.name.clone(), |vm| to_label(&vm.name)];
    let shown = excerpt(text);
    let hint = format!("see `novacron hypervisor vms {hypervisor}`");

    for key in keys {
        let found: Vec<&VmInfo> = vms.iter().filter(|vm| key(vm) == text).collect();
        if found.len() > 1 {
            let message = format!("hypervisor \"{hypervisor}\" has several VMs named \"{shown}\"");
            return Err(Error::conflict(message).hint(format!("give its ID instead; {hint}")));
        }
        if let Some(vm) = found.into_iter().next() {
            return Ok(vm);
        }
    }

    let message = format!("hypervisor \"{hypervisor}\" has no VM \"{shown}\"");
    Err(Error::new(Code::NotFound, message).hint(hint))
}
