//! Publishes the series of backups, policies and DR plans while this node is the leader.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_agent::Clock;
use novacron_control::backup::series;
use novacron_model::monitoring::collect::{MetricSource, Scrape};
use novacron_raft::RaftStore;
use novacron_store::Store;

use crate::leadership::{LeaderFlag, leader_flag};

pub struct BackupSeries {
    store: Arc<RaftStore>,
    clock: Arc<dyn Clock>,
    is_leader: LeaderFlag,
}

impl BackupSeries {
    pub fn new(store: Arc<RaftStore>, clock: Arc<dyn Clock>) -> Self {
        Self { is_leader: leader_flag(&store), store, clock }
    }
}

#[async_trait]
impl MetricSource for BackupSeries {
    async fn collect(&self, out: &mut Scrape) {
        if (self.is_leader)() {
            series::collect(&self.store.snapshot(), self.clock.now(), out);
        }
    }
}
