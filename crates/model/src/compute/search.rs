//! The response of a search for VMs across projects. Never stored.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::compute::vm::VmState;
use crate::meta::ObjectRef;
use crate::name::Name;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchResults {
    /// Exact matches first, then by project and name.
    pub items: Vec<SearchHit>,
    /// The number of VMs that match, including those beyond the limit.
    pub total: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchHit {
    /// The VM that matches the query.
    pub vm: ObjectRef,
    /// The VM's current state.
    pub state: VmState,
    /// Present if `state` is not known to hold now; see the VM's `observed_state`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_state: Option<crate::compute::vm::ObservedState>,
    /// The VM's node; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// Where the first word of the query was found.
    pub field: SearchField,
    /// The value that holds the word; of notes, the start of that line.
    pub value: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SearchField {
    Name,
    /// An IP address of a NIC, one that the guest reports, or a floating IP.
    Address,
    Mac,
    /// `KEY=VALUE`
    Label,
    Notes,
}
