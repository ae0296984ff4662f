//! The result of checking a bulk import. Nothing here is stored.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::compute::hypervisor::inventory::PowerState;
use crate::compute::import::ImportChange;
use crate::error::Error;
use crate::name::Name;
use crate::units::Bytes;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BulkImportCheck {
    /// The problems of the plan as a whole, such as a folder without VMs.
    pub errors: Vec<Error>,
    /// The selected VMs whose cutover has not begun, in their order.
    pub vms: Vec<CheckedVm>,
}

impl BulkImportCheck {
    /// Every problem that prevents a start, each naming its VM.
    pub fn all_errors(&self) -> impl Iterator<Item = Error> {
        let of_vms = self.vms.iter().flat_map(|vm| {
            vm.errors.iter().map(|error| Error {
                message: format!("VM \"{}\": {}", vm.source_name, error.message),
                ..error.clone()
            })
        });
        self.errors.iter().cloned().chain(of_vms)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckedVm {
    /// The source's name on the hypervisor.
    pub source_name: String,
    /// The source's ID on the hypervisor.
    pub source_id: String,
    /// The source's power state.
    pub power: PowerState,
    /// The name of the copy; absent if none can be derived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// Its place in the order of cutovers; lower numbers come first.
    pub order: u32,
    /// The disks are copied only at the cutover.
    pub cold: bool,
    /// The space that the source's disks take on their datastores.
    pub used: Bytes,
    /// The node that would receive the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// What prevents its import.
    pub errors: Vec<Error>,
    /// What may need attention, but does not prevent its import.
    pub warnings: Vec<String>,
    /// Every setting of the source that is changed or dropped.
    pub changes: Vec<ImportChange>,
}
