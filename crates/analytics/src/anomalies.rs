//! Anomalies in the stored series of VMs and nodes.
//!
//! ```text
//!  metrics ─▶ a tracker per series ─▶ a rare deviation ─▶ causes ─▶ a record in the store
//! ```
//!
//! The trackers live in the leader's memory, and a new leader rebuilds them from the metrics
//! history. Only changes of an anomaly are committed: its start, its alert, new causes and its end.

mod causes;
mod watcher;

use novacron_model::Project;
use novacron_model::monitoring::anomaly::{Anomaly, PREFIX};
use novacron_model::monitoring::query::Projects;
use novacron_store::{Snapshot, object};

pub use watcher::Watcher;

/// All stored anomalies, newest first.
fn stored(state: &Snapshot) -> Vec<Anomaly> {
    let records = state.scan(PREFIX, PREFIX);
    let mut all: Vec<Anomaly> =
        records.filter_map(|record| serde_json::from_str(record.value.get()).ok()).collect();
    all.sort_by_key(|anomaly| std::cmp::Reverse(anomaly.started));
    all
}

/// Whether the anomaly's project was deleted. Its name may belong to another tenant by now.
fn is_orphaned(state: &Snapshot, anomaly: &Anomaly) -> bool {
    anomaly.subject.project.as_ref().is_some_and(|name| {
        let project = object::get::<Project>(state, None, name.as_str()).ok().flatten();
        project.is_none_or(|project| project.meta.created > anomaly.started)
    })
}

/// The anomalies of the subjects in `shown`, newest first, with the causes in `readable`.
pub fn list(state: &Snapshot, shown: &Projects, readable: &Projects) -> Vec<Anomaly> {
    let mut all = stored(state);
    all.retain(|anomaly| !is_orphaned(state, anomaly));
    if let Projects::Only(names) = shown {
        let is_shown = |project: &str| names.iter().any(|name| name == project);
        all.retain(|anomaly| {
            anomaly.subject.project.as_ref().is_some_and(|name| is_shown(name.as_str()))
        });
    }

    match readable {
        Projects::All => all,
        Projects::Only(names) => all.into_iter().map(|anomaly| anomaly.for_tenant(names)).collect(),
    }
}
