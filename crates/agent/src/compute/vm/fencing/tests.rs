//! Tests of which guests need power fencing, and of the epoch and volumes that a freeze covers.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use novacron_driver::{Handle, MissingDriver};
use novacron_host::metrics::Load;
use novacron_model::compute::driver::Driver;
use novacron_model::compute::vm::{Disk, ERA, Placement, Runtime, VmSpec};
use novacron_model::monitoring::metrics::Counters;
use novacron_model::storage::pool::{PoolSpec, SanSettings};
use novacron_model::{Kind, Name, Object, Pool as PoolKind, Result, Secret, Time, Vm, Volume, key};
use novacron_network::driver::SimulatedNetworks;
use novacron_store::{Key, MemStore, Put, Snapshot, Txn, object, version};
use serde_json::{from_value, json};
use uuid::Uuid;

use super::{GuardedGuest, needs_power_fencing};
use crate::compute::access::Duplex;
use crate::config::{
    AgentConfig, Cidata, CidataRequest, FixedClock, HostFacts, PeerClient, Secrets, Timing,
};
use crate::node::Node;
use crate::storage::pool::{ByteStream, Opening, Pool, Pools};

const PROJECT: Uuid = Uuid::from_u128(1);

/// A VM on node `n1`, with a guest that was started under epoch 3.
struct Fixture {
    node: Arc<Node>,
    state: Snapshot,
    key: Key,
    vm: Object<Vm>,
    runtime: Runtime,
    handle: Handle,
}

impl Fixture {
    /// The store has the pools `san` and `files`, each with a volume of the same name.
    async fn new(cluster_version: u32) -> Self {
        let mut txn = Txn::new();
        txn.puts.push(Put::json(version::ACTIVE.into(), &cluster_version).unwrap());
        for (name, san) in [("san", Some(SanSettings::default())), ("files", None)] {
            let pool = new_object::<PoolKind>(name, PoolSpec { san, ..PoolSpec::default() });
            object::create(&mut txn, None, &pool, Vec::new()).unwrap();
            let volume = new_object::<Volume>(name, from_value(json!({"pool": name})).unwrap());
            object::create(&mut txn, Some(PROJECT), &volume, Vec::new()).unwrap();
        }
        let node = Node::new(config(), Arc::new(MemStore::new()));
        node.commit(txn).await.unwrap();

        Self {
            state: node.store.snapshot(),
            node,
            key: Key::from(key::object::<Vm>(Some(PROJECT), "web")),
            vm: new_object::<Vm>("web", VmSpec::default()),
            runtime: Runtime::default(),
            handle: from_value(json!({"driver": "qemu", "uid": Uuid::nil(), "epoch": 3})).unwrap(),
        }
    }

    fn guest(&self) -> GuardedGuest<'_> {
        let Self { node, state, key, vm, runtime, handle } = self;
        GuardedGuest { node, state, key, vm, runtime, handle }
    }

    fn volume_names(&self) -> Vec<String> {
        self.guest().volumes().unwrap().into_iter().map(|volume| volume.meta.name).collect()
    }
}

fn new_object<K: Kind>(name: &str, spec: K::Spec) -> Object<K> {
    let meta = json!({"name": name, "uid": Uuid::nil(), "generation": 1, "created": Time(0)});
    Object { meta: from_value(meta).unwrap(), spec, status: K::Status::default() }
}

fn disk(volume: &str) -> Disk {
    from_value(json!({"name": volume, "volume": volume})).unwrap()
}

#[tokio::test]
async fn only_a_vm_with_a_san_volume_needs_power_fencing_and_only_from_version_6() {
    for (cluster_version, volume, expected) in [
        (version::FROZEN_GUESTS, "san", true),
        (version::FROZEN_GUESTS, "files", false),
        (version::FROZEN_GUESTS, "missing", false),
        (version::FROZEN_GUESTS - 1, "san", false),
    ] {
        let Fixture { node, state, key, mut vm, .. } = Fixture::new(cluster_version).await;
        vm.spec.disks = vec![disk("files"), disk(volume)];

        let is_needed = needs_power_fencing(&node, &state, &key, &vm);
        assert_eq!(is_needed, expected, "{volume} at version {cluster_version}");
    }
}

