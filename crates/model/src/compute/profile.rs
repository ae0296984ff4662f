//! Performance profiles: named sets of tuning options for VMs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::vm::NumaPolicy;
use crate::error::{Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, KindId, ProjectDeletion, Rbac, Redaction, Visibility,
    WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};

/// The profile of a new VM that names none.
pub const DEFAULT: &str = "balanced";

const BALANCED: ProfileSpec = ProfileSpec {
    io_threads: 1,
    io_uring: true,
    direct_io: true,
    net_queues: 4,
    vhost_net: true,
    pinned: false,
    numa: NumaPolicy::Preferred,
    huge_pages: false,
    ksm: false,
    cpu_weight: 100,
    cpu_limit: 0,
};
const THROUGHPUT: ProfileSpec =
    ProfileSpec { io_threads: 4, net_queues: 8, huge_pages: true, cpu_weight: 200, ..BALANCED };
const LOW_LATENCY: ProfileSpec = ProfileSpec {
    io_threads: 2,
    pinned: true,
    numa: NumaPolicy::Strict,
    huge_pages: true,
    cpu_weight: 400,
    ..BALANCED
};
const DENSE: ProfileSpec =
    ProfileSpec { io_threads: 0, net_queues: 1, ksm: true, cpu_weight: 50, ..BALANCED };

/// The profiles that every cluster has. They cannot be changed.
pub const BUILT_IN: [(&str, ProfileSpec); 4] = [
    (DEFAULT, BALANCED),
    ("throughput", THROUGHPUT),
    ("low-latency", LOW_LATENCY),
    ("dense", DENSE),
];

/// The settings of the built-in profile with this name.
pub fn built_in(name: &str) -> Option<ProfileSpec> {
    BUILT_IN.into_iter().find(|(known, _)| *known == name).map(|(_, spec)| spec)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Profile;

impl Kind for Profile {
    const KIND: &'static str = "profile";
    const PLURAL: &'static str = "profiles";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Profile,
        display_name: "profile",
        allows: Allows::ALL,
        verbs: &[],
        rbac: Rbac::of(Area::Infrastructure),
        visibility: Visibility::Everyone,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[],
        references: &[],
        agent: AgentWork::None,
    };
    type Spec = ProfileSpec;
    type Status = ProfileStatus;

    fn summarize(meta: &Meta, _spec: &ProfileSpec, status: &mut ProfileStatus) {
        status.built_in = built_in(&meta.name).is_some();
    }
}

/// Tuning options. Omitted ones are those of `balanced`. A guest starts without the options that
/// its node lacks, except `pinned` and `numa`, which constrain its placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ProfileSpec {
    /// Threads that serve the virtio disks; with 0, the hypervisor's main thread does.
    #[schema(minimum = 0, maximum = 16)]
    pub io_threads: u32,
    /// Submit disk I/O through `io_uring` instead of a thread pool.
    pub io_uring: bool,
    /// Bypass the host's page cache. Disks in shared pools always do.
    pub direct_io: bool,
    /// Queues of each virtio NIC on a bridge; at most one per CPU that the guest boots with.
    #[schema(minimum = 1, maximum = 16)]
    pub net_queues: u32,
    /// Process the packets of virtio NICs on bridges in the host's kernel.
    pub vhost_net: bool,
    /// Pin each virtual CPU to a dedicated physical CPU. It is the default for `pinned` of a VM
    /// with this profile.
    pub pinned: bool,
    /// The NUMA placement policy. It is the default for `numa` of a VM with this profile.
    pub numa: NumaPolicy,
    /// Back the guest's memory with 2 MiB pages if its node has enough of them free.
    pub huge_pages: bool,
    /// Let the host merge identical pages of this guest and others (KSM).
    pub ksm: bool,
    /// The guest's share of contended host CPUs, relative to other guests.
    #[schema(minimum = 1, maximum = 10_000)]
    pub cpu_weight: u32,
    /// The most CPU time that the guest may use, in percent of one host CPU; 0 for no limit.
    #[schema(minimum = 0, maximum = 100_000)]
    pub cpu_limit: u32,
}

impl Default for ProfileSpec {
    fn default() -> Self {
        BALANCED
    }
}

impl ProfileSpec {
    pub fn check(&self) -> Result<()> {
        let ranges = [
            ("io_threads", self.io_threads, 0, 16),
            ("net_queues", self.net_queues, 1, 16),
            ("cpu_weight", self.cpu_weight, 1, 10_000),
            ("cpu_limit", self.cpu_limit, 0, 100_000),
        ];
        for (field, value, min, max) in ranges {
            if !(min..=max).contains(&value) {
                let message = format!("{field} must be between {min} and {max}");
                return Err(Error::invalid(format!("spec.{field}"), message));
            }
        }

        if self.huge_pages && self.ksm {
            return Err(Error::invalid("spec.ksm", "KSM cannot merge huge pages")
                .hint("turn off ksm or huge_pages"));
        }
        Ok(())
    }
}

/// Derived when read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProfileStatus {
    /// The profile cannot be changed or deleted.
    #[serde(default)]
    pub built_in: bool,
}

/// Whether one tuning option applies to a running guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TuningState {
    /// The field of the profile, such as `io_uring`.
    pub setting: String,
    /// The option with its value: `4 I/O threads`.
    pub text: String,
    /// Why the option is not in effect; absent if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl TuningState {
    pub fn new(setting: &str, text: impl Into<String>, reason: Option<&str>) -> Self {
        Self { setting: setting.to_owned(), text: text.into(), reason: reason.map(str::to_owned) }
    }
}
