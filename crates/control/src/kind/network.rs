//! Hooks of networks.

use novacron_model::Network;
use novacron_model::network::{NODES, NetworkKind};
use novacron_model::tenancy::quota::QuotaResource;
use novacron_store::{Record, object};

use super::{Controlled, Hooks, QuotaUsage, Since};
use crate::cluster::worker::{Sections, WorkerRules, Write};

impl Controlled for Network {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: None,
        related: None,
        quota: QuotaUsage::One(QuotaResource::Networks),
        tasks: None,
        worker: Some(WorkerRules {
            global: Some(is_bridge),
            sections: Sections::PerNode { list: NODES, shared: None },
            references: None,
            follow_from_index: false,
            assignment: None,
            writes: &[(NODES, Write::PerNode { index: None })],
        }),
    };
}

fn is_bridge(records: &[&Record]) -> bool {
    let spec: Vec<&Record> = records.iter().copied().take(1).collect();
    let network = object::assemble::<Network>(&spec).ok().flatten();
    network.is_some_and(|network| network.spec.kind == NetworkKind::Bridge)
}
