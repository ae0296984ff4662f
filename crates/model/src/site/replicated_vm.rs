//! The sections of a VM that belongs to a replication.
//!
//! ```text
//!  source ─▶ finishing ─▶ standby ─▶ promoting ─▶ source
//!     └────▶ diverged ──────┘            └──────▶ ending: an ordinary VM again
//! ```

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::compute::vm::{Disk, Vm, VmSpec, VmStatus};
use crate::error::{Error, Result};
use crate::meta::Object;
use crate::name::Name;
use crate::units::{Bytes, Seconds, Time};

/// The section with the [`VmReplication`].
pub const SECTION: &str = "replication";
/// The section with the [`VmReplicationReport`].
pub const REPORT: &str = "replication_report";
/// The disk of a standby that holds changes until they are complete. No guest ever has it.
pub const JOURNAL_DISK: &str = "novacron-journal";
/// The annotation of a test's VM with the name of the standby that it was copied from.
pub const TEST_OF: &str = "novacron/test-of";

/// The index row by which a connection from a site finds its VM.
pub fn index_row(site_uid: Uuid, replication_id: Uuid, vm_id: Uuid) -> (String, String) {
    ("replicated-vm".to_owned(), format!("{site_uid}/{replication_id}/{vm_id}"))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmReplication {
    /// The replication's name.
    pub replication: Name,
    /// The replication's ID at both sites.
    pub replication_id: Uuid,
    /// The other site's name.
    pub site: Name,
    /// The UID of that site.
    pub site_uid: Uuid,
    /// Identifies the VM at both sites. It is the guest's SMBIOS UUID.
    pub vm_id: Uuid,
    /// What the VM's node does with it.
    pub role: ReplicatedVmRole,
    /// The replication's epoch. A standby refuses changes from an older one.
    pub epoch: u64,
    /// Rises when `role` or `held` changes.
    pub generation: u64,
    /// The replication's RPO.
    pub rpo: Seconds,
    /// The share of the replication's bandwidth that the VMs on this VM's node have together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
    /// The disks that are neither sent nor written to. At a standby they are blank, or have the data
    /// of when it was the source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excluded_disks: Vec<Name>,
    /// The standby's disks are left unchanged, so that they can be copied. Changes wait in its journal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// The source no longer lists this standby. It is kept, but no failover starts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub orphaned: bool,
    /// The guest ran at the source, so a failover starts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_running: bool,
    /// What serves the VM at the source. A standby compares it with what would serve it here.
    #[serde(default, skip_serializing_if = "VmServices::is_empty")]
    pub source_services: VmServices,
    /// The settings of the VM at the source that a standby does not get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped_settings: Vec<String>,
    /// The task that stops the guest for a planned failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_task: Option<Uuid>,
    /// What the disks held at the last failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_point: Option<ReplicationPoint>,
}

/// The kinds of objects that serve a VM at one site, and that a replication does not copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct VmServices {
    /// A floating IP leads to it.
    pub floating_ip: bool,
    /// A load balancer selects it.
    pub load_balancer: bool,
    /// A backup policy selects it.
    pub backup_policy: bool,
}

impl VmServices {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicatedVmRole {
    /// It sends its changes.
    Source,
    /// It stops, and sends its last changes.
    Finishing,
    /// It receives changes.
    Standby,
    /// Its journal is being written to its disks.
    Promoting,
    /// It is stopped, and neither sends nor receives.
    Diverged,
    /// Its dirty bitmaps are being removed.
    Ending,
}

impl ReplicatedVmRole {
    /// Whether a guest may start.
    pub fn may_start(self) -> bool {
        matches!(self, Self::Source | Self::Ending)
    }

    /// Whether the VM is a copy of one that runs at the other site. No selector matches such a VM:
    /// its labels are meant for the original.
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Standby | Self::Promoting | Self::Diverged)
    }
}

/// The content of all of a VM's disks at one instant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationPoint {
    /// The ID of the transfer that completed it.
    pub id: Uuid,
    /// By the standby's clock, a time at which the source had written nothing newer.
    pub captured_at: Time,
    /// The size of each disk at the source in bytes, by name.
    pub disks: BTreeMap<String, u64>,
    /// The digest of its UEFI variables and TPM state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firmware: Option<String>,
}

