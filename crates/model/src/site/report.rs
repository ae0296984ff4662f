//! What two sites tell each other. Nothing in it is trusted: it passes admission like a user's
//! request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::replicated_vm::VmServices;
use super::replication::{Handover, ReplicationRole, StandbyCheck};
use crate::compute::vm::{DiskBus, Nic, VmSpec};
use crate::name::Name;
use crate::storage::volume::IoLimits;
use crate::units::{Bytes, Seconds};

/// A site's side of all the replications that it shares with the site that asks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteReport {
    /// The addresses of its gateways.
    pub addresses: Vec<String>,
    pub replications: Vec<ReportedReplication>,
    /// The latest replications that were deleted there. One that is merely absent may have been lost
    /// in a restore of the cluster's state.
    pub ended: Vec<EndedReplication>,
    /// Why it has not created the standby of a replication, by ID.
    pub refusals: BTreeMap<Uuid, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedReplication {
    pub id: Uuid,
    pub name: Name,
    pub epoch: u64,
    pub role: ReplicationRole,
    pub selector: BTreeMap<String, String>,
    /// The VMs that are selected by name.
    #[serde(default)]
    pub named_vms: Vec<Name>,
    #[serde(default)]
    pub exclude_disks: Vec<Name>,
    pub rpo: Seconds,
    pub bandwidth: Option<Bytes>,
    /// A standby's request for a planned failover.
    pub takeover: Option<Handover>,
    /// A source's answer to that.
    pub handover: Option<Handover>,
    /// From a source, and from a site that has just handed the VMs over.
    pub vms: Option<Vec<ReportedVm>>,
    /// From a standby; see [`super::replication::ReplicationPeer::vm_errors`].
    pub vm_errors: BTreeMap<String, String>,
    /// From a standby. Release 0.4.0 sends none.
    #[serde(default)]
    pub checks: StandbyChecks,
}

/// By the ID of the VM.
pub type StandbyChecks = BTreeMap<Uuid, StandbyCheck>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedReplication {
    pub id: Uuid,
    pub epoch: u64,
    pub role: ReplicationRole,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedVm {
    pub id: Uuid,
    /// Its UID at the reporting site, from which its MAC addresses are derived. Unlike `id`, no user
    /// can choose it.
    #[serde(default)]
    pub uid: Option<Uuid>,
    pub name: Name,
    pub is_running: bool,
    #[serde(default)]
    pub services: VmServices,
    /// The settings that its definition lacks.
    #[serde(default)]
    pub dropped_settings: Vec<String>,
    pub disks: Vec<ReportedDisk>,
    pub definition: PortableDefinition,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedDisk {
    pub name: Name,
    pub size: Bytes,
    pub bus: Option<DiskBus>,
    pub is_encrypted: bool,
    /// Its data is not sent.
    #[serde(default)]
    pub is_excluded: bool,
    /// Release 0.4.0 sends none.
    #[serde(default)]
    pub volume: Option<ReportedVolume>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedVolume {
    /// It is deleted with its VM.
    pub is_owned: bool,
    pub labels: BTreeMap<String, String>,
    pub limits: Option<IoLimits>,
}

/// The parts of a VM's definition that mean the same at another site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortableDefinition {
    pub labels: BTreeMap<String, String>,
    /// The spec without disks and NICs.
    pub settings: VmSpec,
    /// By device index.
    pub nics: BTreeMap<u16, Nic>,
}

/// Names the standby that a source opens a connection to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamTarget {
    pub replication_id: Uuid,
    pub vm_id: Uuid,
    /// The source's epoch.
    pub epoch: u64,
    /// The source understands a typed notice of a takeover. Release 0.4.0 does not.
    #[serde(default)]
    pub supports_takeover_notice: bool,
}

/// Limits a text from another site, and keeps it on one line.
pub fn shorten(text: &str) -> String {
    const CHARACTERS_MAX: usize = 400;
    text.chars().filter(|character| !character.is_control()).take(CHARACTERS_MAX).collect()
}