#[tokio::test]
async fn a_guest_claims_its_disks_with_the_epoch_of_its_placement_even_after_a_recovery() {
    let mut fixture = Fixture::new(version::FROZEN_GUESTS).await;
    for epoch in [3, ERA + 3] {
        let node = Name::new("n1").ok();
        fixture.vm.status.placement = Some(Placement { node, epoch, ..Placement::default() });

        assert_eq!(fixture.guest().owned_epoch(), Some(epoch));
        assert_eq!(fixture.guest().epoch(), epoch);
    }
}

#[tokio::test]
async fn a_guest_never_takes_the_epoch_of_another_placement() {
    let mut fixture = Fixture::new(version::FROZEN_GUESTS).await;
    for (node, epoch) in [("n2", 3), ("n2", 4), ("n1", 5)] {
        let node = Name::new(node).ok();
        fixture.vm.status.placement = Some(Placement { node, epoch, ..Placement::default() });

        assert_eq!(fixture.guest().owned_epoch(), None);
        assert_eq!(fixture.guest().epoch(), fixture.handle.epoch);
    }
}

#[tokio::test]
async fn a_freeze_covers_a_detached_disk_that_the_guest_still_has() {
    let mut fixture = Fixture::new(version::FROZEN_GUESTS).await;
    fixture.vm.spec.disks = vec![disk("files")];
    assert_eq!(fixture.volume_names(), ["files"]);

    fixture.runtime.hardware = Some(fixture.vm.spec.hardware());
    fixture.vm.spec.disks.clear();
    assert_eq!(fixture.volume_names(), ["files"]);
}

fn config() -> AgentConfig {
    AgentConfig {
        node: Name::new("n1").unwrap(),
        hypervisor: Arc::new(MissingDriver::new(Driver::default())),
        other_drivers: Vec::new(),
        pools: Arc::new(Unused),
        network: Arc::new(SimulatedNetworks),
        peers: Arc::new(Unused),
        remote_connector: None,
        sites: None,
        cidata: Arc::new(Unused),
        secrets: Arc::new(Unused),
        clock: Arc::new(FixedClock),
        host: HostFacts::default(),
        host_commands: None,
        backup_cache_dir: None,
        egress_file: None,
        takeovers_file: None,
        load: Arc::new(Unused),
        leasing: None,
        timing: Timing::default(),
        work_runtime: None,
    }
}

/// A stub for the dependencies of a node that these tests never call.
struct Unused;

#[async_trait]
impl Pools for Unused {
    async fn open(&self, _pool: &Opening<'_>) -> Result<Arc<dyn Pool>> {
        unreachable!()
    }

    async fn check_vacant(&self, _pool: &Opening<'_>) -> Result<()> {
        unreachable!()
    }

    async fn mark(&self, _pool: &Opening<'_>) -> Result<()> {
        unreachable!()
    }
}

#[async_trait]
impl PeerClient for Unused {
    async fn image(&self, _node: &Name, _pool: &str, _image: Uuid) -> Result<ByteStream> {
        unreachable!()
    }

    async fn call(&self, _node: &Name) -> Result<Box<dyn Duplex>> {
        unreachable!()
    }
}

#[async_trait]
impl Cidata for Unused {
    async fn build(&self, _guest: &CidataRequest) -> Result<PathBuf> {
        unreachable!()
    }

    async fn build_unattend(&self, _uid: Uuid, _file: Option<&str>) -> Result<Option<PathBuf>> {
        unreachable!()
    }

    async fn remove(&self, _uid: Uuid) -> Result<()> {
        unreachable!()
    }
}

#[async_trait]
impl Secrets for Unused {
    async fn open(&self, _vm: &Key, _secret: &Secret) -> Result<String> {
        unreachable!()
    }

    async fn seal(&self, _state: &Snapshot, _vm: &Key, _plain: String) -> Result<Option<Secret>> {
        unreachable!()
    }
}

impl Load for Unused {
    fn totals(&self) -> Counters {
        unreachable!()
    }
}
