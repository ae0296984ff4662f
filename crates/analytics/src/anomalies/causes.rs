//! Finds the series and events that are related to an anomaly, and words its causes.

use std::collections::{BTreeMap, BTreeSet};

use novacron_ml::Sample;
use novacron_ml::cause::{Source, Suspect, rank};
use novacron_model::monitoring::anomaly::{AnomalyCause, ResourceMetric};
use novacron_model::monitoring::event::STREAM;
use novacron_model::monitoring::forecast::Unit;
use novacron_model::monitoring::query::{Labels, MetricsQuery};
use novacron_model::{Event, Name, Object, ObjectRef, Project, Result, Vm};
use novacron_store::{Snapshot, object};

use crate::capacity::is_shared;
use crate::queries::{History, Range, label};

const CAUSES_MAX: usize = 3;
const MIB: f64 = 1_048_576.0;

/// Whose series can explain an anomaly.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Own,
    /// Other VMs on the node.
    Node,
    /// VMs with a volume in the same pool, the subject included.
    Pool,
}

/// A kind of related series. `WINDOW` in the query is the window of rates, and `{}` in the clause
/// is the value.
struct Related {
    relation: Relation,
    query: &'static str,
    unit: Unit,
    resolution: f64,
    clause: &'static str,
}

const POOL_WRITES: Related = Related {
    relation: Relation::Pool,
    query: "sum by (project, vm, pool) (rate(novacron_volume_written_bytes_total[WINDOW]))",
    unit: Unit::BytesPerSecond,
    resolution: MIB / 8.0,
    clause: "began writing {} to the same pool",
};
const POOL_READS: Related = Related {
    query: "sum by (project, vm, pool) (rate(novacron_volume_read_bytes_total[WINDOW]))",
    clause: "began reading {} from the same pool",
    ..POOL_WRITES
};
const NODE_CPU: Related = Related {
    relation: Relation::Node,
    query: "rate(novacron_vm_cpu_seconds_total[WINDOW])",
    unit: Unit::Cpus,
    resolution: 0.05,
    clause: "began using {} on the same node",
};
const OWN_CPU: Related = Related { relation: Relation::Own, clause: "began using {}", ..NODE_CPU };
const NODE_MEMORY: Related = Related {
    relation: Relation::Node,
    query: "novacron_vm_memory_bytes",
    unit: Unit::Bytes,
    resolution: 16.0 * MIB,
    clause: "grew to {} of memory on the same node",
};
const OWN_REQUESTS: Related = Related {
    relation: Relation::Own,
    query: "rate(novacron_vm_network_received_bytes_total[WINDOW])",
    clause: "began receiving {} from the network",
    ..POOL_WRITES
};

fn related(metric: ResourceMetric, is_node: bool) -> &'static [Related] {
    match (metric, is_node) {
        (ResourceMetric::DiskLatency, _) => &[POOL_WRITES, POOL_READS],
        // A VM that asks for more CPU time also waits more.
        (ResourceMetric::CpuSteal, _) => &[NODE_CPU, OWN_CPU],
        (ResourceMetric::Cpu, true) => &[NODE_CPU],
        (ResourceMetric::Memory, true) => &[NODE_MEMORY],
        (ResourceMetric::Cpu | ResourceMetric::Memory, false) => &[OWN_REQUESTS],
        _ => &[],
    }
}

pub fn find_vm(state: &Snapshot, project: &str, name: &str) -> Option<Object<Vm>> {
    let project = object::get::<Project>(state, None, project).ok()??;
    object::get::<Vm>(state, Some(project.meta.uid), name).ok()?
}

/// Looks for causes in one range, and reads each kind of related series once.
pub struct Investigation<'a> {
    pub metrics: &'a dyn MetricsQuery,
    pub state: &'a Snapshot,
    pub range: Range,
    /// The window of rates in milliseconds.
    pub window: i64,
    /// The approximate number of series that a query reads.
    pub series: usize,
    pub histories: BTreeMap<&'static str, History>,
}

