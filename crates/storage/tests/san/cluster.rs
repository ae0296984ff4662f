//! Nodes that share one kernel, with a cluster that the test controls.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use novacron_model::Result;
use novacron_storage::QemuImg;
use novacron_storage::san::{
    Assignment, Connection, Coordinator, Holder, Initialization, SanConfig, SanPool,
};
use tempfile::TempDir;
use uuid::Uuid;

#[derive(Default)]
pub struct State {
    pub lock: Option<String>,
    pub fenced: BTreeSet<String>,
    /// The nodes to which each volume is assigned.
    pub assigned: BTreeMap<Uuid, Vec<&'static str>>,
    /// Those nodes are the two sides of a migration.
    pub is_migrating: bool,
}

pub struct Cluster {
    pub pool: Uuid,
    connection: Connection,
    dir: TempDir,
    state: Arc<Mutex<State>>,
    /// The next node that gets the lock stalls with it until this is cleared.
    pub is_stalling: Arc<AtomicBool>,
}

impl Cluster {
    pub fn new(connection: Connection) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            pool: Uuid::now_v7(),
            connection,
            dir,
            state: Arc::default(),
            is_stalling: Arc::default(),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn assign(&self, volume: Uuid, nodes: &[&'static str]) {
        self.state().assigned.insert(volume, nodes.to_vec());
    }

    pub async fn open(
        &self,
        node: &'static str,
        initialization: Initialization,
    ) -> Result<SanPool> {
        let member =
            Member { node, state: self.state.clone(), is_stalling: self.is_stalling.clone() };
        SanPool::open(SanConfig {
            uid: self.pool,
            connection: self.connection.clone(),
            initialization,
            state_dir: self.dir.path().join(node),
            qemu_img: QemuImg::default(),
            coordinator: Arc::new(member),
        })
        .await
    }
}

struct Member {
    node: &'static str,
    state: Arc<Mutex<State>>,
    is_stalling: Arc<AtomicBool>,
}

#[async_trait]
impl Coordinator for Member {
    fn holder(&self) -> Holder {
        Holder { node: self.node.to_owned(), boot_id: "1".to_owned() }
    }

    async fn lock(&self) -> Result<()> {
        let try_lock = || {
            self.state.lock().unwrap().lock.get_or_insert_with(|| self.node.to_owned()) == self.node
        };
        while !try_lock() || self.is_stalling.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    async fn unlock(&self) -> Result<()> {
        self.state.lock().unwrap().lock.take_if(|owner| owner == self.node);
        Ok(())
    }

    fn owns_lock(&self) -> bool {
        self.state.lock().unwrap().lock.as_deref() == Some(self.node)
    }

    async fn catch_up(&self) -> Result<()> {
        Ok(())
    }

    fn is_gone(&self, holder: &Holder) -> bool {
        self.state.lock().unwrap().fenced.contains(&holder.node)
    }

    fn assignment(&self, volume: Uuid) -> Option<Assignment> {
        let state = self.state.lock().unwrap();
        let nodes = state.assigned.get(&volume).filter(|nodes| nodes.contains(&self.node))?;
        let peer = nodes.iter().find(|node| **node != self.node && state.is_migrating);
        Some(peer.map_or(Assignment::Owner, |peer| Assignment::Migrating { peer: (*peer).into() }))
    }

    fn is_busy(&self, _volume: Uuid) -> bool {
        false
    }
}
