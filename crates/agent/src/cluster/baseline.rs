//! The CPU and the machine type that this node shares with the nodes that its guests could migrate
//! to. They are cached, because decoding all node reports would slow down every start.

use std::sync::Arc;

use novacron_driver::Capabilities;
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::{HypervisorReport, NodeReport};
use novacron_model::compute::vm::platform::PVPANIC_PCI;
use novacron_model::compute::vm::{Cpu, Platform};
use novacron_model::{Kind, Member, Node, key};
use novacron_store::{ReadExt, Record, Revision, Snapshot, object};
use parking_lot::Mutex;

const REPORT: &str = "report";

/// The virtual hardware with which a new guest can migrate to the most nodes.
#[derive(Debug)]
pub(crate) struct Baseline {
    pub cpu: Option<Cpu>,
    pub platform: Option<Platform>,
}

/// The number and the highest revision of the input records. A write raises the revision; a
/// deletion without a write lowers the number.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct InputVersion {
    records: usize,
    revision: Revision,
}

#[derive(Debug, Default)]
pub(crate) struct BaselineCache {
    latest: Mutex<Option<(InputVersion, Arc<Baseline>)>>,
}

impl BaselineCache {
    pub fn get(&self, local: &Capabilities, state: &Snapshot) -> Arc<Baseline> {
        let mut version = InputVersion::default();
        let mut count = |record: &Record| {
            version.records += 1;
            version.revision = version.revision.max(record.revision);
        };
        visit_sections::<Node>(state, Some(REPORT), &mut count);
        visit_sections::<Member>(state, None, count);

        let mut latest = self.latest.lock();
        if let Some((cached_version, cached)) = &*latest
            && *cached_version == version
        {
            return Arc::clone(cached);
        }

        let computed = Arc::new(compute_baseline(local, state));
        *latest = Some((version, Arc::clone(&computed)));
        computed
    }
}

/// Visits one section of every object of a kind; with `None`, their specs.
fn visit_sections<K: Kind>(
    state: &Snapshot,
    section: Option<&str>,
    mut visit: impl FnMut(&Record),
) {
    let prefix = key::prefix::<K>(None);
    for record in state.scan(&prefix, &prefix).filter(|record| record.key.section() == section) {
        visit(record);
    }
}

fn compute_baseline(local: &Capabilities, state: &Snapshot) -> Baseline {
    let mut peers: Vec<HypervisorReport> = Vec::new();
    let prefix = key::prefix::<Node>(None);
    visit_sections::<Node>(state, Some(REPORT), |record| {
        if takes_vms(state, &record.key.object_key()[prefix.len()..])
            && let Ok(report) = serde_json::from_str::<NodeReport>(record.value.get())
        {
            peers.extend(report.hypervisors);
        }
    });
    peers.retain(|peer| peer.driver == local.driver && peer.accelerator == local.accelerator);

    let mut cpus: Vec<&Cpu> = peers.iter().filter_map(|peer| peer.cpu.as_ref()).collect();
    cpus.dedup();
    let pvpanic_pci = !local.lacks.contains(&PVPANIC_PCI);
    Baseline {
        cpu: local.cpu.as_ref().map(|own| own.in_common(cpus)),
        platform: Platform::common(&local.machine_types, pvpanic_pci, &peers),
    }
}

fn takes_vms(state: &Snapshot, node: &str) -> bool {
    let member = object::get_spec::<Member>(state, &key::object::<Member>(None, node));
    member.skip_undecodable().is_none_or(|member| member.spec.role != MemberRole::Witness)
}