impl Investigation<'_> {
    /// The likely causes of an anomaly in `target`, the last samples of the subject's metric.
    pub async fn causes(
        &mut self,
        subject: &ObjectRef,
        metric: ResourceMetric,
        target: &[Sample],
    ) -> Result<Vec<AnomalyCause>> {
        let kinds = related(metric, subject.project.is_none());
        for kind in kinds {
            if !self.histories.contains_key(kind.query) {
                let query = kind.query.replace("WINDOW", &format!("{}s", self.window / 1000));
                let history = History::read(self.metrics, &query, self.range, self.series).await?;
                self.histories.insert(kind.query, history);
            }
        }

        let target: Vec<Sample> =
            target.iter().copied().filter(|sample| sample.time >= self.range.start).collect();
        Ok(self.rank(subject, kinds, &target))
    }

    /// Ranks the related series and events as causes of `target`, and describes the likeliest ones.
    fn rank(&self, subject: &ObjectRef, kinds: &[Related], target: &[Sample]) -> Vec<AnomalyCause> {
        // The ranking refers to a suspect by its index, so `owners` has the same order.
        let mut suspects = Vec::new();
        let mut owners = Vec::new();
        let node = self.node_of(subject);
        for kind in kinds {
            let Some(history) = self.histories.get(kind.query) else { continue };
            let is_subject = |labels: &&Labels| self.vm_of(labels).as_ref() == Some(subject);
            let pools: BTreeSet<&str> = history
                .series
                .keys()
                .filter(is_subject)
                .map(|labels| label(labels, "pool"))
                .collect();

            for (labels, samples) in &history.series {
                let Some(vm) = self.vm_of(labels) else { continue };
                let pool = label(labels, "pool");
                let same_node = self.node_of(&vm) == node;
                let is_related = match kind.relation {
                    Relation::Own => vm == *subject,
                    Relation::Node => same_node && vm != *subject,
                    Relation::Pool => {
                        // A local pool has the same name on every node, but separate disks.
                        pools.contains(pool) && (same_node || is_shared(self.state, pool))
                    }
                };
                if is_related {
                    suspects.push(Suspect { samples, group: 0, resolution: kind.resolution });
                    owners.push((vm, kind));
                }
            }
        }

        let events = self.events(subject, kinds.iter().any(|kind| kind.relation != Relation::Own));
        let times: Vec<i64> = events.iter().map(|event| event.time.0).collect();

        let causes = rank(target, &suspects, &times).into_iter().take(CAUSES_MAX).map(|cause| {
            let (object, text) = match cause.source {
                Source::Event(index) => (events[index].object.clone(), events[index].text.clone()),
                Source::Series(index) => {
                    let (vm, kind) = &owners[index];
                    let clause = kind.clause.replace("{}", &kind.unit.format(cause.after));
                    (Some(vm.clone()), format!("{} {clause}", relative_name(vm, subject)))
                }
            };
            AnomalyCause { object, text: text.chars().take(200).collect(), score: cause.score }
        });
        causes.collect()
    }

    /// The events of the subject in the range, and with `neighbours` all those on its node.
    fn events(&self, subject: &ObjectRef, neighbours: bool) -> Vec<Event> {
        let node = self.node_of(subject);
        let is_related = |event: &Event| {
            event.object.as_ref().is_some_and(|object| {
                object.uid == subject.uid
                    || (neighbours && node.is_some() && self.node_of(object) == node)
            })
        };

        let entries = self.state.stream(STREAM, 0).rev();
        let events =
            entries.filter_map(|entry| serde_json::from_str::<Event>(entry.value.get()).ok());
        events.take_while(|event| event.time.0 >= self.range.start).filter(is_related).collect()
    }

    fn vm_of(&self, labels: &Labels) -> Option<ObjectRef> {
        find_vm(self.state, label(labels, "project"), label(labels, "vm")).map(|vm| vm.reference())
    }

    /// A node itself, or the node of a VM.
    fn node_of(&self, object: &ObjectRef) -> Option<Name> {
        match (object.kind.as_str(), &object.project) {
            ("node", _) => Name::new(object.name.as_str()).ok(),
            ("vm", Some(project)) => {
                find_vm(self.state, project.as_str(), &object.name)?.status.placement?.node
            }
            _ => None,
        }
    }
}

/// A VM's name, with its project unless that is the subject's.
fn relative_name(vm: &ObjectRef, subject: &ObjectRef) -> String {
    match &vm.project {
        Some(project) if vm.project != subject.project => {
            format!("{} (project {project})", vm.name)
        }
        _ => vm.name.clone(),
    }
}