/// What a node reports about a VM's replication. A newer time of the point alone is not written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmReplicationReport {
    /// The generation of the VM's `replication` that the node has acted on.
    pub generation: u64,
    /// The state of the standby's data, or of the role's work.
    pub state: ReplicationProgress,
    /// Why it makes no progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The standby's point when this was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<ReplicationPoint>,
    /// The standby may have a newer point. The node has restarted, and has not seen it since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_age_unknown: bool,
}

impl VmReplicationReport {
    /// The point, if the standby is known to have no newer one.
    pub fn exact_point(&self) -> Option<&ReplicationPoint> {
        let is_exact = self.state == ReplicationProgress::Behind && !self.is_age_unknown;
        self.point.as_ref().filter(|_| is_exact)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicationProgress {
    /// The standby has no point yet.
    Syncing,
    Current,
    Behind,
    /// The work of the role `finishing`, `promoting` or `ending` is done.
    Done,
}

impl VmStatus {
    pub fn replication_role(&self) -> Option<ReplicatedVmRole> {
        self.replication.as_ref().map(|replication| replication.role)
    }

    /// Whether another site's changes are written to its disks.
    pub fn is_standby(&self) -> bool {
        use ReplicatedVmRole::{Promoting, Standby};
        matches!(self.replication_role(), Some(Standby | Promoting))
    }

    /// Whether its replication leaves the data of this disk out.
    pub fn excludes_disk(&self, disk: &Name) -> bool {
        self.replication.as_ref().is_some_and(|section| section.excluded_disks.contains(disk))
    }

    /// Whether it is a standby whose disks may be between two recovery points.
    pub fn has_changing_disks(&self) -> bool {
        let is_held = self.replication.as_ref().is_some_and(|section| section.held);
        self.is_standby() && !(is_held && self.current_replication_report().is_some())
    }

    /// The point that a standby's disks hold, while its node leaves them unchanged.
    pub fn held_point(&self) -> Option<&ReplicationPoint> {
        let is_still = self.is_standby() && !self.has_changing_disks();
        self.current_replication_report().filter(|_| is_still)?.point.as_ref()
    }

    /// See [`ReplicatedVmRole::is_copy`].
    pub fn is_site_copy(&self) -> bool {
        self.replication_role().is_some_and(ReplicatedVmRole::is_copy)
    }

    /// The node's report, if it is about the VM's present role.
    pub fn current_replication_report(&self) -> Option<&VmReplicationReport> {
        let generation = self.replication.as_ref()?.generation;
        self.replication_report.as_ref().filter(|report| report.generation == generation)
    }
}

impl Object<Vm> {
    /// A standby's spec with only the disks of its recovery point, and the excluded ones. The spec
    /// of any other VM is returned as it is.
    pub fn spec_of_newest_point(&self) -> Result<VmSpec> {
        let mut spec = self.spec.clone();
        if !self.status.is_standby() {
            return Ok(spec);
        }

        let report = self.status.replication_report.as_ref();
        let point = report.and_then(|report| report.point.as_ref());
        let point = point.ok_or_else(|| Error::conflict("the standby has no recovery point"))?;
        let is_kept = |disk: &Disk| {
            point.disks.contains_key(disk.name.as_str()) || self.status.excludes_disk(&disk.name)
        };
        for disk in spec.disks.extract_if(.., |disk| !is_kept(disk)) {
            spec.boot.retain(|name| name != disk.name.as_str());
        }
        Ok(spec)
    }
}

impl VmSpec {
    pub fn journal_disk(&self) -> Option<&Disk> {
        self.disks.iter().find(|disk| disk.name.as_str() == JOURNAL_DISK)
    }

    /// The disks without a standby's journal.
    pub fn guest_disks(&self) -> impl Iterator<Item = &Disk> {
        self.disks.iter().filter(|disk| disk.name.as_str() != JOURNAL_DISK)
    }
}
