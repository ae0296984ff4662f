//! Limits the reads that all import jobs of a node send to one host.

use std::collections::BTreeMap;
use std::sync::Arc;

use novacron_model::Name;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// An ESXi host serves files from its management agent, which refuses requests under load.
const READS_PER_HOST: usize = 4;

/// The permits to read, by the hypervisor's name and the host's ID.
#[derive(Default)]
pub(crate) struct ReadLimits(Mutex<BTreeMap<(Name, String), Arc<Semaphore>>>);

impl ReadLimits {
    pub fn for_host(&self, hypervisor: &Name, host: &str) -> Arc<Semaphore> {
        let mut hosts = self.0.lock();
        hosts.retain(|_, permits| Arc::strong_count(permits) > 1);
        let entry = hosts.entry((hypervisor.clone(), host.to_owned()));
        entry.or_insert_with(|| Arc::new(Semaphore::new(READS_PER_HOST))).clone()
    }
}
